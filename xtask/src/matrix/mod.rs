//! Runs each SDK on its oldest and its newest runtime, and its adapters with the matching framework releases.
//!
//! The oldest versions come from the packages' manifests. The newest are resolved on every run, so a release that
//! breaks an adapter fails here without a change in the repository. Cells use the libraries of `build-sdks`.

mod cell;
mod go;
mod java;
mod node;
mod python;
mod ruby;

use std::process::ExitCode;

use anyhow::Result;

use crate::report::Report;
use crate::{conda, tools};
use cell::{Age, Cell, Runtime};

/// A step's name, the runtime and which of its releases, and the tests.
struct Row(&'static str, &'static Runtime, Age, fn(&Cell) -> Result<()>);

const CELLS: [Row; 10] = [
    Row("python-oldest", &python::RUNTIME, Age::Oldest, python::test),
    Row("python-newest", &python::RUNTIME, Age::Newest, python::test),
    Row("node-oldest", &node::RUNTIME, Age::Oldest, node::test_oldest),
    Row("node-newest", &node::RUNTIME, Age::Newest, node::test_newest),
    Row("java-oldest", &java::RUNTIME, Age::Oldest, java::test_oldest),
    Row("java-newest", &java::RUNTIME, Age::Newest, java::test_newest),
    Row("go-oldest", &go::RUNTIME, Age::Oldest, go::test),
    Row("go-newest", &go::RUNTIME, Age::Newest, go::test),
    Row("ruby-oldest", &ruby::RUNTIME, Age::Oldest, ruby::test),
    Row("ruby-newest", &ruby::RUNTIME, Age::Newest, ruby::test),
];

/// Runs the named cells, or all of them.
pub(crate) fn run(names: Vec<String>) -> ExitCode {
    let mut report = Report::only(names);
    cells(&mut report, false);
    report.finish(false)
}

/// The steps of `test --all`, which do not repeat what its earlier steps have tested.
pub(crate) fn steps(report: &mut Report) {
    cells(report, report.is_selected("sdks") && report.is_selected("integrations"));
}

fn cells(report: &mut Report, follows_default_run: bool) {
    for Row(name, runtime, age, test) in CELLS {
        if report.is_selected(name) {
            let prerequisites = conda::require().and((runtime.require)());
            report.step_if(name, prerequisites, || {
                test(&Cell::create(name, runtime, age, follows_default_run)?)
            });
        }
    }
}

fn require_databases() -> Result<()> {
    tools::require(&tools::DATABASES)
}
