//! Tests the status page in a browser.

use std::process::{Command, Stdio};

use anyhow::Result;

use crate::{cargo, node, paths};

const TESTS: &str = "tests/server/status-page";

pub(crate) fn prepare() -> Result<()> {
    node::install(TESTS, &[])
}

pub(crate) fn test() -> Result<()> {
    prepare()?;
    let mut tests = Command::new("node");
    tests.arg("--test").current_dir(paths::root().join(TESTS)).stdin(Stdio::null());
    cargo::run(tests.env("TICKETING_BUILT", paths::debug()?))
}
