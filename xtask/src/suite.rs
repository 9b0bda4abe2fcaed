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
    /// Type-check and package the Python SDK.
    PythonStatic,
    /// Test the Node.js SDK.
    Node,
    /// Type-check and package the Node.js SDK.
    NodeStatic,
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
    /// These run compilers, so they are scheduled apart from the real-time suites.
    pub(crate) const STATIC: [Self; 2] = [Self::PythonStatic, Self::NodeStatic];
    pub(crate) const OTHERS: [Self; 5] =
        [Self::StatusPage, Self::AdminApi, Self::Fencing, Self::Examples, Self::SeatSale];

    /// The name of its test in `tests/repository/suites.rs`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Python => "python",
            Self::PythonStatic => "python_static",
            Self::Node => "node",
            Self::NodeStatic => "node_static",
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
            Self::Python | Self::PythonStatic | Self::AdminApi => python::require(),
            Self::Node | Self::NodeStatic => node::require(),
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
            Self::Python | Self::PythonStatic => python::prepare(),
            Self::Node | Self::NodeStatic => node::prepare(),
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
            Self::PythonStatic => python::check(),
            Self::Node => node::test(),
            Self::NodeStatic => node::check(),
            Self::Ruby => uniffi::test_gem(),
            Self::StatusPage => status_page::test(),
            Self::AdminApi => admin_api::test(),
            Self::Fencing => fencing::test(),
            Self::Examples => examples::test(),
            Self::SeatSale => demo::test(),
        }
    }
}
