//! Builds and runs `examples/seat-sale`.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Result, ensure};
use clap::{Args, ValueEnum};

use crate::python::Venv;
use crate::{cargo, paths, python_demo, tools};

const REQUIREMENTS: &str = "examples/seat-sale/requirements.txt";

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

/// Builds what the sale needs, then replaces this process with it.
pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(
        options.buyers / 2 >= options.seats,
        "--buyers must be at least twice --seats, to sell every seat"
    );
    let _lock = python_demo::build()?;
    let venv = python_demo::install(REQUIREMENTS)?;
    // With `exec`, the sale handles Ctrl-C itself and determines the exit status.
    Err(sale(&venv, options)?.exec().into())
}

/// Runs small sales: with fencing the audit must pass, and without it the audit must detect conflicts.
pub(crate) fn test() -> Result<()> {
    let venv = python_demo::install(REQUIREMENTS)?;
    let sell = |database, no_fence| {
        let options = Options { no_fence, database: Some(database), seats: 200, buyers: 1_000 };
        cargo::run(&mut sale(&venv, &options)?)
    };
    sell(Database::Sqlite, false)?;
    // This tests the audit, which is the same for both databases.
    sell(Database::Sqlite, true)?;
    sell(Database::Postgres, false)
}

fn has_postgres() -> bool {
    tools::is_installed(tools::DATABASES[0])
}

fn sale(venv: &Venv, options: &Options) -> Result<Command> {
    let database = match options.database() {
        Database::Sqlite => "sqlite",
        Database::Postgres => "postgres",
    };
    let mut sale = venv.command("python");
    sale.args(["examples/seat-sale/sale.py", "--database", database]);
    sale.args(["--seats", &options.seats.to_string(), "--buyers", &options.buyers.to_string()]);
    sale.args(options.no_fence.then_some("--no-fence"));
    sale.env("PYTHONPATH", python_demo::python_path()?);
    sale.env("DEMO_SERVER", paths::program("ticketing-server")?);
    Ok(sale)
}
