//! What the seat sale and the waiting room share: a build directory, and a debug build of the Python SDK.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::python::Venv;
use crate::{cargo, paths, python};

/// The demos' directory in the target directory.
const DIRECTORY: &str = "demo";

/// Builds the server and the SDK. Returns a lock that must be held until the demo exits.
pub(crate) fn build() -> Result<File> {
    python::require()?;
    let lock = lock()?;
    println!("The first run in a clone builds the lock server and the Python SDK, which takes minutes.");
    cargo::build(&["ticketing-server", "ticketing-python"])?;
    Ok(lock)
}

/// Installs the SDK and `requirements`, and returns the environment that has the latter.
pub(crate) fn install(requirements: &str) -> Result<Venv> {
    install_sdk()?;
    let venv = Venv::new(DIRECTORY)?;
    venv.install(requirements)?;
    Ok(venv)
}

/// Serializes demos in one clone, because each reinstalls files that the others use.
fn lock() -> Result<File> {
    let directory = paths::target(DIRECTORY)?;
    fs::create_dir_all(&directory)?;
    let lock = File::create(directory.join("demo.lock"))?;
    if lock.try_lock().is_err() {
        println!("Waiting for another demo in this clone to finish.");
        lock.lock()?;
    }
    // Keep the lock across `exec`.
    rustix::io::fcntl_setfd(&lock, rustix::io::FdFlags::empty())?;
    Ok(lock)
}

/// Copies the debug build of the Python SDK into [`python_path`], which is faster than building a wheel.
fn install_sdk() -> Result<()> {
    let package = python_path()?.join("ticketing");
    paths::remove(&package)?;
    fs::create_dir_all(python_path()?)?;
    let source = paths::root().join("bindings/python/python/ticketing");
    cargo::run(Command::new("cp").arg("-r").args([&source, &package]))?;
    fs::copy(paths::library("_ticketing")?, package.join("_ticketing.abi3.so"))?;
    Ok(())
}

/// The `PYTHONPATH` entry that contains the SDK.
pub(crate) fn python_path() -> Result<PathBuf> {
    Ok(paths::target(DIRECTORY)?.join("packages"))
}
