//! The cells of the Ruby SDK. The gem loads its library through ffi, so every Ruby uses the same installation.

use std::process::Command;

use anyhow::{Context as _, Result};

use super::cell::{Cell, Runtime, declared};
use crate::{cargo, uniffi};

const GEMSPEC: &str = "bindings/uniffi/ruby/ticketing.gemspec";

pub(crate) const RUNTIME: Runtime = Runtime {
    package: "ruby",
    version: ("ruby", "--version"),
    oldest: (GEMSPEC, "required_ruby_version = '>= "),
    tests: [test; 2],
};

fn test(cell: &Cell) -> Result<()> {
    let version = format!("~> {}", declared(GEMSPEC, "'ffi', '~> ")?);
    if !cargo::succeeds(cell.activate(Command::new("ruby").args(["-e", "gem 'ffi', ARGV[0]", &version]))?) {
        let mut install = Command::new("gem");
        install.args(["install", "--no-document", "ffi", "--version", &version]);
        cell.run(&mut install).context("requires the gem ffi for this Ruby (gem install ffi)")?;
    }
    cell.run(&mut uniffi::gem_tests()?)
}
