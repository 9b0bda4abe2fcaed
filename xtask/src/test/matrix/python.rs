//! The cells of the Python SDK, which install the same wheel into their own environments.

use std::fs;

use anyhow::Result;

use super::cell::{Age, Cell, Runtime, declared};
use crate::fencing::{self, Databases};
use crate::python::{self, Venv};
use crate::{cargo, paths};

const MANIFEST: &str = "bindings/python/pyproject.toml";

pub(crate) const RUNTIME: Runtime = Runtime {
    package: "python",
    version: ("python3", "--version"),
    oldest: (MANIFEST, "requires-python = \">="),
    tests: [test; 2],
};

/// The frameworks whose oldest release an extra declares. The oldest tooz needs a newer Python, so the default run
/// tests it.
const EXTRAS: [&str; 3] = ["celery", "django", "opentelemetry-api"];

/// The frameworks without an extra, each with the oldest release that the manual names.
const OTHERS: [(&str, &str); 2] = [("apscheduler", "3.11.0"), ("sqlalchemy", "2.0.43")];

/// Prefixes of the requirements that only the static checks and the examples use.
const UNUSED: [&str; 8] =
    ["django-stubs", "hatchling", "kazoo", "maturin", "mypy", "pyright", "python-redis-lock", "types-"];

fn test(cell: &Cell) -> Result<()> {
    let venv = Venv::at(cell.directory.clone());
    venv.create(cell.program("python3"))?;
    install_frameworks(cell, &venv)?;
    venv.install_wheel(&Venv::new(python::TEST_VENV)?.wheel()?)?;

    let sdk = cargo::run(&mut venv.sdk_tests()?);
    let frameworks = cargo::run(&mut venv.framework_tests()?);
    let databases = Databases::start()?;
    sdk.and(frameworks).and(cargo::run(databases.expose(venv.pytest()?.args(fencing::PYTHON))))
}

fn install_frameworks(cell: &Cell, venv: &Venv) -> Result<()> {
    let requirements = unpinned_requirements()?;
    let frameworks = || EXTRAS.into_iter().chain(OTHERS.map(|(name, _)| name));
    match cell.age {
        Age::Oldest => {
            let mut pins = OTHERS.map(|(name, version)| format!("{name}=={version}")).to_vec();
            for name in EXTRAS {
                pins.push(format!("{name}=={}", declared(MANIFEST, &format!("\"{name}>="))?));
            }
            cargo::run(venv.pip_install().args(requirements).args(pins))?;
        }
        Age::Newest => {
            cargo::run(venv.pip_install().args(requirements))?;
            // The upper bound of a plugin, such as django-celery-beat, must not hold back a framework.
            cargo::run(venv.pip_install().arg("--upgrade").args(frameworks()))?;
        }
    }
    cargo::run(venv.command("python").args(["-m", "pip", "freeze"]))
}

/// The requirements of the suites, with their extras and markers but without versions.
fn unpinned_requirements() -> Result<Vec<String>> {
    let mut requirements = Vec::new();
    for file in [python::TEST_REQUIREMENTS, python::FRAMEWORK_REQUIREMENTS] {
        for (name, rest) in
            fs::read_to_string(paths::root().join(file))?.lines().filter_map(|it| it.split_once("=="))
        {
            if !UNUSED.iter().any(|unused| name.starts_with(unused)) {
                let marker = rest.split_once(';').map(|(_, marker)| format!(";{marker}"));
                requirements.push(name.to_owned() + &marker.unwrap_or_default());
            }
        }
    }
    Ok(requirements)
}
