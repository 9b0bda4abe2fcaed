//! The lifecycle test: every SDK and adapter goes through the same endings and host events.
//!
//! `cargo xtask lifecycle` prepares the SDKs and runs this program. See the README.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout, reason = "a test")]
#![allow(clippy::wildcard_enum_match_arm, reason = "most cases share their steps")]

mod case;
mod cell;
mod report;
mod subject;

use std::collections::BTreeSet;
use std::panic::{self, AssertUnwindSafe};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Instant;

// Only `rust-subject` uses this. `cargo test` does not build it, and would report the dependency as unused.
use anyhow as _;
use clap::{Parser, ValueEnum as _};
use signal_hook::consts::{SIGINT, SIGTERM};

use case::Case;
use cell::{Cell, IS_INTERRUPTED};
use subject::Subject;

/// Cells mostly wait for leases.
const CONCURRENT_CELLS: usize = 12;

/// Runs the tables of endings and host events.
#[derive(Parser)]
struct Options {
    /// Include the slow subjects and cases.
    #[arg(long)]
    all: bool,
    /// Run only these subjects, with their slow cases.
    #[arg(long, value_delimiter = ',')]
    subjects: Vec<String>,
    /// Run only these cases.
    #[arg(long, value_delimiter = ',')]
    cases: Vec<Case>,
    /// The parent of the subjects' directories.
    #[arg(long, default_value = env!("CARGO_MANIFEST_DIR"))]
    directory: PathBuf,
}

fn main() -> ExitCode {
    let options = Options::parse();
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, IS_INTERRUPTED.clone()).unwrap();
    }
    let subjects = subject::load(&options.directory);
    let cells = select(&options, &subjects);
    assert!(!cells.is_empty(), "no cell matches");
    let builds: BTreeSet<_> = cells.iter().filter_map(|(subject, _)| subject.build()).collect();
    builds.into_iter().for_each(|(directory, command)| subject::build(directory, command));
    cell::build_shim();

    // A failure is printed once, with its cell.
    panic::set_hook(Box::new(|_| {}));
    // A busy subject would starve the others.
    let (busy, others): (Vec<_>, Vec<_>) = cells.iter().partition(|(_, case)| *case == Case::Busy);
    let failures = run_all(&others, CONCURRENT_CELLS) + run_all(&busy, 1);
    println!("{} passed, {failures} failed", cells.len() - failures);
    if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Returns the cells by case, so that subjects that are costly to start do not all start together.
fn select<'a>(options: &Options, subjects: &'a [Subject]) -> Vec<(&'a Subject, Case)> {
    for name in &options.subjects {
        assert!(subjects.iter().any(|subject| subject.name == *name), "unknown subject {name}");
    }
    let mut cells = Vec::new();
    for &case in Case::value_variants() {
        for subject in subjects.iter().filter(|subject| subject.runs(case)) {
            let is_selected = if options.subjects.is_empty() {
                options.all || !subject.slow && (case != Case::Busy || options.cases.contains(&case))
            } else {
                options.subjects.contains(&subject.name)
            };
            if !is_selected || !options.cases.is_empty() && !options.cases.contains(&case) {
                continue;
            }
            match subject.not_applicable.get(&case) {
                Some(reason) => println!("n/a     {} {case}: {reason}", subject.name),
                None => cells.push((subject, case)),
            }
        }
    }
    cells
}

/// Returns the number of failures.
fn run_all(cells: &[(&Subject, Case)], threads: usize) -> usize {
    let queue = Mutex::new(cells.iter());
    let next = || queue.lock().unwrap().next();
    let count_failures = || std::iter::from_fn(next).filter(|&&(subject, case)| !run(subject, case)).count();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..threads).map(|_| scope.spawn(count_failures)).collect();
        workers.into_iter().map(|worker| worker.join().unwrap()).sum()
    })
}

fn run(subject: &Subject, case: Case) -> bool {
    if IS_INTERRUPTED.load(Ordering::Relaxed) {
        return false;
    }
    let directory = tempfile::TempDir::with_prefix("ticketing-lifecycle-").unwrap();
    let start = Instant::now();
    let play = || case.run(&mut Cell::start(subject, directory.path(), &case.to_string(), case.lease()));
    let Err(panic) = panic::catch_unwind(AssertUnwindSafe(play)) else {
        println!("ok      {} {case} ({:.0?})", subject.name, start.elapsed());
        return true;
    };
    let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
    let (message, logs) = (message.unwrap_or_default(), directory.keep());
    println!("FAILED  {} {case}: {message}\n        logs: {}", subject.name, logs.display());
    false
}
