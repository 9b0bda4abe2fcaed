//! The steps of `cargo xtask check` and `cargo xtask test`.
//!
//! Steps run one at a time, so that no compiler starves a test that depends on real time. Clippy and the simulation
//! do not depend on it, so they run in the background, at the lowest priority.

use std::process::{Command, ExitCode};
use std::{panic, thread};

use anyhow::{Result, ensure};

use crate::background::Background;
use crate::report::Report;
use crate::suite::{self, Suite};
use crate::{
    application, cargo, compatibility, conformance, deploy, dist, docs, instructions, lifecycle, lint,
    manual, matrix, nextest, paths, python, simulation, tools,
};

/// How much is tested. Each tier includes the previous one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    /// Formatters and linters.
    Check,
    /// What CI runs on every change.
    Ci,
    /// Every suite.
    All,
}

/// Runs the steps of a tier, or only the named ones. Continues after a failure.
pub(crate) fn run(tier: Tier, strict: bool, only: Vec<String>) -> ExitCode {
    let mut report = Report::only(only);
    match tier {
        Tier::Check => {}
        Tier::Ci => tools::install(&mut report, &[tools::FOR_CI]),
        Tier::All => tools::install(&mut report, &[tools::FOR_CI, tools::FOR_ALL]),
    }
    lint::quick(&mut report);
    if tier == Tier::Check {
        report.step("clippy", || lint::clippy()?.iter_mut().try_for_each(cargo::run));
    } else {
        ci(&mut report);
    }
    if tier == Tier::All {
        remaining(&mut report);
    }
    report.finish(strict)
}

fn ci(report: &mut Report) {
    // This build leaves no CPU time idle, and compiles the allocator that Clippy reuses.
    report.step("build-tests", || cargo::run(&mut cargo::command(["test", "--no-run"])));
    let clippy = background(report, "clippy", lint::clippy);
    let simulation = background(report, "simulation", || {
        Ok(vec![simulation::tests("simulation", &["--skip", simulation::LONG_TEST])])
    });
    report.step("cargo-test", || cargo::run(&mut cargo::command(["test", "--no-fail-fast"])));
    report.step("test-tools", || {
        cargo::run(&mut cargo::command(["test", "--workspace", "--test", "checker", "--test", "kernel"]))
    });
    report.step("generated-files", docs::compare);

    let has_c = report.require("c", tools::require(&["gcc", "g++", "nm", "pkg-config", "valgrind", "cmake"]));
    let sdks = available(report, &Suite::SDKS);
    let checks = available(report, &Suite::STATIC);
    report.step("build-sdks", || prepare_sdks(&sdks));
    report.step_if("check-sdks", require_any(checks.len() + usize::from(has_c)), || {
        run_suites(&checks, has_c.then_some(C_COMPILER_TESTS))
    });
    let c_tests = if has_c { format!("(binary(=c) - {C_COMPILER_TESTS})") } else { "none()".to_owned() };
    report.step("sdks", || {
        conformance::clear_results()?;
        run_suites(&sdks, Some(&format!("{c_tests} | {RUST_CONFORMANCE}")))
    });
    report.step("conformance", || {
        let languages = sdks.iter().map(|sdk| sdk.name()).chain(["rust"]).chain(has_c.then_some("c"));
        conformance::check(&languages.collect::<Vec<_>>())
    });
    application(report, "application", || application::test(None));
    application(report, "application-hold", || application::test_hold(false));
    report.step_if("lifecycle", lifecycle::require(), || lifecycle::test(false));
    chaos(report, "chaos-smoke", &["ip", "nft"], &smoke());
    for (step, started) in clippy.into_iter().chain(simulation) {
        report.step(step, || started?.finish());
    }
}

/// Starts the commands of a step, if it is selected.
fn background(
    report: &Report,
    step: &'static str,
    commands: fn() -> Result<Vec<Command>>,
) -> Option<(&'static str, Result<Background>)> {
    let start = || Background::start(paths::target(&format!("{step}.log"))?, commands()?);
    report.is_selected(step).then(|| (step, start()))
}

