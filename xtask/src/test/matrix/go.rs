//! The cells of the Go SDK. Go selects the minimum version of a dependency, so each `go.mod` names the oldest.

use std::process::Command;

use anyhow::Result;

use super::cell::{Age, Cell, Runtime, declared, parse_release};
use crate::{cargo, go};

pub(crate) const RUNTIME: Runtime = Runtime {
    // The same toolchain as `go`, without conda's C compilers.
    package: "go-nocgo",
    version: ("go", "version"),
    oldest: ("bindings/go/go.mod", "\ngo "),
    tests: [test; 2],
};

/// Selects the latest release of each direct dependency. `go get -u` would also look up the unpublished SDK.
const NEWEST: &str = "{{if not (or .Main .Indirect .Replace)}}{{.Path}}@latest{{end}}";

fn test(cell: &Cell) -> Result<()> {
    let sdk = test_sdk(cell);
    go::ADAPTERS.into_iter().map(|module| test_adapter(cell, module)).fold(sdk, Result::and)
}

fn test_sdk(cell: &Cell) -> Result<()> {
    go::test_builds(&cell.directory)?.iter_mut().try_for_each(|build| run(cell, build))?;
    go::sdk_tests(&cell.directory)?.iter_mut().map(|tests| run(cell, tests)).fold(Ok(()), Result::and)
}

fn test_adapter(cell: &Cell, module: &str) -> Result<()> {
    let manifest = format!("{module}/go.mod");
    if parse_release(&declared(&manifest, "\ngo ")?)? > cell.release {
        println!("{module} needs a newer Go. The suite `go-integrations` tests it");
        return Ok(());
    }
    let copy = cell.copy(module)?.join("go.mod");
    let modfile = format!("-modfile={}", copy.display());
    if cell.age == Age::Newest {
        let mut list = go::command(module, &["list", &modfile, "-m", "-f", NEWEST, "all"])?;
        let newest = String::from_utf8(cargo::output(activate(cell, &mut list)?)?)?;
        run(cell, go::command(module, &["get", &modfile])?.args(newest.split_whitespace()))?;
    }
    run(cell, go::module_tests(module)?.arg(modfile))
}

fn run(cell: &Cell, command: &mut Command) -> Result<()> {
    cargo::run(activate(cell, command)?)
}

fn activate<'a>(cell: &Cell, command: &'a mut Command) -> Result<&'a mut Command> {
    // `local` keeps Go from switching to another release.
    cell.activate(
        command.envs([("CGO_ENABLED", "1"), ("CC", "gcc"), ("GOTOOLCHAIN", "local")]).env_remove("GOROOT"),
    )
}
