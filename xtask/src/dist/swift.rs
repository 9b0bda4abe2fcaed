//! The Swift package: the generated sources, and the libraries for macOS and glibc.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::consumer::Consumer;
use super::files;
use super::target::{Native, System, VERSION};
use crate::{cargo, paths};

const NAME: &str = "ticketing-swift";

/// Fails unless [`check`] can run. Packaging needs no Swift.
pub(super) fn require() -> Result<()> {
    ensure!(cargo::succeeds(Command::new("swift").args(["build", "--version"])), "requires Swift");
    Ok(())
}

pub(super) fn package(natives: &[Native], dist: &Path) -> Result<()> {
    let natives: Vec<_> = natives
        .iter()
        .filter(|native| matches!(native.target.system, System::Glibc | System::MacOs))
        .collect();
    let Some(first) = natives.first() else { return Ok(()) };
    let (generated, package) = (first.directory.join("swift"), files::stage(NAME)?);
    for (from, to) in [
        (paths::root().join("LICENSE"), "LICENSE"),
        (paths::root().join("packages/swift/Package.swift"), "Package.swift"),
        (generated.join("Ticketing.swift"), "Sources/Ticketing/Ticketing.swift"),
        (generated.join("Hold.swift"), "Sources/Ticketing/Hold.swift"),
        (generated.join("TicketingFFI.h"), "Sources/TicketingFFI/TicketingFFI.h"),
        (generated.join("TicketingFFI.modulemap"), "Sources/TicketingFFI/module.modulemap"),
    ] {
        files::copy(&from, &package.join(to))?;
    }
    for Native { target, directory } in natives {
        let library = target.library("ticketing_uniffi");
        files::copy(&directory.join(&library), &package.join("lib").join(target.triple).join(library))?;
    }
    files::archive(&package, dist, &format!("{NAME}-{VERSION}"))
}

pub(super) fn check(consumer: &Consumer, dist: &Path) -> Result<()> {
    consumer.extract(&dist.join(format!("{NAME}-{VERSION}.tar.gz")))?;
    consumer.write("Package.swift", &files::read("tests/release/packages/Package.swift")?)?;
    consumer
        .write("Sources/Sell/main.swift", &format!("import Ticketing\n{}", consumer.quick_start("swift")?))?;
    consumer.acquires(consumer.command("swift").arg("run"))
}
