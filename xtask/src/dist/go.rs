//! The Go modules: a file-based module proxy, and a Git bundle with their tags.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use super::consumer::Consumer;
use super::files;
use super::target::{Native, System, Target, VERSION};
use crate::{cargo, deploy};

const MODULE: &str = "github.com/ticketing-lock/ticketing/bindings/go";

pub(super) fn package(natives: &[Native], out: &Path) -> Result<()> {
    let stage = files::stage("go-libraries")?;
    let mut release = deploy::script("bindings/go/scripts/release.sh")?;
    release.arg(out);
    for Native { target, directory } in natives {
        let library = stage.join(format!("libticketing-{}.a", target.triple));
        files::copy(&directory.join("libticketing_c.a"), &library)?;
        release.arg(library);
    }
    cargo::run(&mut release)
}

/// Returns a builder of `go` commands that get the modules from `packages`.
fn commands(consumer: &Consumer, packages: &Path) -> Result<impl Fn(&[&str]) -> Command> {
    let upstream = String::from_utf8(cargo::output(consumer.command("go").args(["env", "GOPROXY"]))?)?;
    let tags = if Target::host()?.system == System::Musl { "musl" } else { "" };
    Ok(move |args: &[&str]| {
        let mut go = consumer.command("go");
        go.args(args).env("GOPROXY", format!("file://{},{}", packages.display(), upstream.trim()));
        // The user's cache must not retain an unpublished build of this version.
        go.env("GOMODCACHE", consumer.directory.join("_modules"))
            .env("GONOSUMDB", "github.com/ticketing-lock");
        go.env("GOFLAGS", format!("-modcacherw -tags={tags}"));
        go
    })
}

/// Returns the directory of the SDK's module.
pub(super) fn download(consumer: &Consumer, packages: &Path) -> Result<PathBuf> {
    let module = format!("{MODULE}@v{VERSION}");
    cargo::run(&mut commands(consumer, packages)?(&["mod", "download", &module]))?;
    Ok(consumer.directory.join("_modules").join(module))
}

/// Gets only the adapters, which must bring in the SDK, and acquires a lock through all three.
pub(super) fn check(consumer: &Consumer, packages: &Path) -> Result<()> {
    let go = commands(consumer, packages)?;
    cargo::run(&mut go(&["mod", "init", "example.com/program"]))?;
    cargo::run(go(&["get"]).args(["gocron", "goose"].map(|name| format!("{MODULE}/{name}@v{VERSION}"))))?;
    let adapters = files::read("bindings/go/internal/installation/testdata/adapters.go")?;
    for program in [consumer.quick_start("go")?, adapters] {
        consumer.write("main.go", &program)?;
        consumer.acquires(&mut go(&["run", "."]))?;
    }
    Ok(())
}
