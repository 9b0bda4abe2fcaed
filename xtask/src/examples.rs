//! Tests the examples that need databases or other languages.

use anyhow::Result;

use crate::fencing::{self, Databases};
use crate::python::Venv;
use crate::{cargo, compare, node, python, status_page, tools, waiting_room};

/// These tests are CPU-bound. They run separately, so that they do not starve those with short leases.
const WAITING_ROOM_TESTS: &str = "../../tests/release/examples/test_waiting_room.py";

pub(crate) fn require() -> Result<()> {
    fencing::require()?;
    status_page::require()?;
    tools::require(&["cc", "make", "pkg-config", tools::LIBPQ])
}

pub(crate) fn prepare() -> Result<()> {
    node::install_debug_addon()?;
    fencing::install_node_drivers()?;
    compare::install_node_dependencies()?;
    status_page::prepare()?;
    python::prepare()?;
    Venv::new(python::TEST_VENV)?.install(waiting_room::REQUIREMENTS)
}

pub(crate) fn test() -> Result<()> {
    let databases = Databases::start()?;
    let mut tests = python::pytest()?;
    // Most of them wait for leases to expire, not for the CPU.
    tests.args(["--numprocesses", "4", "../../tests/release/examples", "--ignore", WAITING_ROOM_TESTS]);
    cargo::run(databases.expose(&mut tests))?;
    cargo::run(python::pytest()?.args(["--numprocesses", "2", WAITING_ROOM_TESTS]))
}
