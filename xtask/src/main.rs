//! Development tasks of the workspace. Run `cargo xtask --help`.

#![allow(clippy::print_stdout, reason = "tasks report their progress")]

mod admin_api;
mod application;
mod background;
mod cargo;
mod compare;
mod compatibility;
mod conda;
mod conformance;
mod demo;
mod deploy;
mod dist;
mod docs;
mod examples;
mod fencing;
mod fuzz;
mod go;
mod instructions;
mod java;
mod languages;
mod lifecycle;
mod lint;
mod manual;
mod matrix;
mod nextest;
mod node;
mod paths;
mod python;
mod report;
mod simulation;
mod site;
mod status_page;
mod suite;
mod test;
mod tools;
mod uniffi;
mod version;
mod waiting_room;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

use suite::Suite;
use test::Tier;

/// Development tasks of the Ticketing workspace.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Check formatting, spelling and lints.
    Check,
    /// Run what CI runs: `cargo test`, the linters, the SDK suites, the application test and the chaos smoke set.
    ///
    /// Continues after a failed step and ends with a table of results. As root on Debian, installs missing
    /// system packages.
    Test {
        /// Also run all chaos tests, the long simulation, databases, examples, packaging and compatibility checks.
        #[arg(long)]
        all: bool,
        /// Count a skipped step as failed.
        #[arg(long)]
        strict: bool,
        /// Run only these steps, as named in the table of results.
        #[arg(long, value_name = "STEP", value_delimiter = ',')]
        only: Vec<String>,
    },
    #[command(flatten)]
    Suite(Suite),
    /// Run a service in every language against one cluster, with injected faults (see tests/sdk/application).
    Application(application::Options),
    /// Run every SDK through the tables of endings and host events (see tests/sdk/lifecycle).
    Lifecycle(lifecycle::Options),
    /// Test the SDKs on their oldest and newest runtimes and frameworks, after `test --only build-sdks`.
    Matrix {
        /// The cells to run, such as python-oldest or ruby-newest [default: all].
        cells: Vec<String>,
    },
    /// Upgrade clusters and data directories of each earlier release, which is built from the git history.
    Upgrade,
    /// Sell the seats of an event under injected faults, then audit the sale (see examples/seat-sale).
    ///
    /// Exits with 0 if the audit passes or, with --no-fence, if it detects the resulting conflicts.
    Demo(demo::Options),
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
    /// Benchmark release builds of all SDKs against the Rust client.
    #[command(disable_help_flag = true)]
    BenchLanguages {
        /// Arguments for the benchmark.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Count the server's instructions per lock cycle (Linux, x86-64, valgrind).
    ///
    /// Exits with 1 if a count differs from the baseline by more than 3%.
    Instructions {
        /// Record the counts as the new baseline.
        #[arg(long)]
        write: bool,
    },
    /// Benchmark against locks on Redis, PostgreSQL, ZooKeeper and etcd (see bench/compare).
    #[command(disable_help_flag = true)]
    Compare {
        /// Arguments for the comparison.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Regenerate docs/settings.md, ticketing.h and the type definitions for Node and Python.
    Docs,
    /// Build the manual and the API references into target/site, and check their links.
    Site,
    /// Generate the Kotlin, Swift and Ruby sources into bindings/uniffi/generated.
    Bindings,
    /// Run the manual's installation and deployment instructions (as root on Debian; see CONTRIBUTING.md).
    Manual {
        /// The scripts to run [default: all].
        parts: Vec<manual::Part>,
    },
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
        Task::Check => return Ok(test::run(Tier::Check, false, Vec::new())),
        Task::Test { all, strict, only } => {
            return Ok(test::run(if all { Tier::All } else { Tier::Ci }, strict, only));
        }
        Task::Matrix { cells } => return Ok(matrix::run(cells)),
        Task::Manual { parts } => return Ok(manual::run(&parts)),
        Task::Dist(options) => return dist::run(&options),
        Task::Suite(suite) => suite.prepare_and_run()?,
        Task::Application(options) => application::prepare_and_run(&options)?,
        Task::Lifecycle(options) => lifecycle::prepare_and_run(&options)?,
        Task::Upgrade => compatibility::upgrade()?,
        Task::Demo(options) => demo::run(&options)?,
        Task::WaitingRoom { args } => waiting_room::run(&args)?,
        Task::Bench { args } => {
            let bench = ["run", "--release", "--package", "ticketing-bench", "--"];
            cargo::run(cargo::command(bench).args(args))?;
        }
        Task::BenchLanguages { args } => languages::bench(&args)?,
        Task::Instructions { write: true } => instructions::write()?,
        Task::Instructions { write: false } => instructions::compare()?,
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
