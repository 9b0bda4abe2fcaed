//! What must hold before a change lands, in three extents.

use std::process::{Command, ExitCode};

use anyhow::{Result, ensure};

use crate::background::Background;
use crate::compute::{self, Computation};
use crate::report::Report;
use crate::{
    admin_api, c, cargo, conformance, demo, deploy, docs, examples, fencing, instructions, manual, node,
    python, status_page, tools, uniffi, upgrade,
};

/// How much is done. Each does what the one before it does, and more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    /// What takes minutes, while one works.
    Check,
    /// What a change must pass before it is sent.
    Test,
    /// Everything: faults in clusters, all languages, databases.
    All,
}

/// Runs every step, also after one failed; the exit code.
pub(crate) fn run(extent: Extent, strict: bool) -> ExitCode {
    let mut report = Report::default();
    report.step("lock files", lock_files);
    format(&mut report);
    spelling(&mut report);
    python_lints(&mut report);
    if extent == Extent::Check {
        report.step_with("lints", clippy(), |()| compute::lint());
        report.step("unit tests", unit_tests);
        return report.finish(strict);
    }

    if extent == Extent::All {
        tools::provide(&mut report);
    }
    let mut background = Vec::new();
    match clippy() {
        Ok(()) => background.push(Computation::Lints),
        Err(why) => report.skip("lints", &why.to_string()),
    }
    // It takes what the lints have found out of the dependencies.
    background.push(Computation::Documentation);
    // What tests start must stand beside them.
    let built = report.step("build", || {
        conformance::forget()?;
        cargo::build_all(&[])
    });
    if built && extent == Extent::All {
        if fencing::interpreter().is_ok() && node::check_tools().is_ok() {
            background.push(Computation::Drivers);
        }
        if deploy::check_tools().is_ok() {
            background.push(Computation::CargoDeb);
        }
        // These keep Cargo's folder to themselves: about now the step "chaos" runs, and builds nothing.
        if python::interpreter().is_ok() {
            background.push(Computation::Wheel);
        }
        background.extend([Computation::SeededFaults, Computation::Bindings]);
        if upgrade::find().is_ok() {
            background.push(Computation::Released);
        }
        background.extend([Computation::Simulation, Computation::Mutants, Computation::EngineFaults]);
        match instructions::check_tools() {
            Ok(()) => background.push(Computation::Instructions),
            Err(why) => report.skip("instructions", &why.to_string()),
        }
    }
    let background = Background::start(background.into_iter().map(Computation::name).collect());
    if built {
        report.step("tests", || tests(extent));
        report.step("doc tests", || cargo::run(&mut cargo::command(["test", "--workspace", "--doc"])));
        report.step("generated files", docs::compare);
    }
    if built && extent == Extent::All {
        further(&mut report, background);
    } else {
        report.join(background);
    }
    report.finish(strict)
}

/// What takes long, or needs more than Rust.
fn further(report: &mut Report, background: Background) {
    report.step("chaos", chaos);
    // What follows needs what was built up to there.
    report.wait_for(Computation::Bindings.name(), &background);
    report.step("node faults", compute::node_faults);
    report.step_with("alerts", c::check_tools(&["promtool"]), |()| {
        let mut test = Command::new("promtool");
        cargo::run(
            test.args(["test", "rules", "deploy/monitoring/alerts.test.yml"]).current_dir(cargo::root()),
        )
    });
    deploy::check(report);
    c::test(report);
    python::step(report);
    node::test(report);
    uniffi::test(report);
    status_page::step(report);
    admin_api::step(report);
    manual::steps(report);
    if upgrade::find().is_ok() {
        report.wait_for(Computation::Released.name(), &background);
    }
    report.step_with("upgrade", upgrade::find(), |()| upgrade::test());
    fencing::step(report);
    examples::step(report);
    demo::step(report);
    conformance::table(report);
    report.join(background);
}

/// Packages outside of the workspace, which depend on the client in it.
const OUTSIDE: [&str; 3] =
    ["examples/seat-sale/shops/rust/Cargo.toml", "protocol/fuzz/Cargo.toml", fencing::RUST];

/// A dependency that the client has got stands in their lock files, too.
fn lock_files() -> Result<()> {
    for manifest in OUTSIDE {
        let update = ["update", "--quiet", "--workspace", "--locked", "--manifest-path", manifest];
        ensure!(
            cargo::run(&mut cargo::command(update)).is_ok(),
            "an old lock file: cargo update --workspace --manifest-path {manifest}"
        );
    }
    Ok(())
}

fn format(report: &mut Report) {
    report.step_with("format", cargo::find_component("fmt", "rustfmt"), |()| {
        cargo::run(&mut cargo::command(["fmt", "--all", "--check"]))
    });
}

fn spelling(report: &mut Report) {
    report.step_with("spelling", python::interpreter(), |python| {
        cargo::run(&mut python::tool(&python, "typos")?)
    });
}

/// Of all code in Python, examples and tests too.
fn python_lints(report: &mut Report) {
    report.step_with("lints of Python", python::interpreter(), |python| {
        cargo::run(python::tool(&python, "ruff")?.args(["check", "--no-cache"]))
    });
}

fn clippy() -> Result<()> {
    cargo::find_component("clippy", "clippy")
}

/// Those inside the sources, which start no process, and those of how the sources lie.
fn unit_tests() -> Result<()> {
    let layout = ["--test", "imports", "--test", "architecture"];
    cargo::run(cargo::command(["test", "--workspace", "--lib", "--bins"]).args(layout))
}

/// The module of the tests that break clusters. Each runs three to five servers.
const CHAOS: &str = "chaos::";

fn tests(extent: Extent) -> Result<()> {
    let all = ["test", "--workspace", "--tests", "--no-fail-fast", "--", "--skip", CHAOS];
    let mut tests = cargo::command(all);
    if extent == Extent::All {
        // A step of its own.
        tests.args(["--skip", compute::MUTANTS]);
    }
    // Most wait for a deadline of the product, not for a core.
    cargo::run(tests.env("RUST_TEST_THREADS", "6"))
}

fn chaos() -> Result<()> {
    // More clusters at a time would starve each other of processor time.
    cargo::run(
        cargo::command(["test", "--workspace", "--test", "cluster", CHAOS]).env("RUST_TEST_THREADS", "2"),
    )
}
