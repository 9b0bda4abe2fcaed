//! The long simulation, and the tests that verify that the checkers detect injected bugs.

use std::process::{Command, Stdio};

use anyhow::Result;

use crate::{cargo, paths};

/// Features that let tests inject bugs. They change the engine, so only those tests are built with them.
pub(crate) const SEEDED_FAULTS: &str = "ticketing-simulation/seeded-faults,ticketing-cluster/seeded-faults";

/// Simulates 1,000 cluster-hours under faults. A violation is reported with its seed.
pub(crate) fn run() -> Result<()> {
    cargo::build_all(&[])?;
    let mut simulation = Command::new(paths::program("ticketing-simulation")?);
    cargo::run(simulation.args(["--hours", "1000"]).stdin(Stdio::null()))
}
