//! Builds and runs `examples/seat-sale`.

use std::env::consts::EXE_SUFFIX;
use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::python::Venv;
use crate::{cargo, fencing, go, java, node, paths, python, tools};

const SHOPS: &str = "examples/seat-sale/shops";

/// The Go shop's executable in [`DIRECTORY`].
const GO_SHOP: &str = "go-shop";

/// The demos' directory in the target directory.
pub(crate) const DIRECTORY: &str = "demo";

/// The server and the SDKs for Python and Node.js.
const PACKAGES: [&str; 3] = ["ticketing-server", "ticketing-python", "ticketing-node"];

/// Parameters of the sale.
#[derive(Args)]
pub(crate) struct Options {
    /// Disable fencing. Stale writes then overwrite sold seats, which the audit must detect
    #[arg(long)]
    no_fence: bool,
    /// Database that stores the seats [default: postgres if it is installed, else sqlite]
    #[arg(long, value_enum, value_name = "DATABASE")]
    database: Option<Database>,
    /// Number of seats
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(100..=5_000))]
    seats: u32,
    /// Number of buyers, at least twice the number of seats
    #[arg(long, default_value_t = 5_000)]
    buyers: u32,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Database {
    Postgres,
    Sqlite,
}

impl Options {
    fn database(&self) -> Database {
        self.database.unwrap_or_else(|| if has_postgres() { Database::Postgres } else { Database::Sqlite })
    }
}

/// Fails unless Python and Node.js are installed.
fn require() -> Result<()> {
    python::require()?;
    node::require()
}

/// Builds what the sale needs, then replaces this process with it.
pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(
        options.buyers / 2 >= options.seats,
        "--buyers must be at least twice --seats, to sell every seat"
    );
    require()?;
    let _lock = lock()?;
    println!("The first run in a clone builds the components, which takes minutes. Later runs take seconds.");

    println!("1 of 5: the lock server and the SDKs");
    let optional = [(go::require(), "ticketing-c"), (java::require(), "ticketing-jni")];
    let optional = optional.into_iter().filter_map(|(toolchain, package)| toolchain.ok().and(Some(package)));
    cargo::build(&PACKAGES.into_iter().chain(optional).collect::<Vec<_>>())?;

    println!("2 of 5: the Rust shop");
    build_rust_shop()?;

    println!("3 of 5: dependencies of the Node.js shop");
    install_node_shop(options.database())?;

    println!("4 of 5: dependencies of the Python shops");
    install_python_shops()?;

    println!("5 of 5: the Go and Java shops");
    build_go_shop()?;
    build_java_shop()?;

    // With `exec`, the sale handles Ctrl-C itself and determines the exit status.
    Err(sale(options)?.exec().into())
}

/// Serializes demos in one clone, because each reinstalls files that the others use.
pub(crate) fn lock() -> Result<File> {
    let directory = paths::target(DIRECTORY)?;
    fs::create_dir_all(&directory)?;
    let lock = File::create(directory.join("demo.lock"))?;
    if lock.try_lock().is_err() {
        println!("Waiting for another demo in this clone to finish.");
        lock.lock()?;
    }
    // Keep the lock across `exec`.
    rustix::io::fcntl_setfd(&lock, rustix::io::FdFlags::empty())?;
    Ok(lock)
}

/// Runs small sales: with fencing the audit must pass, and without it the audit must detect conflicts.
pub(crate) fn test() -> Result<()> {
    build_rust_shop()?;
    build_go_shop()?;
    build_java_shop()?;
    reuse_sqlite_driver()?;
    install_node_shop(Database::Sqlite)?;
    install_python_shops()?;
    let sell = |database, no_fence| {
        cargo::run(&mut sale(&Options { no_fence, database: Some(database), seats: 200, buyers: 1_000 })?)
    };
    sell(Database::Sqlite, false)?;
    // This tests the audit, which is the same for both databases.
    sell(Database::Sqlite, true)?;
    sell(Database::Postgres, false)
}

