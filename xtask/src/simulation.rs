//! The simulation, and the tests that verify that the checkers detect injected bugs.

use std::process::Command;

use crate::cargo;

/// Features that let tests inject bugs. They change the server, so only those tests are built with them.
pub(crate) const SEEDED_FAULTS: &str = "ticketing-simulation/seeded-faults,ticketing-cluster/seeded-faults";

/// The test that is too long for CI.
pub(crate) const LONG_TEST: &str = "many_seeds";

/// The command that runs one test target of the simulation in an optimized build, including its slow tests.
/// `filter` has the arguments that select tests.
pub(crate) fn tests(target: &str, filter: &[&str]) -> Command {
    let mut test = cargo::command(["test", "--package", "ticketing-simulation", "--profile", "simulation"]);
    test.args(["--features", "seeded-faults", "--test", target, "--", "--include-ignored"]).args(filter);
    test
}
