//! Tests the examples that need databases or other languages.

use anyhow::Result;

use crate::fencing::{self, Databases};
use crate::{cargo, compare, node, python, tools};

pub(crate) fn require() -> Result<()> {
    fencing::require()?;
    tools::require(&["cc", "make", "pkg-config", tools::LIBPQ])
}

pub(crate) fn prepare() -> Result<()> {
    node::install_debug_addon()?;
    fencing::install_node_drivers()?;
    compare::install_node_dependencies()?;
    python::prepare()
}

pub(crate) fn test() -> Result<()> {
    let databases = Databases::start()?;
    let mut tests = python::pytest()?;
    // Most of them wait for leases to expire, not for the CPU.
    tests.args(["--numprocesses", "4", "../../tests/examples"]);
    cargo::run(databases.expose(&mut tests))
}
