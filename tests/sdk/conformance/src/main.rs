//! Runs conformance scenarios against the Ticketing client of any language.
//!
//! A small runner in the client's language makes the calls of a scenario, while this program acts
//! as the server, byte by byte. It checks both the outcomes of the calls and the bytes that the
//! client sent. The README of this crate explains how to write a runner.

mod case_state;
mod certificates;
mod client;
mod compare;
mod connection;
mod expand;
mod frames;
mod load;
mod node;
mod play;
mod report;
mod runner;
mod scenario;
mod stream;

use std::cmp::Reverse;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Result;
use clap::{Parser, Subcommand};

use crate::case_state::CaseState;
use crate::expand::WireVariants;
use crate::play::Verdict;

/// Runs conformance scenarios against the Ticketing client of any language.
#[derive(Parser)]
#[command(name = "ticketing-scripted-server", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Whether `list` and `report` include the cases that differ only in a cut or a malformed frame.
    #[arg(long, global = true, env = "CONFORMANCE_WIRE_VARIANTS", default_value = "run")]
    wire_variants: WireVariants,
}

#[derive(Subcommand)]
enum Command {
    /// Validate the scenario files and print the name of each case, slowest first.
    List {
        /// Print only the first case of each scenario, and omit those that wait for 2 s or more.
        #[arg(long)]
        quick: bool,
        /// Directory that contains the scenario files.
        table: PathBuf,
    },
    /// Run one case, communicating with a runner over standard input and output.
    Play {
        /// Directory that contains the scenario files.
        table: PathBuf,
        /// Name of the case, as printed by `list`.
        case: String,
    },
    /// Print the results of several runners side by side.
    Report {
        /// Directory that contains the scenario files. Exit with status 1 if any case failed or is
        /// missing for a language.
        #[arg(long, value_name = "TABLE")]
        complete: Option<PathBuf>,
        /// Result files with one JSON line per case. The file name is the language.
        results: Vec<PathBuf>,
    },
}

fn main() -> ExitCode {
    match run(Arguments::parse()) {
        Ok(code) => code,
        Err(error) => {
            // If stderr is not writable, there is nowhere left to report the error.
            let _ = writeln!(io::stderr(), "ticketing-scripted-server: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn run(Arguments { command, wire_variants }: Arguments) -> Result<ExitCode> {
    match command {
        Command::List { quick, table } => {
            let mut cases = load::all(&table, wire_variants)?;
            if quick {
                cases.dedup_by(|case, first| case.scenario_name() == first.scenario_name());
                cases.retain(|case| case.estimated_ms() < 2000);
            }
            // Runners start cases in this order, so the slow ones overlap with all the others.
            cases.sort_by_cached_key(|case| Reverse(case.estimated_ms()));
            let mut out = io::stdout().lock();
            for case in cases {
                writeln!(out, "{}", case.name)?;
            }
            Ok(ExitCode::SUCCESS)
        }
        Command::Play { table, case } => {
            let case = load::find(&table, &case)?;
            let case_state = Arc::new(CaseState::new());
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let verdict = runtime.block_on(play::play(&case, &case_state))?;
            runner::write_line(&verdict.line(&case_state))?;
            Ok(if matches!(verdict, Verdict::Failed(_)) { ExitCode::FAILURE } else { ExitCode::SUCCESS })
        }
        Command::Report { complete, results } => {
            let cases = complete
                .as_deref()
                .map(|table| load::all(table, wire_variants))
                .transpose()?
                .unwrap_or_default();
            let cases: Vec<String> = cases.into_iter().map(|case| case.name).collect();
            let report = report::read(&results, &cases)?;
            write!(io::stdout().lock(), "{}", report.table)?;
            let failures = if complete.is_some() { report.failures } else { Vec::new() };
            for failure in &failures {
                writeln!(io::stderr(), "{failure}")?;
            }
            Ok(if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
        }
    }
}
