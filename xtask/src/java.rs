//! Maven, and the SDKs for the JVM.

use std::process::{Command, Stdio};

use anyhow::Result;

use crate::{cargo, paths, tools};

const PROJECT: &str = "bindings/java";

/// Selects the Spring Boot starter and the modules that it needs.
const SPRING: [&str; 5] =
    ["--activate-profiles", "spring", "--projects", "spring-boot-starter", "--also-make"];

/// Tests the compiled classes of every module except the parent. A lifecycle phase would recompile Kotlin while
/// real-time tests run, so this names the goals.
const TEST_GOALS: [&str; 4] = ["--projects", "!.", "jar:jar", "surefire:test"];

/// Fails unless a supported JDK and Maven are installed.
pub(crate) fn require() -> Result<()> {
    tools::require_version(&["javac", "--version"], (25, 0), "JDK 25 or newer (https://adoptium.net)")?;
    tools::require_version(
        &[program(), "--version"],
        (3, 10),
        "Maven 3.10 or newer (https://maven.apache.org)",
    )
}

/// Compiles the modules, the Spring Boot starter, their tests and the services of the application test.
/// Any warning of `javac -Xlint:all` is an error.
pub(crate) fn prepare() -> Result<()> {
    cargo::run(maven()?.args(["--quiet", "package", "-DskipTests", "-Papplication,spring"]))
}

/// Checks the formatting of every module.
pub(crate) fn check() -> Result<()> {
    let profiles = "-Pfencing,spring,compare,application,lifecycle";
    cargo::run(maven()?.args(["--quiet", "spotless:check", profiles]))
}

/// Runs the tests against the jar, with the native library in it.
pub(crate) fn test() -> Result<()> {
    // Most tests wait for a lease or a timeout, so two JVMs share the classes.
    cargo::run(maven()?.arg("-DforkCount=2").args(TEST_GOALS))
}

/// Tests the Spring Boot starter.
pub(crate) fn test_spring() -> Result<()> {
    cargo::run(maven()?.arg("package").args(SPRING))
}

/// Returns a Maven command that uses the debug builds of the native library and the server.
pub(crate) fn maven() -> Result<Command> {
    let mut command = Command::new(program());
    command.args(["--batch-mode", "--no-transfer-progress"]);
    // This is `javac -Werror`.
    command.arg("-Dmaven.compiler.failOnWarning=true");
    command.arg(format!("-Dticketing.prebuilt={}", paths::debug()?.display()));
    command.env("TICKETING_SERVER_BIN", paths::program("ticketing-server")?);
    // Maven exits too soon to benefit from the optimizing compiler.
    command.env("MAVEN_OPTS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC");
    command.current_dir(paths::root().join(PROJECT)).stdin(Stdio::null());
    Ok(command)
}

const fn program() -> &'static str {
    if cfg!(windows) { "mvn.cmd" } else { "mvn" }
}
