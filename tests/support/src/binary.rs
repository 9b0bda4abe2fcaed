//! Locates the binaries of this workspace.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, Mutex};
use std::time::SystemTime;
use std::{env, fs};

/// Returns the path of the binary `name` of `package`, in the profile of the running test.
///
/// Plain `cargo test` and `cargo xtask test` build all binaries before any test runs. After a
/// narrower command, this builds a binary that is missing or stale.
///
/// An environment variable such as `TICKETING_SERVER_BIN` (the name, plus `_BIN`) overrides the path.
#[must_use]
pub fn binary(package: &str, name: &str) -> PathBuf {
    static READY: LazyLock<Mutex<HashMap<String, PathBuf>>> = LazyLock::new(Mutex::default);

    let variable = format!("{}_BIN", name.to_uppercase().replace('-', "_"));
    if let Some(path) = env::var_os(variable) {
        return path.into();
    }
    let mut ready = READY.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
    if let Some(path) = ready.get(name) {
        return path.clone();
    }
    let (target_dir, profile) = build_location();
    let path = target_dir.join(&profile).join(name);
    if !is_fresh(&path) {
        build(package, name, &target_dir, &profile);
    }
    ready.insert(name.to_owned(), path.clone());
    path
}

/// The target directory and the profile directory of the running executable.
fn build_location() -> (PathBuf, String) {
    let exe = env::current_exe().expect("the path of the running test");
    let directory = exe
        .ancestors()
        .skip(1)
        .find(|directory| !directory.ends_with("deps") && !directory.ends_with("examples"));
    if let Some(directory) = directory
        && let (Some(target_dir), Some(profile)) = (directory.parent(), directory.file_name())
        && directory.join(".fingerprint").is_dir()
    {
        return (target_dir.to_owned(), profile.to_string_lossy().into_owned());
    }
    // Doctests run from a temporary directory.
    let target_dir = env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target"), PathBuf::from);
    (target_dir, "debug".to_owned())
}

/// Whether the binary is newer than every source file in its dep-info file.
fn is_fresh(binary: &Path) -> bool {
    let modified = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified()).ok();
    let (Some(built), Ok(sources)) = (modified(binary), fs::read_to_string(binary.with_extension("d")))
    else {
        return false;
    };
    let newest = sources
        .split_once(": ")
        .map_or("", |(_, files)| files)
        .split_whitespace()
        // `--version` depends on the commit, but even `git status` rewrites the index.
        .filter(|file| !file.ends_with("/index"))
        .map(|file| modified(Path::new(file)))
        // A missing source, or one with a space in its path, counts as stale.
        .try_fold(SystemTime::UNIX_EPOCH, |newest, time| time.map(|time| newest.max(time)));
    newest.is_some_and(|newest| newest < built)
}

fn build(package: &str, name: &str, target_dir: &Path, profile: &str) {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let (profile, selection): (_, &[&str]) = if profile == "debug" {
        // These options resolve features as `cargo test` does, so that its build is reused.
        ("dev", &["--workspace", "--examples", "--bin", name])
    } else {
        (profile, &["--package", package, "--bin", name])
    };
    let mut build = Command::new(cargo);
    // Some build scripts rerun if they inherit the variables that Cargo set for this test's package.
    let is_from_cargo = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_from_cargo)) {
        build.env_remove(name);
    }
    let status = build
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["build", "--quiet", "--profile", profile, "--target-dir"])
        .arg(target_dir)
        .args(selection)
        .status()
        .expect("cargo can be run");
    assert!(status.success(), "cargo could not build {name}");
}
