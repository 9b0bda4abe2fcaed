//! Tests the examples and recipes that need databases or other languages.

use anyhow::Result;

use super::status_page;
use crate::fencing::{self, Databases};
use crate::python::Venv;
use crate::{cargo, compare, dist, go, node, paths, python, waiting_room};

/// These tests are CPU-bound. They run separately, so that they do not starve those with short leases.
const WAITING_ROOM_TESTS: &str = "../../tests/release/examples/test_waiting_room.py";

const SHOP_TESTS: &str = "../../tests/release/examples/test_shops.py";

pub(super) fn test() -> Result<()> {
    fencing::install_node_drivers()?;
    compare::install_node_dependencies()?;
    node::install_batching_example()?;
    node::install(node::CHECKOUT_EXAMPLE, &["--ignore-scripts"])?;
    python::install_checkout_example()?;
    let driver = paths::target("go")?.join("batching-driver");
    cargo::run(go::command(go::BATCHING_DRIVER, &["build", "-race", "-o"])?.arg(driver))?;
    status_page::prepare()?;
    Venv::new(python::TEST_VENV)?.install(waiting_room::REQUIREMENTS)?;

    let databases = Databases::start()?;
    let mut tests = python::pytest()?;
    // Most of them wait for leases to expire, not for the CPU.
    tests.args(["--numprocesses", "4", "../../tests/release/examples", "--ignore", WAITING_ROOM_TESTS]);
    tests
        .args(["--ignore", SHOP_TESTS])
        .env("COMPARE_GO_WORKER", compare::build_go_worker(&paths::debug()?)?);
    cargo::run(databases.expose(&mut tests))?;
    cargo::run(python::pytest()?.args(["--numprocesses", "2", WAITING_ROOM_TESTS]))
}

pub(super) fn test_jobs() -> Result<()> {
    python::install_frameworks()?;
    node::install_frameworks()?;
    let mut tests = python::pytest()?;
    cargo::run(
        tests.args(["../../tests/sdk/jobs", "--numprocesses", "4"]).env("TICKETING_BUILT", paths::debug()?),
    )
}

pub(super) fn test_shops() -> Result<()> {
    let mut tests = python::pytest()?;
    tests.arg(SHOP_TESTS).env("TICKETING_DIST", dist::build_for_shops()?);
    // The user's caches could contain another build of this version.
    let caches = tempfile::tempdir()?;
    tests.env("GOMODCACHE", caches.path().join("go")).env("GOFLAGS", "-modcacherw");
    tests.env("MAVEN_OPTS", format!("-Dmaven.repo.local={}", caches.path().join("maven").display()));
    let databases = Databases::start()?;
    cargo::run(databases.expose(&mut tests))
}
