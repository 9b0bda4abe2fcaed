//! The suites whose tests are written in Rust.

use std::fs;
use std::process::Command;

use anyhow::Result;

use super::{conformance, nextest, releases};
use crate::report::Report;
use crate::{cargo, docs, paths};

/// Features that let tests inject bugs. They change the server, so only those tests are built with them.
pub(super) const SEEDED_FAULTS: &str = "ticketing-simulation/seeded-faults,ticketing-cluster/seeded-faults";

/// The tests that run every conformance case with the Rust clients.
const CONFORMANCE: &str = "every_case_passes";

/// These tests need an optimized build.
const SIMULATION: &str = "package(=ticketing-simulation)";

pub(super) fn steps(report: &mut Report) {
    report.step("cargo-test", || cargo::run(&mut cargo::command(["test", "--no-fail-fast"])));
    report.step("conformance", || {
        conformance::check(&["rust", "rust-blocking"], || {
            nextest::run(&["--test", "conformance"], "all", &format!("test({CONFORMANCE})"))
        })
    });
    report.step("generated-files", docs::compare);
}

pub(super) fn test_c() -> Result<()> {
    // These run a compiler, which would starve the others. They also build the others' programs.
    let compilers = "test(/^(every_test_program_compiles|the_header_|package::|documents::)/)";
    let run = |filterset: &str| {
        cargo::run(
            nextest::command(&["--test", "c"], "all", filterset)?.env("TICKETING_C_LIBS", paths::debug()?),
        )
    };
    run(compilers).and(run(&format!("not {compilers}")))
}

pub(super) fn test_slow() -> Result<()> {
    let tools =
        cargo::run(&mut cargo::command(["test", "--workspace", "--test", "checker", "--test", "kernel"]));
    let elsewhere = format!("test({CONFORMANCE}) | {SIMULATION} | package(=ticketing-chaos)");
    tools.and(nextest::run(&[], "only", &format!("not ({elsewhere})")))
}

/// The chaos tests of restores, hangs, transfers and stalled disks. With a second thread, Raft keeps running while
/// the engine is blocked, so these faults have other effects.
const THREADED_CHAOS_TESTS: &str = "test(/^(full_table|maintenance|shutdown)::/) \
     | test(/^(disks|alerts)::.*(disks?_.*(hang|slow)|hung|slow_followers)/) | test(/paused_leader|abandoned_transfer/)";

pub(super) fn test_chaos() -> Result<()> {
    let default = nextest::run(
        &["--test", "chaos", "--test", "harness"],
        "all",
        &format!("not ({})", releases::UPGRADE_TESTS),
    );
    let mut threaded = nextest::command(&["--test", "chaos"], "all", THREADED_CHAOS_TESTS)?;
    default.and(cargo::run(threaded.env("TICKETING_TEST_THREADS", "2")))
}

/// Runs one test target of the simulation in an optimized build, including its slow tests.
/// `filter` has the arguments that select tests.
pub(super) fn simulate(target: &str, filter: &[&str]) -> Result<()> {
    let mut test = cargo::command(["test", "--package", "ticketing-simulation", "--profile", "simulation"]);
    cargo::run(
        test.args(["--features", "seeded-faults", "--test", target, "--", "--include-ignored"]).args(filter),
    )
}

/// Runs a copy of the debug build, which starts itself for each script while other suites may be linking it again.
pub(super) fn simulate_scripts() -> Result<()> {
    let directory = tempfile::tempdir_in(paths::target("")?)?;
    let program = directory.path().join("ticketing-simulation");
    fs::copy(paths::program("ticketing-simulation")?, &program)?;
    cargo::run(Command::new(program).args(["--light-scripts", "--runs=1"]))
}

pub(super) fn test_seeded_faults() -> Result<()> {
    let targets = ["--features", SEEDED_FAULTS, "--test", "seeded"];
    simulate("seeded", &[]).and(nextest::run(&targets, "all", &format!("not {SIMULATION}")))
}
