//! Locations in the workspace and in its target directory.

use std::env;
use std::env::consts::{DLL_PREFIX, DLL_SUFFIX, EXE_SUFFIX};
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

/// The root of the workspace.
pub(crate) fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The output directory of debug builds, which contains this program.
pub(crate) fn debug() -> Result<PathBuf> {
    Ok(env::current_exe()?.parent().context("xtask has no parent directory")?.to_owned())
}

/// `name` in Cargo's target directory.
pub(crate) fn target(name: &str) -> Result<PathBuf> {
    Ok(debug()?.with_file_name(name))
}

/// The debug build of a binary.
pub(crate) fn program(name: &str) -> Result<PathBuf> {
    Ok(debug()?.join(format!("{name}{EXE_SUFFIX}")))
}

/// The debug build of a shared library.
pub(crate) fn library(name: &str) -> Result<PathBuf> {
    Ok(debug()?.join(format!("{DLL_PREFIX}{name}{DLL_SUFFIX}")))
}

/// The debug build of an example.
pub(crate) fn example(name: &str) -> Result<PathBuf> {
    Ok(debug()?.join("examples").join(format!("{name}{EXE_SUFFIX}")))
}

/// Removes a directory and its contents, if it exists.
pub(crate) fn remove(directory: &Path) -> Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove {}", directory.display()))
        }
        _ => Ok(()),
    }
}
