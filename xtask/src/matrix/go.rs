//! The cells of the Go SDK. Go selects the minimum version of a dependency, so each `go.mod` names the oldest.

use std::fs;
use std::process::Command;

use anyhow::Result;

use super::cell::{Age, Cell, Runtime, declared, parse_release};
use crate::{go, paths};

pub(super) const RUNTIME: Runtime = Runtime {
    // The same toolchain as `go`, without conda's C compilers.
    package: "go-nocgo",
    version: ("go", "version"),
    oldest: ("bindings/go/go.mod", "\ngo "),
    require: go::require,
};

pub(super) fn test(cell: &Cell) -> Result<()> {
    let sdk = if cell.is_default { Ok(()) } else { test_sdk(cell) };
    go::ADAPTERS.into_iter().map(|module| test_adapter(cell, module)).fold(sdk, Result::and)
}

fn test_sdk(cell: &Cell) -> Result<()> {
    go::test_builds(&cell.directory)?.iter_mut().try_for_each(|build| run(cell, build))?;
    go::sdk_tests(&cell.directory)?.iter_mut().map(|tests| run(cell, tests)).fold(Ok(()), Result::and)
}

fn test_adapter(cell: &Cell, module: &str) -> Result<()> {
    let manifest = format!("{module}/go.mod");
    if parse_release(&declared(&manifest, "\ngo ")?)? > cell.release {
        println!("{module} needs a newer Go. The step `integrations` tests it");
        return Ok(());
    }
    let copy = cell.copy(module)?.join("go.mod");
    let modfile = format!("-modfile={}", copy.display());
    if cell.age == Age::Newest {
        run(cell, &mut go::command(module, &["get", &modfile, "-u", "-t", "./..."])?)?;
    }
    if cell.is_default && fs::read(copy)? == fs::read(paths::root().join(manifest))? {
        return Ok(());
    }
    run(cell, go::module_tests(module)?.arg(modfile))
}

fn run(cell: &Cell, command: &mut Command) -> Result<()> {
    // `local` keeps Go from switching to another release.
    cell.run(
        command.envs([("CGO_ENABLED", "1"), ("CC", "gcc"), ("GOTOOLCHAIN", "local")]).env_remove("GOROOT"),
    )
}
