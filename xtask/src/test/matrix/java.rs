//! The cells of the Java and Kotlin SDKs, and of their adapters.
//!
//! As in a release, the modules are compiled against the versions in their POMs. Only the tests run on the cell's
//! JDK and libraries, so a binary incompatibility fails as it would in an application.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use super::cell::{Cell, Runtime};
use crate::fencing::Databases;
use crate::{cargo, java, paths};

pub(crate) const RUNTIME: Runtime = Runtime {
    package: "openjdk",
    version: ("javac", "--version"),
    oldest: ("bindings/java/pom.xml", "<maven.compiler.release>"),
    tests: [test_oldest, test_newest],
};

/// Raises every version in the POMs, except that of the MySQL driver, which the tests use with MariaDB.
const UPDATE: [&str; 3] = [
    "org.codehaus.mojo:versions-maven-plugin:2.23.0:update-properties",
    "org.codehaus.mojo:versions-maven-plugin:2.23.0:use-latest-releases",
    "-Dexcludes=com.mysql:*",
];

/// Matches milestones and other previews, which Maven Central lists among the releases.
const PREVIEWS: &str = "(?i).*[.-](alpha|beta|m|cr|rc|dev)[.-]?[0-9]*(-.*)?";

/// The POMs name the oldest supported libraries, so only the JDK can differ from the default run.
fn test_oldest(cell: &Cell) -> Result<()> {
    let project = cell.copy(java::PROJECT)?;
    cargo::run(maven(&project)?.args(["--quiet", "test-compile"]))?;
    test(cell, maven(&project)?.arg("-Pspring-boot-3"))
}

fn test_newest(cell: &Cell) -> Result<()> {
    let project = cell.copy(java::PROJECT)?;
    cargo::run(maven(&project)?.args(["--quiet", "test-compile"]))?;
    cargo::run(maven(&project)?.args(UPDATE).arg(format!("-Dmaven.version.ignore={PREVIEWS}")))?;
    // Inline functions are compiled into the application, so the newest compiler builds the Kotlin tests.
    let kotlin = ["--quiet", "--projects", "client,junit,kotlin", "jar:jar", "kotlin:test-compile"];
    cargo::run(maven(&project)?.args(kotlin))?;
    test(cell, &mut maven(&project)?)
}

fn test(cell: &Cell, maven: &mut Command) -> Result<()> {
    let java = cell.program("java");
    maven.args(java.is_absolute().then(|| format!("-Djvm={}", java.display())));
    let databases = Databases::start()?;
    cargo::run(databases.expose(maven.arg("--fail-at-end").args(java::TEST_GOALS)))
}

fn maven(project: &Path) -> Result<Command> {
    let mut maven = java::maven()?;
    maven.arg("-Pspring,fencing").arg(format!("-Dticketing.root={}", paths::root().display()));
    maven.current_dir(project);
    Ok(maven)
}
