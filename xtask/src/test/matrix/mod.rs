//! Runs each SDK on its oldest and its newest runtime, and its adapters with the matching framework releases.
//!
//! The oldest versions come from the packages' manifests. The newest are resolved on every run, so a release that
//! breaks an adapter fails here without a change in the repository.

mod cell;
pub(super) mod go;
pub(super) mod java;
pub(super) mod node;
pub(super) mod python;
pub(super) mod ruby;

use anyhow::Result;

use crate::report::Report;
use cell::{Age, Cell, Runtime};

pub(super) fn test(runtime: &Runtime) -> Result<()> {
    Report::run(|report| {
        for ((name, age), test) in
            [("oldest", Age::Oldest), ("newest", Age::Newest)].into_iter().zip(runtime.tests)
        {
            report.step(name, || test(&Cell::create(name, runtime, age)?));
        }
    })
}
