//! Builds and runs `examples/waiting-room`.

use std::env;
use std::os::unix::process::CommandExt as _;

use anyhow::Result;

use crate::python::Venv;
use crate::{cargo, demo, paths, python};

pub(crate) const REQUIREMENTS: &str = "examples/waiting-room/requirements.txt";

/// Builds what the demo needs, then replaces this process with it. The demo parses `args`.
pub(crate) fn run(args: &[String]) -> Result<()> {
    python::require()?;
    let _lock = demo::lock()?;
    println!("The first run in a clone builds the lock server and the Python SDK, which takes minutes.");
    cargo::build(&["ticketing-server", "ticketing-python"])?;
    demo::install_python_sdk()?;
    let venv = Venv::new(demo::DIRECTORY)?;
    venv.install(REQUIREMENTS)?;

    let mut room = venv.command("python");
    room.arg("examples/waiting-room/demo.py").args(args);
    room.env(
        "PYTHONPATH",
        env::join_paths([demo::python_path()?, paths::root().join("examples/seat-sale")])?,
    );
    room.env("DEMO_SERVER", paths::program("ticketing-server")?);
    // With `exec`, the demo handles Ctrl-C itself and determines the exit status.
    Err(room.exec().into())
}