fn remaining(report: &mut Report) {
    report.step_if("ignored-tests", tools::require(&["openssl", "bash", "dash", "setsid"]), || {
        let elsewhere = [SUITES, RUST_CONFORMANCE, SIMULATION, "package(=ticketing-chaos)"].join(" | ");
        nextest::run(&[], "only", &format!("not ({elsewhere})"))
    });
    let others = format!("not ({}) & not ({})", smoke(), compatibility::UPGRADE_TESTS);
    chaos(report, "chaos", &["ip", "tc", "nft", "promtool", "haproxy", tools::FAKETIME], &others);
    application(report, "application-long", || application::test(Some(application::LONG_FORM_EVENTS)));
    application(report, "application-hold-long", || application::test_hold(true));
    let suites = available(report, &Suite::OTHERS);
    report.step("build-integrations", || prepare(&suites));
    report.step_if("integrations", require_any(suites.len()), || run_suites(&suites, None));
    report.step_if("python-frameworks", python::require_frameworks(), python::test_frameworks);
    matrix::steps(report);
    report.step_if("lifecycle-all", lifecycle::require(), || lifecycle::test(true));
    report.step_if("upgrade", compatibility::require(), compatibility::upgrade);
    report.step_if("semver", compatibility::require(), compatibility::semver);
    report.step("rustdoc", lint::rustdoc);
    lint::configuration(report);
    report.step_if("deploy", deploy::require(), deploy::check);
    manual::steps(report);
    dist::steps(report);
    report.step_if("instructions", instructions::require(), instructions::compare);
    report.step("simulation-long", || {
        cargo::run(&mut simulation::tests("simulation", &[simulation::LONG_TEST]))
    });
    report.step("mutants", || cargo::run(&mut simulation::tests("seeded", &[])));
    report.step("seeded-faults", || {
        nextest::run(
            &["--features", simulation::SEEDED_FAULTS, "--test", "seeded"],
            "all",
            &format!("not {SIMULATION}"),
        )
    });
}

/// The tests in `tests/repository/suites.rs`.
const SUITES: &str = "(package(=xtask) & test(suites::))";

/// The C tests that run a compiler. They also build the programs of the other C tests.
const C_COMPILER_TESTS: &str =
    "(binary(=c) & test(/^(every_test_program_compiles|the_header_|package::|documents::)/))";

/// The tests that run every conformance scenario with the Rust clients.
const RUST_CONFORMANCE: &str = "(binary(=conformance) & test(every_case_passes))";

/// These tests need an optimized build.
const SIMULATION: &str = "package(=ticketing-simulation)";

/// The chaos tests that CI runs.
const SMOKE: [&str; 13] = [
    "alerts::every_alert_has_a_scenario",
    "disks::a_leader_whose_disk_hangs_transfers_leadership",
    "disks::the_disk_of_a_follower_is_slow",
    "leader::a_crashed_leader_is_replaced_without_the_election_timeout",
    "leader::followers_are_killed_under_load",
    "leader::leaders_are_killed_under_load",
    "maintenance::transfers_restarts_and_a_replacement_on_disk",
    "partitions::a_leader_that_cannot_send",
    "queues::queues_survive_a_leader_crash",
    "replacements::a_node_replaced_while_paused_exits",
    "replacements::leaders_are_replaced",
    "routes::clients_abandon_a_paused_leader",
    "shutdown::a_shutdown_transfers_leadership_before_the_exit",
];

fn smoke() -> String {
    SMOKE.map(|name| format!("test(={name})")).join(" | ")
}

/// Runs chaos tests, which need root to inject network and disk faults.
fn chaos(report: &mut Report, step: &'static str, tools: &[&str], filterset: &str) {
    report.step_if(step, tools::require_root().and_then(|()| tools::require(tools)), || {
        nextest::run(&["--test", "chaos", "--test", "harness"], "all", filterset)
    });
}

/// Runs the application test with the SDKs of the step `build-sdks`.
fn application(report: &mut Report, step: &'static str, test: fn() -> Result<()>) {
    report.step_if(step, application::require(&application::Options::default()), test);
}

/// The suites whose tools are installed. The others are reported as skipped.
fn available(report: &mut Report, suites: &[Suite]) -> Vec<Suite> {
    suites.iter().copied().filter(|suite| report.require(suite.name(), suite.require())).collect()
}

fn require_any(suites: usize) -> Result<()> {
    ensure!(suites > 0, "all of its suites were skipped");
    Ok(())
}

fn prepare(suites: &[Suite]) -> Result<()> {
    cargo::build_all(&[])?;
    suites.iter().try_for_each(|suite| suite.prepare())
}

/// Builds the Go and Java SDKs alongside the others, whose Cargo builds mostly use one core.
fn prepare_sdks(sdks: &[Suite]) -> Result<()> {
    cargo::build_all(&[])?;
    let (without_cargo, with_cargo) = sdks.iter().partition(|sdk| matches!(sdk, Suite::Go | Suite::Java));
    let prepare = |sdks: Vec<Suite>| sdks.into_iter().try_for_each(Suite::prepare);
    thread::scope(|scope| {
        let other = scope.spawn(|| prepare(without_cargo));
        prepare(with_cargo).and(other.join().unwrap_or_else(|payload| panic::resume_unwind(payload)))
    })
}

/// Lets nextest run prepared suites, together with the tests of the `extra` filterset.
fn run_suites(suites: &[Suite], extra: Option<&str>) -> Result<()> {
    let filters = suites.iter().map(|suite| format!("test(=suites::{})", suite.name()));
    let filterset = filters.chain(extra.map(str::to_owned)).collect::<Vec<_>>().join(" | ");
    let targets = ["--test", "repository", "--test", "c", "--test", "conformance"];
    let mut tests = nextest::command(&targets, "all", &filterset)?;
    cargo::run(tests.env(suite::PREPARED, "1").env("TICKETING_C_LIBS", paths::debug()?))
}
