//! Steps that only compute: none of them has a deadline, or starts a server.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result};

use crate::{cargo, deploy, fencing, instructions, python, uniffi, upgrade};

/// Such a step.
#[derive(Clone, Copy)]
pub(crate) enum Computation {
    Lints,
    Documentation,
    Simulation,
    /// Whether the simulation finds mistakes.
    Mutants,
    EngineFaults,
    /// What the tests of fences are built with.
    Drivers,
    /// What makes the Debian package.
    CargoDeb,
    /// The Python package, installed with what its tests need.
    Wheel,
    /// The tests that put mistakes in, built.
    SeededFaults,
    Bindings,
    /// The server that clusters are upgraded from.
    Released,
    /// What a lock costs, counted.
    Instructions,
}

impl Computation {
    const ALL: [Self; 12] = [
        Self::Lints,
        Self::Documentation,
        Self::Simulation,
        Self::Mutants,
        Self::EngineFaults,
        Self::Drivers,
        Self::CargoDeb,
        Self::Wheel,
        Self::SeededFaults,
        Self::Bindings,
        Self::Released,
        Self::Instructions,
    ];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Lints => "lints",
            Self::Documentation => "documentation",
            Self::Simulation => "simulation",
            Self::Mutants => "mutants",
            Self::EngineFaults => "engine faults",
            Self::Drivers => "database drivers",
            Self::CargoDeb => "cargo-deb",
            Self::Wheel => "wheel",
            Self::SeededFaults => "build with faults",
            Self::Bindings => "bindings",
            Self::Released => "released server",
            Self::Instructions => "instructions",
        }
    }

    /// Does the step of that name in this process, which leaves the processor to all others from
    /// now on.
    pub(crate) fn run(name: &str) -> Result<()> {
        let step = Self::ALL.into_iter().find(|step| step.name() == name).context("there is no such step")?;
        rustix::process::nice(19)?;
        match step {
            Self::Lints => lint(),
            Self::Documentation => document(),
            Self::Simulation => simulate(),
            Self::Mutants => find_mutants(),
            Self::EngineFaults => seeded_faults(&[OF_THE_ENGINE, "--exact"]),
            Self::Drivers => fencing::build(),
            Self::CargoDeb => deploy::install_cargo_deb(),
            Self::Wheel => python::install(&python::interpreter()?, python::TESTS).map(drop),
            Self::SeededFaults => seeded_faults(&["--list"]),
            Self::Bindings => uniffi::compare(),
            Self::Released => upgrade::build(),
            Self::Instructions => instructions::compare(),
        }
    }
}

/// For what only reads the code: its own, so that nobody waits for it.
fn folder() -> Result<PathBuf> {
    Ok(env::current_exe()?.parent().context("this program lies nowhere")?.with_file_name("lints"))
}

pub(crate) fn lint() -> Result<()> {
    let mut clippy = cargo::command(["clippy", "--workspace", "--all-targets", "--features", SEEDED]);
    cargo::reuse_allocator(&mut clippy)?;
    cargo::run(clippy.arg("--target-dir").arg(folder()?).args(["--", "-D", "warnings"]))
}

fn document() -> Result<()> {
    let mut doc = cargo::command(["doc", "--workspace", "--no-deps"]);
    cargo::reuse_allocator(&mut doc)?;
    cargo::run(doc.env("RUSTDOCFLAGS", "-D warnings").arg("--target-dir").arg(folder()?))
}

/// A thousand cluster-hours under faults. What breaks a rule is told with its seed.
fn simulate() -> Result<()> {
    let mut simulation = Command::new(cargo::built("ticketing-simulation")?);
    cargo::run(simulation.args(["--hours", "1000"]).stdin(Stdio::null()))
}

/// The test that puts mistakes into the simulation, one after the other.
pub(crate) const MUTANTS: &str = "every_mutant_is_caught";

fn find_mutants() -> Result<()> {
    let test = ["test", "--workspace", "--test", "simulation", "--", MUTANTS, "--exact"];
    cargo::run(&mut cargo::command(test))
}

/// Mistakes that tests can put in. With them the engine is another one, so it is built
/// again, for those tests alone.
const SEEDED: &str = "ticketing-simulation/seeded-faults,ticketing-cluster/seeded-faults";

/// The test that looks for those of the engine in the simulation.
const OF_THE_ENGINE: &str = "every_fault_of_the_engine_is_caught";

/// Those of nodes are looked for in clusters of real ones, which have deadlines.
pub(crate) fn node_faults() -> Result<()> {
    seeded_faults(&["--skip", OF_THE_ENGINE])
}

fn seeded_faults(which: &[&str]) -> Result<()> {
    let test = ["test", "--workspace", "--features", SEEDED, "--test", "seeded", "--", "--nocapture"];
    cargo::run(cargo::command(test).args(which))
}
