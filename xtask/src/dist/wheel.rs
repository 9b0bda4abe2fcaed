//! The wheels of the Python SDK and of the binaries.

use std::path::Path;

use anyhow::Result;

use super::consumer::Consumer;
use super::files;
use super::target::{Native, VERSION};
use crate::cargo;
use crate::python::{self, Venv};

pub(super) fn package(natives: &[Native], dist: &Path, name: &str) -> Result<()> {
    files::remove_packages(dist, ".whl")?;
    let venv = Venv::new("dist")?;
    venv.install("deploy/release/requirements.txt")?;
    let sources = files::sources(&["bindings/python", "packages/python"])?;
    natives.iter().try_for_each(|native| {
        let mut pack = venv.command("python");
        pack.args(["deploy/release/wheels.py", name, VERSION, &native.target.wheel()]);
        cargo::run(pack.arg(&sources).arg(native.library("_ticketing")).arg(dist))
    })
}

pub(super) fn check(consumer: &Consumer, dist: &Path, name: &str) -> Result<()> {
    cargo::run(consumer.command(python::interpreter()?).args(["-m", "venv", "venv"]))?;
    let mut pip = consumer.command("venv/bin/pip");
    pip.args(["install", "--no-index", "--find-links"]).arg(dist);
    cargo::run(pip.arg(format!("{name}[server]=={VERSION}")))?;
    consumer.has_programs("venv/bin")?;
    consumer.is_stripped("venv/bin/ticketing* venv/lib/python*/site-packages/ticketing/*.so")?;

    let mut program = consumer.command("venv/bin/python");
    consumer.acquires(program.args(["-c", &consumer.quick_start("python")?]))?;

    let locate = ["-c", "import ticketing; print(*ticketing.__path__, end='')"];
    let package = String::from_utf8(cargo::output(consumer.command("venv/bin/python").args(locate))?)?;
    let package = Path::new(&package);
    consumer.rejects_library(&mut program, &package.join("_load.py"), &package.join("_ticketing.abi3.so"))
}
