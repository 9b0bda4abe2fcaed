//! Staging directories and archives.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};

use crate::{cargo, paths};

/// A program that starts in `directory`.
pub(super) fn command(program: &str, directory: &Path) -> Command {
    let mut command = Command::new(program);
    cargo::clear_package_variables(command.current_dir(directory).stdin(Stdio::null()));
    command
}

/// Creates a directory, or removes its contents.
pub(super) fn empty(directory: PathBuf) -> Result<PathBuf> {
    paths::remove(&directory)?;
    fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// An empty staging directory.
pub(super) fn stage(name: &str) -> Result<PathBuf> {
    empty(paths::target("dist")?.join("stage").join(name))
}

/// Stages the tracked files of these paths, so that no output of an earlier build enters a package.
pub(super) fn sources(selected: &[&str]) -> Result<PathBuf> {
    let (root, stage) = (paths::root(), stage("sources")?);
    let names = cargo::output(command("git", &root).args(["ls-files", "-z"]).args(selected))?;
    for name in String::from_utf8(names)?.split_terminator('\0') {
        copy(&root.join(name), &stage.join(name))?;
    }
    Ok(stage)
}

/// Copies a file, and creates the parent directories.
pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    to.parent().map(fs::create_dir_all).transpose()?;
    fs::copy(from, to).map(drop).with_context(|| format!("cannot copy {}", from.display()))
}

/// Writes a file, and creates the parent directories.
pub(super) fn write(path: &Path, text: &str) -> Result<()> {
    path.parent().map(fs::create_dir_all).transpose()?;
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Reads a file of the workspace.
pub(super) fn read(path: &str) -> Result<String> {
    fs::read_to_string(paths::root().join(path)).with_context(|| format!("cannot read {path}"))
}

/// The sorted names of the regular files in a directory.
pub(super) fn names(directory: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        names.extend(entry.file_type()?.is_file().then(|| entry.file_name().to_string_lossy().into_owned()));
    }
    names.sort();
    Ok(names)
}

/// Removes the packages with this suffix, which an earlier run may have given another name.
pub(super) fn remove_packages(dist: &Path, suffix: &str) -> Result<()> {
    let mut packages = names(dist)?.into_iter().filter(|name| name.ends_with(suffix));
    Ok(packages.try_for_each(|name| fs::remove_file(dist.join(name)))?)
}

/// A function of `deploy/release/common.sh`, with `dist` as its output directory.
pub(super) fn shell_function(name: &str, dist: &Path) -> Command {
    let mut bash = command("bash", &paths::root());
    bash.args(["-euo", "pipefail", "-c", r#". deploy/release/common.sh; "$0" "$@""#, name]);
    bash.env("TICKETING_DIST", dist);
    bash
}

/// Writes `NAME.tar.gz`, which has `directory` as its only top-level entry.
pub(super) fn archive(directory: &Path, dist: &Path, name: &str) -> Result<()> {
    cargo::run(shell_function("archive", dist).arg(name).args(directory.parent()).args(directory.file_name()))
}
