//! Builds and runs `examples/waiting-room`.

use std::env;
use std::os::unix::process::CommandExt as _;

use anyhow::Result;

use crate::{paths, python_demo};

pub(crate) const REQUIREMENTS: &str = "examples/waiting-room/requirements.txt";

/// Builds what the demo needs, then replaces this process with it. The demo parses `args`.
pub(crate) fn run(args: &[String]) -> Result<()> {
    let _lock = python_demo::build()?;
    let mut room = python_demo::install(REQUIREMENTS)?.command("python");
    room.arg("examples/waiting-room/demo.py").args(args);
    room.env(
        "PYTHONPATH",
        env::join_paths([python_demo::python_path()?, paths::root().join("examples/seat-sale")])?,
    );
    room.env("DEMO_SERVER", paths::program("ticketing-server")?);
    // With `exec`, the demo handles Ctrl-C itself and determines the exit status.
    Err(room.exec().into())
}
