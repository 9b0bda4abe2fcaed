//! Test suites with their own runners (pytest, `node --test`, minitest).
//!
//! Preparing a suite compiles and installs what it needs; running it builds no Rust code. `tests/repository/suites.rs`
//! wraps each one in a test, so that nextest can schedule it with the other real-time tests.

use std::env;

use anyhow::Result;
use clap::Subcommand;

use crate::{admin_api, cargo, demo, examples, fencing, go, java, node, python, status_page, uniffi};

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
    /// Test the Node.js SDK with NestJS, node-cron, BullMQ and OpenTelemetry.
    NodeFrameworks,
    /// Test the Ruby SDK.
    Ruby,
    /// Test the Go SDK.
    Go,
    /// Lint and package the Go SDK.
    GoStatic,
    /// Test the Go integrations, and check a cluster with Porcupine.
    GoIntegrations,
    /// Test the Java and Kotlin SDKs.
    Java,
    /// Check the formatting of the Java sources.
    JavaStatic,
    /// Test the Spring Boot starter.
    Spring,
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
    pub(crate) const SDKS: [Self; 5] = [Self::Python, Self::Node, Self::Ruby, Self::Go, Self::Java];
    /// These run compilers, so they are scheduled apart from the real-time suites.
    pub(crate) const STATIC: [Self; 4] =
        [Self::PythonStatic, Self::NodeStatic, Self::GoStatic, Self::JavaStatic];
    pub(crate) const OTHERS: [Self; 8] = [
        Self::StatusPage,
        Self::AdminApi,
        Self::Fencing,
        Self::Examples,
        Self::SeatSale,
        Self::GoIntegrations,
        Self::NodeFrameworks,
        Self::Spring,
    ];

    /// The name of its test in `tests/repository/suites.rs`.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Python => "python",
            Self::PythonStatic => "python_static",
            Self::Node => "node",
            Self::NodeStatic => "node_static",
            Self::NodeFrameworks => "node_frameworks",
            Self::Ruby => "ruby",
            Self::Go => "go",
            Self::GoStatic => "go_static",
            Self::GoIntegrations => "go_integrations",
            Self::Java => "java",
            Self::JavaStatic => "java_static",
            Self::Spring => "spring",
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
            Self::NodeFrameworks => node::require_frameworks(),
            Self::Ruby => uniffi::require_ruby(),
            Self::Go | Self::GoStatic | Self::GoIntegrations => go::require(),
            Self::Java | Self::JavaStatic | Self::Spring => java::require(),
            Self::StatusPage => status_page::require(),
            Self::Fencing => fencing::require().and(go::require()).and(java::require()),
            Self::Examples => examples::require(),
            Self::SeatSale => demo::require().and(go::require()).and(java::require()),
        }
    }

    /// Builds and installs what the suite needs, after [`cargo::build_all`].
    pub(crate) fn prepare(self) -> Result<()> {
        match self {
            Self::Python | Self::PythonStatic => python::prepare(),
            Self::Node | Self::NodeStatic => node::prepare(),
            Self::NodeFrameworks => node::prepare_frameworks(),
            Self::Ruby => uniffi::install_gem(),
            Self::Go | Self::GoStatic | Self::GoIntegrations => go::prepare(),
            Self::Java | Self::JavaStatic => java::prepare(),
            Self::Spring => java::prepare_spring(),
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
            Self::NodeFrameworks => node::test_frameworks(),
            Self::Ruby => uniffi::test_gem(),
            Self::Go => go::test(),
            Self::GoStatic => go::check(),
            Self::GoIntegrations => go::test_integrations(),
            Self::Java => java::test(),
            Self::JavaStatic => java::check(),
            Self::Spring => java::test_spring(),
            Self::StatusPage => status_page::test(),
            Self::AdminApi => admin_api::test(),
            Self::Fencing => fencing::test(),
            Self::Examples => examples::test(),
            Self::SeatSale => demo::test(),
        }
    }
}
