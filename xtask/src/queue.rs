//! Builds and runs `examples/queue`.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::Result;

use crate::{cargo, demo, node, paths, python};

/// Builds what the demo needs, then replaces this process with it.
pub(crate) fn run() -> Result<()> {
    demo::require()?;
    let _lock = demo::lock()?;
    println!("The first run in a clone builds the lock server and the SDKs, which takes minutes.");
    cargo::build(&[&demo::PACKAGES[..], &["ticketing-queue-waiter"]].concat())?;
    node::install_debug_addon()?;
    demo::install_python_sdk()?;

    let examples = paths::root().join("examples");
    let picture = paths::target(demo::DIRECTORY)?.join("queue.svg");
    let mut queue = Command::new(python::interpreter()?);
    queue.arg(examples.join("queue/demo.py")).arg("--picture").arg(picture);
    queue.env("PYTHONPATH", env::join_paths([demo::python_path()?, examples.join("seat-sale")])?);
    queue.env("DEMO_SERVER", paths::program("ticketing-server")?);
    queue.env("DEMO_QUEUE_WAITER", paths::program("queue-waiter")?);
    // With `exec`, the demo handles Ctrl-C itself and determines the exit status.
    Err(queue.stdin(Stdio::null()).exec().into())
}
