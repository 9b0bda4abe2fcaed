//! Development tasks of the workspace. Run `cargo xtask --help`.

#![allow(clippy::print_stdout, reason = "tasks report their progress")]

mod application;
mod cargo;
mod compare;
mod conda;
mod deploy;
mod dist;
mod docs;
mod fencing;
mod fuzz;
mod go;
mod instructions;
mod java;
mod lifecycle;
mod node;
mod paths;
mod python;
mod python_demo;
mod report;
mod seat_sale;
mod site;
mod test;
mod tools;
mod uniffi;
mod version;
mod waiting_room;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// Development tasks of the Ticketing workspace.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Run test suites, by default those of CI (see tests/README.md).
    ///
    /// Continues after a failure, and ends with a table of results.
    Test(test::Options),
    /// Run the release gate on the current commit, in a worktree next to the checkout (see tests/README.md).
    ///
    /// Records each pass in tests/release/passes.txt, and skips a suite that has passed with the same inputs.
    Gate {
        /// Names from `cargo xtask test --list` [default: the suites of the gate].
        #[arg(value_name = "SUITE", hide_possible_values = true, value_parser = test::suite_names())]
        names: Vec<String>,
    },
    /// Install the Debian packages that test suites need (requires root).
    Setup(test::Selection),
    /// Run the application test with selected services, events or seeds (see tests/sdk/application).
    Application(application::Options),
    /// Run selected cells of the lifecycle test (see tests/sdk/lifecycle).
    Lifecycle(lifecycle::Options),
    /// Sell the seats of an event under injected faults, then audit the sale (see examples/seat-sale).
    ///
    /// Exits with 0 if the audit passes or, with --no-fence, if it detects the resulting conflicts.
    SeatSale(seat_sale::Options),
    /// Run a virtual waiting room with a web page, and kill the leader (see `cargo xtask waiting-room --help`).
    #[command(disable_help_flag = true)]
    WaitingRoom {
        /// Arguments for examples/waiting-room.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Run the benchmarks (see `cargo xtask bench --help`).
    #[command(disable_help_flag = true)]
    Bench {
        /// Arguments for the benchmark.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Record the server's instruction counts as the baseline of the suite `instructions`.
    RecordInstructions,
    /// Benchmark against locks on Redis, PostgreSQL, ZooKeeper and etcd (see bench/compare).
    #[command(disable_help_flag = true)]
    Compare {
        /// Arguments for the comparison.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Regenerate the manual's references, ticketing.h and the type definitions for Node and Python.
    Docs,
    /// Build the manual and the API references into target/site, and check their links.
    Site,
    /// Generate the Swift and Ruby sources into bindings/uniffi/generated.
    Bindings,
    /// Set the release version in every manifest, lock file and installation command.
    Version {
        /// The new version.
        #[arg(value_name = "X.Y.Z")]
        version: String,
    },
    /// Build the release packages of the server and every SDK into dist/ (see RELEASING.md).
    ///
    /// Without a stage, runs `build` and `package`.
    Dist(dist::Options),
    /// Run the fuzz targets of the wire protocol (requires cargo-fuzz).
    Fuzz {
        /// Seconds per target.
        #[arg(long, default_value_t = 60)]
        secs: u32,
    },
}

fn main() -> Result<ExitCode> {
    match Cli::parse().task {
        Task::Test(options) => return test::run(&options),
        Task::Gate { names } => return test::gate::run(&names),
        Task::Setup(selection) => test::setup(&selection)?,
        Task::Dist(options) => return dist::run(&options),
        Task::Application(options) => application::prepare_and_run(&options)?,
        Task::Lifecycle(options) => test::prepare("lifecycle").and_then(|()| lifecycle::run(&options))?,
        Task::SeatSale(options) => seat_sale::run(&options)?,
        Task::WaitingRoom { args } => waiting_room::run(&args)?,
        Task::Bench { args } => {
            let bench = ["run", "--release", "--package", "ticketing-bench", "--"];
            cargo::run(cargo::command(bench).args(args))?;
        }
        Task::RecordInstructions => instructions::write()?,
        Task::Compare { args } => compare::run(&args)?,
        Task::Docs => {
            docs::write()?;
            node::write_types()?;
        }
        Task::Site => site::build()?,
        Task::Bindings => uniffi::generate()?,
        Task::Version { version } => version::set(&version)?,
        Task::Fuzz { secs } => fuzz::run(secs)?,
    }
    Ok(ExitCode::SUCCESS)
}
