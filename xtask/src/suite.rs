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
    /// Test the Ruby guide's database recipe against PostgreSQL.
    ActiveRecord,
    /// Test the Go SDK.
    Go,
    /// Lint the Go SDK, and install it from a clone.
    GoStatic,
    /// Test the Go integrations and packages, and check a cluster with Porcupine.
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

/// A suite's name, and the functions that check its tools, prepare it and run it.
struct Row(&'static str, Step, Step, Step);

type Step = fn() -> Result<()>;

impl Suite {
    pub(crate) const SDKS: [Self; 5] = [Self::Python, Self::Node, Self::Ruby, Self::Go, Self::Java];
    /// These run compilers, so they are scheduled apart from the real-time suites.
    pub(crate) const STATIC: [Self; 4] =
        [Self::PythonStatic, Self::NodeStatic, Self::GoStatic, Self::JavaStatic];
    pub(crate) const OTHERS: [Self; 9] = [
        Self::ActiveRecord,
        Self::StatusPage,
        Self::AdminApi,
        Self::Fencing,
        Self::Examples,
        Self::SeatSale,
        Self::GoIntegrations,
        Self::NodeFrameworks,
        Self::Spring,
    ];

    #[rustfmt::skip]
    const fn row(self) -> Row {
        match self {
            Self::Python => Row("python", python::require, python::prepare, python::test),
            Self::PythonStatic => Row("python_static", python::require, python::prepare, python::check),
            Self::Node => Row("node", node::require, node::prepare, node::test),
            Self::NodeStatic => Row("node_static", node::require, node::prepare, node::check),
            Self::NodeFrameworks =>
                Row("node_frameworks", node::require_frameworks, node::prepare_frameworks, node::test_frameworks),
            Self::Ruby => Row("ruby", uniffi::require_ruby, uniffi::install_gem, uniffi::test_gem),
            Self::ActiveRecord =>
                Row("active_record", uniffi::require_active_record, uniffi::install_gem, uniffi::test_active_record),
            Self::Go => Row("go", go::require, go::prepare, go::test),
            Self::GoStatic => Row("go_static", go::require, go::prepare, go::check),
            Self::GoIntegrations => Row("go_integrations", go::require, go::prepare, go::test_integrations),
            Self::Java => Row("java", java::require, java::prepare, java::test),
            Self::JavaStatic => Row("java_static", java::require, java::prepare, java::check),
            Self::Spring => Row("spring", java::require, java::prepare_spring, java::test_spring),
            Self::StatusPage => Row("status_page", status_page::require, status_page::prepare, status_page::test),
            Self::AdminApi => Row("admin_api", python::require, admin_api::prepare, admin_api::test),
            Self::Fencing =>
                Row("fencing", || fencing::require().and(require_go_and_java()), fencing::prepare, fencing::test),
            Self::Examples => Row("examples", examples::require, examples::prepare, examples::test),
            Self::SeatSale =>
                Row("seat_sale", || demo::require().and(require_go_and_java()), demo::prepare_tests, demo::test),
        }
    }

    /// The name of its test in `tests/repository/suites.rs`.
    pub(crate) const fn name(self) -> &'static str {
        let Row(name, ..) = self.row();
        name
    }

    /// Fails with the name of a missing tool.
    pub(crate) fn require(self) -> Result<()> {
        let Row(_, require, ..) = self.row();
        require()
    }

    /// Builds and installs what the suite needs, after [`cargo::build_all`].
    pub(crate) fn prepare(self) -> Result<()> {
        let Row(_, _, prepare, _) = self.row();
        prepare()
    }

    /// Runs the suite, preparing it first unless [`PREPARED`] is set.
    pub(crate) fn prepare_and_run(self) -> Result<()> {
        let Row(_, require, prepare, run) = self.row();
        if env::var_os(PREPARED).is_none() {
            require()?;
            cargo::build_all(&[])?;
            prepare()?;
        }
        run()
    }
}

fn require_go_and_java() -> Result<()> {
    go::require().and(java::require())
}
