//! The command line.

use std::process::{self, ExitCode};

use clap::{Parser, ValueEnum as _};

use crate::campaign::{Campaign, Failure, Simulator};
use crate::run::{Outcome, Setup, run};
use crate::world::scripts::Script;

/// These scripts write megabytes of log, and are left to the long test.
const HEAVY_SCRIPTS: [Script; 2] = [Script::SlowLink, Script::SmallVolume];

/// Runs the production server and client under simulated faults.
#[derive(Clone, Copy, Debug, Parser)]
struct Options {
    /// The number of seeds to run, on all cores.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    runs: u64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Replay only this seed, and print the end of its trace. `RUST_LOG` selects the logs in it.
    #[arg(long, conflicts_with_all = ["runs", "first"])]
    seed: Option<u64>,
    /// The number of trace lines to print.
    #[arg(long, default_value_t = 50, requires = "seed")]
    lines: usize,
    /// Print the outcome as JSON.
    #[arg(long, requires = "seed")]
    json: bool,
    /// Run the seeds for each script, except the few that write megabytes of log.
    #[arg(long, conflicts_with_all = ["seed", "script"])]
    light_scripts: bool,
    #[command(flatten)]
    setup: Setup,
}

/// Runs the command. It fails if a run violates a rule.
pub fn main() -> ExitCode {
    let Options { runs, first, seed, lines, json, light_scripts, setup } = Options::parse();
    if let Some(seed) = seed {
        let exit = move |outcome: Outcome| {
            let has_failed = !outcome.violations.is_empty();
            if json {
                println!("{}", serde_json::json!(outcome));
            } else if has_failed {
                println!("{}", Failure { seed, setup, outcome });
            } else {
                println!("{}\ndigest {:016x}: {:?}", outcome.trace.join("\n"), outcome.digest, outcome.count);
            }
            process::exit(has_failed.into());
        };
        // This thread may already have seeded its hash maps from the real system.
        let _ = std::thread::spawn(move || run(seed, setup, lines, exit)).join();
        return ExitCode::FAILURE;
    }
    let program = std::env::current_exe().expect("the path of this program");
    let campaign = |setup| Simulator(&program).campaign(first..first.saturating_add(runs), setup);
    if light_scripts {
        let mut code = ExitCode::SUCCESS;
        for &script in Script::value_variants().iter().filter(|script| !HEAVY_SCRIPTS.contains(script)) {
            let Campaign { failure, count, took, .. } = campaign(Setup { script: Some(script), ..setup });
            let idle = (count.granted == 0).then(|| "no lock was granted".to_owned());
            if let Some(problem) = failure.map(|failure| failure.to_string()).or(idle) {
                println!("{script:?} FAILED:\n{problem}");
                code = ExitCode::FAILURE;
            } else {
                println!("{script:?} passed in {took:.1?}");
            }
        }
        return code;
    }
    let campaign = campaign(setup);
    println!("{campaign}");
    campaign.failure.map_or(ExitCode::SUCCESS, |failure| {
        println!("{failure}");
        ExitCode::FAILURE
    })
}
