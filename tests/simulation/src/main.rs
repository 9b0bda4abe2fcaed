//! Simulates a number of cluster-hours, or replays one seed.

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use ticketing_simulation::{Campaign, Failure, Mutant, campaign, replay};

/// Simulates clusters under faults: the production engine, replica and client over a model of the
/// log and the network.
#[derive(Debug, Parser)]
struct Options {
    /// How many cluster-hours to simulate.
    #[arg(long, default_value_t = 1_000.0)]
    hours: f64,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Replay only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// With --seed, the number of final trace lines to show.
    #[arg(long, default_value_t = 50)]
    lines: usize,
    /// Inject this bug, to check that it is detected.
    #[arg(long)]
    mutant: Option<Mutant>,
    /// The number of concurrent runs [default: one per core].
    #[arg(long)]
    threads: Option<usize>,
}

#[expect(clippy::print_stdout, reason = "the output of the command")]
fn main() -> ExitCode {
    let options = Options::parse();
    let failure = match options.seed {
        Some(seed) => {
            let outcome = replay(seed, options.mutant, options.lines);
            println!("digest {:016x}, {} events: {:?}", outcome.digest, outcome.events, outcome.count);
            outcome.broken.is_some().then_some(Failure { seed, mutant: options.mutant, outcome })
        }
        None => {
            let threads =
                options.threads.or_else(|| std::thread::available_parallelism().ok().map(Into::into));
            let simulated = Duration::from_secs_f64(options.hours.max(0.0) * 3600.0);
            let all: Campaign = campaign(options.first, threads.unwrap_or(1), simulated, options.mutant);
            println!("{all}");
            all.failure
        }
    };
    match failure {
        Some(failure) => {
            println!("{failure}");
            ExitCode::FAILURE
        }
        None => ExitCode::SUCCESS,
    }
}
