//! The cells of the Ruby SDK. The gem loads its library through ffi, so every Ruby uses the same installation.

use std::process::Command;

use anyhow::{Context as _, Result};

use super::cell::{Cell, Runtime, declared};
use crate::report::Unavailable;
use crate::{cargo, uniffi};

const GEMSPEC: &str = "bindings/uniffi/ruby/ticketing.gemspec";

pub(super) const RUNTIME: Runtime = Runtime {
    package: "ruby",
    version: ("ruby", "--version"),
    oldest: (GEMSPEC, "required_ruby_version = '>= "),
    require: uniffi::require_ruby,
};

pub(super) fn test(cell: &Cell) -> Result<()> {
    if cell.is_default {
        return Ok(());
    }
    let version = format!("~> {}", declared(GEMSPEC, "'ffi', '~> ")?);
    if !cargo::succeeds(cell.activate(Command::new("ruby").args(["-e", "gem 'ffi', ARGV[0]", &version]))?) {
        let mut install = Command::new("gem");
        install.args(["install", "--no-document", "ffi", "--version", &version]);
        cell.run(&mut install).context(Unavailable("requires the gem ffi for this Ruby"))?;
    }
    cell.run(&mut uniffi::gem_tests()?)
}
