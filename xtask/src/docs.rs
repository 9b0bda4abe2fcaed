//! Committed files that are generated from the code.

mod regions;

use std::fs;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use crate::{cargo, paths, python};

/// Takes the path of a file, and returns the contents that it should have.
type Generator = fn(&str) -> Result<Vec<u8>>;

/// The packages that the generators need.
const PACKAGES: [&str; 4] = ["ticketing-server", "ticketing-cli", "ticketing-c", "ticketing-python"];

const FILES: [(&str, Generator); 7] = [
    ("docs/alerts.md", regions::refresh),
    ("docs/operations/monitoring.md", regions::refresh),
    ("docs/reference/cli.md", regions::refresh),
    ("docs/reference/errors.md", regions::refresh),
    ("docs/reference/settings.md", |_| settings()),
    ("bindings/c/include/ticketing.h", |_| c_header()),
    ("bindings/python/python/ticketing/_ticketing.pyi", |_| python::stub()),
];

fn settings() -> Result<Vec<u8>> {
    let mut server = Command::new(paths::program("ticketing-server")?);
    cargo::output(server.args(["docs", "settings"]).stdin(Stdio::null()))
}

fn c_header() -> Result<Vec<u8>> {
    cargo::output(Command::new(paths::example("header")?).stdin(Stdio::null()))
}

/// Regenerates every file.
pub(crate) fn write() -> Result<()> {
    cargo::build(&PACKAGES)?;
    for (path, generate) in FILES {
        fs::write(paths::root().join(path), generate(path)?)
            .with_context(|| format!("cannot write {path}"))?;
        println!("{path}");
    }
    Ok(())
}

/// Checks that every file is current.
pub(crate) fn compare() -> Result<()> {
    cargo::build(&PACKAGES)?;
    let mut stale = Vec::new();
    for (path, generate) in FILES {
        let committed = fs::read(paths::root().join(path)).with_context(|| format!("cannot read {path}"))?;
        if committed != generate(path)? {
            stale.push(path);
        }
    }
    ensure!(stale.is_empty(), "stale: {}. Run `cargo xtask docs`", stale.join(", "));
    Ok(())
}
