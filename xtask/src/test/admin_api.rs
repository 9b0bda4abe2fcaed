//! Tests real servers against `docs/openapi.yaml`.

use anyhow::Result;

use crate::python::Venv;
use crate::{cargo, paths};

const VENV: &str = "admin-api";

pub(super) fn test() -> Result<()> {
    Venv::new(VENV)?.install("tests/server/admin-api/requirements.txt")?;
    let mut tests = Venv::new(VENV)?.command("python");
    tests.args(["-m", "pytest", "--quiet"]).current_dir(paths::root().join("tests/server/admin-api"));
    cargo::run(tests.env("TICKETING_BIN_DIR", paths::debug()?))
}
