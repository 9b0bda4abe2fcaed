//! Tests the fencing helpers against temporary database servers.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, ensure};

use crate::{cargo, conda, go, java, node, paths, python};

/// The manifest of the Rust tests.
pub(crate) const RUST: &str = "tests/sdk/fencing/rust/Cargo.toml";

const NODE: &str = "tests/sdk/fencing/node";

/// The Python SDK's tests that use the databases.
const PYTHON: [&str; 9] = [
    "tests/test_fencing.py",
    "tests/test_fencing_django.py",
    "tests/test_fencing_docs.py",
    "tests/test_fencing_isolation.py",
    "tests/test_fencing_pauses.py",
    "tests/test_fencing_postgres.py",
    "tests/test_fencing_reload.py",
    "tests/test_fencing_shares.py",
    "tests/test_fencing_snapshots.py",
];

/// Debian ships only MariaDB, whose `mysqld` rejects the probe.
const MYSQL: conda::Program = conda::Program {
    name: "mysqld",
    package: "mysql-server",
    probe: &["--no-defaults", "--validate-config", "--user=root"],
};

const GO: &str = "bindings/go/fencing/drivertest";

/// Selects the Maven module of the JDBC tests.
const JAVA: [&str; 4] = ["-Pfencing", "--projects", "fencing", "--also-make"];

pub(crate) fn test() -> Result<()> {
    cargo::run(&mut with_sqlx(&["test", "--quiet", "--no-run"])?)?;
    install_node_drivers()?;
    cargo::run(go::command(GO, &["test", "-c", "-o"])?.arg(go_tests()?))?;
    cargo::run(java::maven()?.args(["--quiet", "test", "-DskipTests"]).args(JAVA))?;

    let mut python = python::pytest()?;
    python.args(PYTHON);
    let mut node = Command::new("node");
    node.args(["--test", "fencing.test.mjs", "libraries.test.mjs"]);
    node.current_dir(paths::root().join(NODE)).stdin(Stdio::null());
    let mut go = Command::new(go_tests()?);
    go.current_dir(paths::root().join(GO)).env("TICKETING_SERVER_BIN", paths::program("ticketing-server")?);
    let mut java = java::maven()?;
    // The filter skips the tests of the modules that the JDBC tests depend on.
    java.args(["test", "-Dtest=*FencingTest", "-Dsurefire.failIfNoSpecifiedTests=false"]).args(JAVA);
    let mut servers = Databases::command()?;
    servers
        .args(["postgresql", "pgbouncer", "mariadb", "mysql", "redis"])
        .env("TICKETING_MYSQLD", MYSQL.install()?);
    cargo::run(Databases::spawn(servers)?.expose(&mut python))?;
    for mut tests in [with_sqlx(&["test", "--quiet"])?, node, go, java] {
        let databases = Databases::start()?;
        cargo::run(databases.expose(&mut tests))?;
    }
    Ok(())
}

fn go_tests() -> Result<PathBuf> {
    Ok(paths::target("go")?.join("fencing.test"))
}

/// Cargo for the Rust tests, which need sqlx and are therefore outside the workspace.
fn with_sqlx(args: &[&str]) -> Result<Command> {
    let mut command = cargo::command(args);
    command.args(["--locked", "--manifest-path", RUST]).env("CARGO_TARGET_DIR", paths::target("fencing")?);
    Ok(command)
}

/// Installs the database drivers for Node.js, and links the SDK.
pub(crate) fn install_node_drivers() -> Result<()> {
    node::install(NODE, &[])
}

/// Database servers that stop when this value is dropped or this process exits.
pub(crate) struct Databases {
    servers: Child,
    /// As JSON.
    ports: String,
}

impl Databases {
    /// Starts PostgreSQL, MariaDB and Redis, and waits until they are ready.
    pub(crate) fn start() -> Result<Self> {
        Self::spawn(Self::command()?)
    }

    fn command() -> Result<Command> {
        let mut command = Command::new(python::interpreter()?);
        command.arg(paths::root().join("tests/support/databases.py"));
        Ok(command)
    }

    fn spawn(mut command: Command) -> Result<Self> {
        let mut servers = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = servers.stdout.take().context("databases.py has no standard output")?;
        let mut databases = Self { servers, ports: String::new() };
        BufReader::new(output).read_line(&mut databases.ports)?;
        ensure!(!databases.ports.is_empty(), "the databases did not start");
        Ok(databases)
    }

    /// Passes the servers' ports to a test runner.
    pub(crate) fn expose<'a>(&self, tests: &'a mut Command) -> &'a mut Command {
        tests.env("TICKETING_DATABASES", &self.ports)
    }
}

impl Drop for Databases {
    fn drop(&mut self) {
        // EOF on its standard input stops the script. Its exit status does not affect the tests.
        drop(self.servers.stdin.take());
        let _ = self.servers.wait();
    }
}
