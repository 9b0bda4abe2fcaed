//! Every chore of the workspace, with nothing to install but Rust.

#![allow(clippy::print_stdout, reason = "a chore tells what it does")]

mod admin_api;
mod background;
mod c;
mod cargo;
mod compare;
mod compute;
mod conformance;
mod demo;
mod deploy;
mod docs;
mod examples;
mod fencing;
mod fuzz;
mod instructions;
mod languages;
mod manual;
mod node;
mod python;
mod queue;
mod report;
mod status_page;
mod test;
mod tools;
mod uniffi;
mod upgrade;

use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};

use compute::Computation;
use test::Extent;

/// The chores of the Ticketing workspace.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    chore: Chore,
}

#[derive(Subcommand)]
enum Chore {
    /// What takes minutes, while one works: format, lints, unit tests.
    Check,
    /// What a change must pass before it is sent.
    ///
    /// Format, lints, all tests in Rust but those that break clusters, documentation, generated
    /// files. Ends with a table of what passed, failed or was skipped (and why), and a
    /// last line "N passed, M failed" that counts the steps.
    Test {
        /// Everything else, too: clusters under faults, a long simulation, all languages, databases.
        /// As root on Debian, installs what is missing for that.
        #[arg(long)]
        all: bool,
        /// Count a skipped step as failed.
        #[arg(long)]
        strict: bool,
    },
    /// One of the steps that the tests do in the background.
    #[command(hide = true)]
    Compute { step: String },
    /// Sell the seats of an event while everything goes wrong, and recount: see examples/seat-sale.
    ///
    /// Ends with 0 if the audit holds; with --no-fence, if it caught what went wrong. With 1 otherwise.
    Demo {
        /// Kill the leader of a thousand who wait instead, and look who is served when: see examples/queue
        #[arg(long, exclusive = true)]
        queue: bool,
        #[command(flatten)]
        sale: demo::Options,
    },
    /// Measure: `cargo xtask bench --help` tells what.
    #[command(disable_help_flag = true)]
    Bench {
        /// Passed on to the benchmark.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Measure the clients of all languages beside each other; builds them in release.
    #[command(disable_help_flag = true)]
    BenchLanguages {
        /// Passed on to the benchmark.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Count what a server spends on a lock, in instructions (Linux, x86-64, valgrind).
    ///
    /// Ends with 1 if it differs by more than 3 % from what was noted.
    Instructions {
        /// Note it.
        #[arg(long)]
        write: bool,
    },
    /// Measure the locks of Redis, PostgreSQL and ZooKeeper beside ours: see bench/compare.
    #[command(disable_help_flag = true)]
    Compare {
        /// Passed on to the comparison.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        args: Vec<String>,
    },
    /// Make the generated pages of docs/, ticketing.h and the types of the packages for Node and Python anew.
    Docs,
    /// Make the sources for Kotlin, Swift and Ruby anew.
    Bindings,
    /// Build and test the Python package alone (after `cargo build --workspace --bins`).
    Python,
    /// Test fences in real databases (PostgreSQL, MariaDB and Redis must be installed).
    Fencing,
    /// Use the status page in a browser, with what an earlier `cargo xtask test` has built.
    StatusPage,
    /// Upgrade clusters of the first release under load; builds that release first.
    Upgrade,
    /// Run the examples in all languages, with what an earlier `cargo xtask test` has built.
    Examples,
    /// Install and use everything as the manual says (as root on Debian): see CONTRIBUTING.md.
    Manual {
        /// All of them, unless some are named.
        parts: Vec<manual::Part>,
    },
    /// Run the fuzz targets of the wire protocol (needs cargo-fuzz).
    Fuzz {
        /// Seconds for each target.
        #[arg(long, default_value_t = 60)]
        secs: u32,
    },
}

fn main() -> Result<ExitCode> {
    match Cli::parse().chore {
        Chore::Check => return Ok(test::run(Extent::Check, false)),
        Chore::Test { all, strict } => {
            return Ok(test::run(if all { Extent::All } else { Extent::Test }, strict));
        }
        Chore::Manual { parts } => return Ok(manual::run(&parts)),
        Chore::Compute { step } => Computation::run(&step)?,
        Chore::Demo { queue: true, .. } => queue::run()?,
        Chore::Demo { sale, .. } => demo::run(&sale)?,
        Chore::Bench { args } => {
            let bench = ["run", "--release", "--package", "ticketing-bench", "--"];
            cargo::run(cargo::command(bench).args(args))?;
        }
        Chore::BenchLanguages { args } => languages::bench(&args)?,
        Chore::Instructions { write: true } => instructions::write()?,
        Chore::Instructions { write: false } => instructions::compare()?,
        Chore::Compare { args } => compare::run(&args)?,
        Chore::Python => python::test()?,
        Chore::Fencing => fencing::test()?,
        Chore::StatusPage => status_page::test()?,
        Chore::Upgrade => upgrade::test()?,
        Chore::Examples => examples::test()?,
        Chore::Docs => {
            docs::write()?;
            node::write_types()?;
        }
        Chore::Bindings => uniffi::write()?,
        Chore::Fuzz { secs } => fuzz::run(secs)?,
    }
    Ok(ExitCode::SUCCESS)
}
