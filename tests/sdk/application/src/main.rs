//! The application test: services in every language share three locks while faults are injected.
//!
//! `cargo xtask application` builds the services and runs this program. See the README.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stdout, reason = "a test")]

mod check;
mod database;
mod deployment;
mod events;
mod hold;
mod membership;
mod postgres;
mod record;
mod schedule;
mod servers;
mod service;
mod soak;
mod store;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Parser;
// Only `rust-service` uses these. `cargo test` does not build it, and would report them as unused.
use {anyhow as _, tracing_subscriber as _};

use deployment::Deployment;
use record::KEYS;
use schedule::Event;
use servers::Topology;

/// Runs services against a three-node cluster and PostgreSQL, with injected faults.
#[derive(Parser)]
struct Options {
    /// Determines the order of the events and their targets.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of events [default: the short form].
    #[arg(long)]
    events: Option<usize>,
    /// Inject only these kinds of event.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Event>,
    /// Instead of injecting events, grow a standalone server into a cluster, shrink it, and move every node.
    #[arg(long, conflicts_with_all = ["events", "only"])]
    membership: bool,
    /// Run the holders, which call `hold` with no options, instead of the services.
    #[arg(long, conflicts_with_all = ["seed", "events", "only", "membership"])]
    hold: bool,
    /// Run the long form of `--hold`.
    #[arg(long, requires = "hold")]
    long: bool,
    /// Run the soak test for this many minutes.
    #[arg(long, value_name = "MINUTES", conflicts_with_all = ["events", "only", "membership", "hold"])]
    soak: Option<u32>,
    /// The file to which the soak test writes its samples.
    #[arg(long, value_name = "FILE", default_value = "soak.csv", requires = "soak")]
    samples: PathBuf,
    /// A holder that runs alongside the services in the soak test.
    #[arg(long = "holder", value_name = "NAME=COMMAND", value_parser = parse_service, requires = "soak")]
    holders: Vec<(String, String)>,
    /// The services. Each command is a simple shell command.
    #[arg(required = true, value_name = "NAME=COMMAND", value_parser = parse_service)]
    services: Vec<(String, String)>,
}

fn parse_service(text: &str) -> Result<(String, String), &'static str> {
    let (name, command) = text.split_once('=').ok_or("expected NAME=COMMAND")?;
    Ok((name.to_owned(), command.to_owned()))
}

fn main() -> ExitCode {
    let options = Options::parse();
    let directory = tempfile::TempDir::with_prefix("ticketing-application-").expect("a temporary directory");
    let topology = match options {
        Options { membership: true, .. } => Topology::Standalone,
        Options { soak: Some(_), .. } => Topology::Soak,
        _ => Topology::Cluster,
    };
    let mut deployment = Deployment::start(&options.services, &options.holders, directory.path(), topology);
    if catch_unwind(AssertUnwindSafe(|| run(&options, &mut deployment))).is_ok() {
        return ExitCode::SUCCESS;
    }
    println!("logs: {}\nreplay: {}", directory.keep().display(), replay_command(&options));
    ExitCode::FAILURE
}

fn run(options: &Options, deployment: &mut Deployment) {
    let start = Instant::now();
    if options.hold {
        hold::run(deployment, options.long);
    } else if let Some(minutes) = options.soak {
        soak::run(deployment, options.seed, Duration::from_mins(minutes.into()), &options.samples);
    } else if options.membership {
        membership::run(deployment);
        deployment.finish();
    } else {
        inject_events(options, deployment);
        deployment.finish();
    }
    println!("{}passed in {:.0?}", deployment.store.state().record, start.elapsed());
}

fn inject_events(options: &Options, deployment: &mut Deployment) {
    let start = Instant::now();
    let schedule = schedule::generate(options.seed, options.services.len(), options.events, &options.only);
    deployment.settle(&KEYS);
    for (number, &(event, target)) in (1..).zip(&schedule) {
        let (seconds, name) = (start.elapsed().as_secs_f64(), &options.services[target].0);
        println!("{seconds:6.1} s  {number:3}/{}  {event} {name}", schedule.len());
        events::inject(deployment, event, target);
    }
    deployment.wait_progress(&KEYS);
}

fn replay_command(options: &Options) -> String {
    let names: Vec<_> = options.services.iter().map(|(name, _)| name.as_str()).collect();
    let form = if options.hold { "--hold".to_owned() } else { format!("--seed {}", options.seed) };
    let mut command = format!("cargo xtask application {form} --services {}", names.join(","));
    command.extend(options.soak.map(|minutes| format!(" --soak {minutes}")));
    command.extend(options.long.then_some(" --long"));
    command.extend(options.events.map(|events| format!(" --events {events}")));
    command.extend(options.only.iter().map(|event| format!(" --only {event}")));
    command.extend(options.membership.then_some(" --membership"));
    command
}
