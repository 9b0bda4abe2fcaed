//! The generated Kotlin, Swift and Ruby sources, and the Ruby gem.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use crate::{cargo, paths};

const GENERATED: &str = "bindings/uniffi/generated";
const GEM: &str = "bindings/uniffi/ruby";

/// Regenerates the committed sources.
pub(crate) fn write() -> Result<()> {
    let generated = files(&generate()?)?;
    let directory = paths::root().join(GENERATED);
    paths::remove(&directory)?;
    for (path, text) in generated {
        let destination = directory.join(&path);
        fs::create_dir_all(destination.parent().context("a generated file has no parent directory")?)?;
        fs::write(destination, text)?;
        println!("{GENERATED}/{}", path.display());
    }
    Ok(())
}

/// Checks that the committed sources are current.
pub(crate) fn compare() -> Result<()> {
    let committed = files(&paths::root().join(GENERATED))?;
    ensure!(committed == files(&generate()?)?, "{GENERATED} is stale: run `cargo xtask bindings`");
    Ok(())
}

/// Generates the sources and returns their directory. The generator is built separately, so that its features
/// do not affect the rest of the workspace.
fn generate() -> Result<PathBuf> {
    cargo::build(&["ticketing-uniffi"])?;
    let directory = paths::target("uniffi")?.join("generated");
    paths::remove(&directory)?;
    let mut generator = cargo::command(["run", "--quiet", "--package", "ticketing-uniffi-generator"]);
    generator.args(["--features", "generate", "--"]);
    cargo::run(generator.arg(paths::library("ticketing_uniffi")?).arg(&directory))?;
    Ok(directory)
}

/// The contents of all files under a directory, by relative path.
fn files(root: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    let mut pending = vec![root.to_owned()];
    while let Some(directory) = pending.pop() {
        for entry in
            fs::read_dir(&directory).with_context(|| format!("cannot read {}", directory.display()))?
        {
            let path = entry?.path();
            if path.is_dir() {
                pending.push(path);
            } else {
                found.insert(path.strip_prefix(root)?.to_owned(), fs::read(&path)?);
            }
        }
    }
    Ok(found)
}

/// Fails unless a suitable Ruby is installed.
pub(crate) fn require_ruby() -> Result<()> {
    const PROBE: &str = "exit(RUBY_VERSION >= '3.1' && !!require('ffi') && !!require('minitest'))";
    ensure!(
        cargo::succeeds(Command::new("ruby").args(["-e", PROBE])),
        "requires Ruby 3.1 or newer with ffi and minitest (Debian: apt install ruby ruby-ffi)"
    );
    Ok(())
}

/// Packages the gem and installs it into an empty `GEM_HOME`.
pub(crate) fn install_gem() -> Result<()> {
    let home = gem_home()?;
    paths::remove(&home)?;
    fs::create_dir_all(paths::target("uniffi")?)?;
    let mut package = Command::new("ruby");
    package
        .arg(paths::root().join(GEM).join("package.rb"))
        .arg(&home)
        .arg(paths::library("ticketing_uniffi")?);
    let gem = String::from_utf8(cargo::output(package.stdin(Stdio::null()))?)?;

    let mut install = Command::new("gem");
    install.args(["install", "--local", "--no-document", "--silent", gem.trim()]).stdin(Stdio::null());
    cargo::run(install.env("GEM_HOME", &home))
}

/// Tests the installed gem.
pub(crate) fn test_gem() -> Result<()> {
    let home = gem_home()?;
    let mut tests = Command::new("ruby");
    tests.arg(paths::root().join(GEM).join("test/all.rb")).current_dir(&home).stdin(Stdio::null());
    cargo::run(tests.env("GEM_HOME", &home).env("TICKETING_BIN_DIR", paths::debug()?))
}

fn gem_home() -> Result<PathBuf> {
    Ok(paths::target("uniffi")?.join("home"))
}