fn build_rust_shop() -> Result<()> {
    cargo::run(&mut fencing::with_sqlx(&["build"], &format!("{SHOPS}/rust/Cargo.toml"))?)
}

fn build_go_shop() -> Result<()> {
    if let Err(error) = go::require() {
        println!("Skipping the Go shop: {error}");
        return Ok(());
    }
    go::install_library(&paths::debug()?)?;
    let program = paths::target(DIRECTORY)?.join(GO_SHOP);
    cargo::run(go::command(&format!("{SHOPS}/go"), &["build", "-o"])?.arg(program))
}

fn build_java_shop() -> Result<()> {
    if let Err(error) = java::require() {
        println!("Skipping the Java shop: {error}");
        return Ok(());
    }
    let module = ["-Pseat-sale", "--projects", ":seat-sale-shop", "--also-make"];
    cargo::run(java::maven()?.args(["--quiet", "package", "-DskipTests"]).args(module))
}

/// Copies the SQLite driver from the fencing tests, if they have compiled it. Compiling it takes minutes.
fn reuse_sqlite_driver() -> Result<()> {
    let modules = paths::root().join(SHOPS).join("node/node_modules");
    let driver = paths::root().join("tests/sdk/fencing/node/node_modules/better-sqlite3");
    if !driver.exists() || modules.join("better-sqlite3").exists() {
        return Ok(());
    }
    fs::create_dir_all(&modules)?;
    cargo::run(Command::new("cp").arg("-r").args([&driver, &modules]))
}

fn has_postgres() -> bool {
    tools::is_installed(tools::DATABASES[0])
}

fn install_node_shop(database: Database) -> Result<()> {
    node::install_debug_addon()?;
    // The optional dependency is the SQLite driver.
    let omit: &[&str] = if database == Database::Sqlite { &[] } else { &["--omit=optional"] };
    node::install(&format!("{SHOPS}/node"), omit)
}

fn install_python_shops() -> Result<()> {
    install_python_sdk()?;
    Venv::new(DIRECTORY)?.install("examples/seat-sale/requirements.txt")
}

/// Copies the debug build of the Python SDK into [`python_path`], which is faster than building a wheel.
pub(crate) fn install_python_sdk() -> Result<()> {
    let package = python_path()?.join("ticketing");
    paths::remove(&package)?;
    fs::create_dir_all(python_path()?)?;
    let source = paths::root().join("bindings/python/python/ticketing");
    cargo::run(Command::new("cp").arg("-r").args([&source, &package]))?;
    fs::copy(paths::library("_ticketing")?, package.join("_ticketing.abi3.so"))?;
    Ok(())
}

/// The `PYTHONPATH` entry that contains the SDK.
pub(crate) fn python_path() -> Result<PathBuf> {
    Ok(paths::target(DIRECTORY)?.join("packages"))
}

fn sale(options: &Options) -> Result<Command> {
    let database = match options.database() {
        Database::Sqlite => "sqlite",
        Database::Postgres => "postgres",
    };
    let mut sale = Venv::new(DIRECTORY)?.command("python");
    sale.args(["examples/seat-sale/sale.py", "--database", database]);
    sale.args(["--seats", &options.seats.to_string(), "--buyers", &options.buyers.to_string()]);
    sale.args(options.no_fence.then_some("--no-fence"));
    sale.env("PYTHONPATH", python_path()?).env("DEMO_SERVER", paths::program("ticketing-server")?);
    let shop = fencing::sqlx_target()?.join("debug").join(format!("seat-sale-shop{EXE_SUFFIX}"));
    sale.env("SEAT_SALE_RUST_SHOP", shop);
    if go::require().is_ok() {
        sale.env("SEAT_SALE_GO_SHOP", paths::target(DIRECTORY)?.join(GO_SHOP));
    }
    if java::require().is_ok() {
        sale.env("SEAT_SALE_JAVA_SHOP", paths::root().join(SHOPS).join("java/target/shop.jar"));
    }
    Ok(sale)
}
