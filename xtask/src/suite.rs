//! Test suites with their own runners (pytest, `node --test`, minitest).
//!
//! Preparing a suite compiles and installs what it needs; running it builds no Rust code. `tests/repository/suites.rs`
//! wraps each one in a test, so that nextest can schedule it with the other real-time tests.

use std::env;

use anyhow::Result;
use clap::Subcommand;

use crate::{admin_api, cargo, demo, examples, fencing, node, python, status_page, uniffi};

/// Set while nextest runs, because all suites have been prepared by then.
pub(crate) const PREPARED: &str = "XTASK_SUITES_PREPARED";

/// A suite, and the subcommand that runs it.
#[derive(Clone, Copy, Subcommand)]
pub(crate) enum Suite {
    /// Test the Python SDK.
    Python,
    /// Test the Node.js SDK.
    Node,
    /// Test the Ruby SDK.
    Ruby,
    /// Test the status page in Chromium.
    StatusPage,
    /// Test real servers against docs/openapi.yaml.
    AdminApi,
    /// Test the fencing helpers against PostgreSQL, MariaDB and Redis.
    Fencing,
    /// Test the examples that need databases or other languages.
    Examples,
    /// Run small seat sales, with and without fencing.
    SeatSale,
}

impl Suite {
    pub(crate) const SDKS: [Self; 3] = [Self::Python, Self::Node, Self::Ruby];
    pub(crate) const OTHERS: [Self; 5] =
        [Self::StatusPage, Self::AdminApi, Self::Fencing, Self::Examples, Self::SeatSale];

    /// The name of its test in `tests/repository/suites.rs`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Python => "python",
            Self::Node => "node",
            Self::Ruby => "ruby",
            Self::StatusPage => "status_page",
            Self::AdminApi => "admin_api",
            Self::Fencing => "fencing",
            Self::Examples => "examples",
            Self::SeatSale => "seat_sale",
        }
    }

    /// Fails with the name of a missing tool.
    pub(crate) fn require(self) -> Result<()> {
        match self {
            Self::Python | Self::AdminApi => python::require(),
            Self::Node => node::require(),
            Self::Ruby => uniffi::require_ruby(),
            Self::StatusPage => status_page::require(),
            Self::Fencing => fencing::require(),
            Self::Examples => examples::require(),
            Self::SeatSale => demo::require(),
        }
    }

    /// Builds and installs what the suite needs, after [`cargo::build_all`].
    pub(crate) fn prepare(self) -> Result<()> {
        match self {
            Self::Python => python::prepare(),
            Self::Node => node::prepare(),
            Self::Ruby => uniffi::install_gem(),
            Self::StatusPage => status_page::prepare(),
            Self::AdminApi => admin_api::prepare(),
            Self::Fencing => fencing::prepare(),
            Self::Examples => examples::prepare(),
            Self::SeatSale => demo::prepare_tests(),
        }
    }

    /// Runs the suite, preparing it first unless [`PREPARED`] is set.
    pub(crate) fn prepare_and_run(self) -> Result<()> {
        if env::var_os(PREPARED).is_none() {
            self.require()?;
            cargo::build_all(&[])?;
            self.prepare()?;
        }
        match self {
            Self::Python => python::test(),
            Self::Node => node::test(),
            Self::Ruby => uniffi::test_gem(),
            Self::StatusPage => status_page::test(),
            Self::AdminApi => admin_api::test(),
            Self::Fencing => fencing::test(),
            Self::Examples => examples::test(),
            Self::SeatSale => demo::test(),
        }
    }
}
