//! Locates the binaries of this workspace.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, Mutex};
use std::time::SystemTime;
use std::{env, fs};

/// Returns the path of the binary `name` of `package`: a debug build for a caller with debug assertions, and
/// otherwise a release build.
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
    let path = target_dir().join(if cfg!(debug_assertions) { "debug" } else { "release" }).join(name);
    if !is_fresh(&path) {
        build(package, name);
    }
    ready.insert(name.to_owned(), path.clone());
    path
}

/// Cargo's target directory, as its configuration and environment select it.
///
/// The path of the running test cannot reveal it, because Cargo keeps tests in directories whose layout is private.
#[must_use]
pub fn target_dir() -> &'static Path {
    static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
        let output = cargo().args(["metadata", "--no-deps", "--format-version=1"]).output();
        let output = output.expect("cargo can be run");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
        metadata["target_directory"].as_str().expect("a path").into()
    });
    &DIRECTORY
}

/// Cargo in the workspace root, against which a relative `CARGO_TARGET_DIR` is resolved.
fn cargo() -> Command {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."));
    cargo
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

fn build(package: &str, name: &str) {
    let options: &[&str] = if cfg!(debug_assertions) {
        // These options resolve features as `cargo test` does, so that its build is reused.
        &["--workspace", "--examples", "--bin", name]
    } else {
        &["--release", "--package", package, "--bin", name]
    };
    let mut build = cargo();
    // Some build scripts rerun if they inherit the variables that Cargo set for this test's package.
    let is_from_cargo = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_from_cargo)) {
        build.env_remove(name);
    }
    let status = build.args(["build", "--quiet"]).args(options).status().expect("cargo can be run");
    assert!(status.success(), "cargo could not build {name}");
}
