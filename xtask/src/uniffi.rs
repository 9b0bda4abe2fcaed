//! The generated Swift and Ruby sources, and the Ruby gem.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::{env, fs};

use anyhow::{Result, ensure};

use crate::{cargo, conda, paths};

const GENERATED: &str = "bindings/uniffi/generated";
const GEM: &str = "bindings/uniffi/ruby";

/// Generates the sources of every language into a directory that git ignores.
pub(crate) fn generate() -> Result<()> {
    cargo::build(&["ticketing-uniffi"])?;
    let mut generator = Command::new(build_generator()?);
    let directory = paths::root().join(GENERATED);
    paths::remove(&directory)?;
    cargo::run(generator.arg(paths::library("ticketing_uniffi")?).arg(directory).stdin(Stdio::null()))?;
    println!("{GENERATED}");
    Ok(())
}

/// Builds the generator and returns its path.
///
/// `--workspace` lets it reuse the dependencies that are already compiled. Selecting only its binary keeps its
/// features from causing a rebuild of the server.
pub(crate) fn build_generator() -> Result<PathBuf> {
    let mut build = cargo::command(["build", "--workspace", "--bin", "ticketing-uniffi-generator"]);
    cargo::run(build.args(["--features", "ticketing-uniffi-generator/generate"]))?;
    paths::program("ticketing-uniffi-generator")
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
        .arg(paths::library("ticketing_uniffi")?)
        .arg(build_generator()?);
    let gem = String::from_utf8(cargo::output(package.stdin(Stdio::null()))?)?;

    let mut install = Command::new("gem");
    install.args(["install", "--local", "--no-document", "--silent", gem.trim()]).stdin(Stdio::null());
    cargo::run(install.env("GEM_HOME", &home))
}

/// Tests the installed gem.
pub(crate) fn test_gem() -> Result<()> {
    cargo::run(&mut gem_tests()?)
}

/// The command of [`test_gem`].
pub(crate) fn gem_tests() -> Result<Command> {
    ruby("test/all.rb")
}

/// Tests the installed gem on the newest Ruby of conda-forge. The gem loads its library through ffi, so every Ruby
/// uses the same installation.
pub(crate) fn test_newest_ruby() -> Result<()> {
    let prefix = paths::target("newest-ruby")?;
    paths::remove(&prefix)?;
    let bin = conda::install("ruby", &prefix)?;
    let path = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths([bin].into_iter().chain(env::split_paths(&path)))?;
    // `gem install --conservative` needs RubyGems even if the gem is installed.
    if !cargo::succeeds(Command::new("ruby").args(["-e", "require 'ffi'"]).env("PATH", &path)) {
        let mut install = Command::new("gem");
        cargo::run(
            install.args(["install", "--no-document", "ffi"]).env("PATH", &path).stdin(Stdio::null()),
        )?;
    }
    cargo::run(gem_tests()?.env("PATH", path))
}

/// Tests the installed gem with the system's Rails 6.1, and with Rails 7.2 from Debian 13.
pub(crate) fn test_active_record() -> Result<()> {
    cargo::run(ruby("test/rails/all.rb")?.arg(extract_debian_13_gems()?))
}

/// Extracts Rails and Sidekiq from Debian 13 once, and returns their gem directory. They are pure Ruby, so they
/// work with the system's interpreter and database drivers.
fn extract_debian_13_gems() -> Result<PathBuf> {
    let root = paths::target("tools")?.join("rails");
    if !root.is_dir() {
        let partial = root.with_extension("part");
        paths::remove(&partial)?;
        fs::create_dir_all(&partial)?;
        let packages = "--include=ruby-activerecord,ruby-activejob,ruby-sidekiq";
        let mut extract = Command::new("mmdebstrap");
        extract.args(["--quiet", "--variant=extract", packages, "trixie"]).arg(&partial);
        cargo::run(extract.stdin(Stdio::null()))?;
        fs::rename(partial, &root)?;
    }
    Ok(root.join("usr/share/rubygems-integration/all"))
}

fn ruby(script: &str) -> Result<Command> {
    let home = gem_home()?;
    let mut tests = Command::new("ruby");
    tests.arg(paths::root().join(GEM).join(script)).current_dir(&home).stdin(Stdio::null());
    tests.env("GEM_HOME", &home).env("TICKETING_BIN_DIR", paths::debug()?);
    Ok(tests)
}

/// The directory in which the gem is installed.
pub(crate) fn gem_home() -> Result<PathBuf> {
    Ok(paths::target("uniffi")?.join("home"))
}
