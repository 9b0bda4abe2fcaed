//! Tests the examples that need databases or other languages.

use anyhow::Result;

use super::status_page;
use crate::fencing::{self, Databases};
use crate::python::Venv;
use crate::{cargo, compare, python, waiting_room};

/// These tests are CPU-bound. They run separately, so that they do not starve those with short leases.
const WAITING_ROOM_TESTS: &str = "../../tests/release/examples/test_waiting_room.py";

pub(super) fn test() -> Result<()> {
    fencing::install_node_drivers()?;
    compare::install_node_dependencies()?;
    status_page::prepare()?;
    Venv::new(python::TEST_VENV)?.install(waiting_room::REQUIREMENTS)?;

    let databases = Databases::start()?;
    let mut tests = python::pytest()?;
    // Most of them wait for leases to expire, not for the CPU.
    tests.args(["--numprocesses", "4", "../../tests/release/examples", "--ignore", WAITING_ROOM_TESTS]);
    cargo::run(databases.expose(&mut tests))?;
    cargo::run(python::pytest()?.args(["--numprocesses", "2", WAITING_ROOM_TESTS]))
}
