//! Benchmarks of Ticketing, with a bare echo server and client as the baseline (see [`baseline`]).

mod baseline;
mod cluster;
mod comparison;
mod cores;
mod degraded;
mod disks;
mod failover;
mod figures;
mod plan;
mod process;
mod raw;
mod releases;
mod report;
mod scale;
mod sizing;
mod stage;
mod tenants;

use std::io::{Write as _, stderr, stdout};
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::{self, AssertUnwindSafe};
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Parser, Subcommand, ValueEnum};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::net::TcpListener;
use tokio::runtime;

use crate::comparison::Workload;
use crate::plan::Plan;
use crate::releases::Release;
use crate::report::{Machine, Report};
use crate::stage::Stage;

/// Benchmarks Ticketing against an echo baseline, on the same machine and in the same run.
///
/// The baseline is a bare echo server and client that exchange frames of the same sizes, without
/// lock logic. A cycle is one acquire and its release.
///
/// Exits with 1 if a target is missed. bench/README.md explains the results.
#[derive(Debug, Parser)]
#[command(name = "ticketing-bench", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(flatten)]
    run: Run,
    #[command(subcommand)]
    role: Option<Role>,
}

#[derive(Args, Debug)]
struct Run {
    /// Run a smoke test with small counts. Targets are not checked.
    #[arg(long)]
    quick: bool,

    /// Print JSON.
    #[arg(long)]
    json: bool,

    /// Run only this part; may be repeated.
    #[arg(long, value_enum, value_name = "PART")]
    only: Vec<Part>,

    /// The number of alternating rounds in each comparison.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    rounds: Option<u32>,

    /// Cycles per round of the workloads that are compared with the echo baseline.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    cycles: Option<u64>,

    /// Compare with this server binary of another version.
    #[arg(long, value_name = "FILE")]
    other_server: Option<PathBuf>,

    /// Generate the load on `--other-server` with this `ticketing` binary, to compare the clients too.
    #[arg(long, value_name = "FILE", requires = "other_server")]
    other_cli: Option<PathBuf>,

    /// Let idle cores halt. Wake-up latency may then dominate the results.
    #[arg(long)]
    let_sleep: bool,
}

/// Helper processes that the benchmark starts.
#[derive(Debug, Subcommand)]
enum Role {
    /// Run the baseline echo server, which prints its address.
    BaselineServer,
    /// Run the baseline echo client, which prints its results.
    BaselineClient {
        /// The echo server's address.
        address: SocketAddr,
        /// Concurrent tasks.
        #[arg(long)]
        tasks: u64,
        /// Total cycles across all tasks.
        #[arg(long)]
        cycles: u64,
    },
    /// Keeps a core busy.
    #[command(hide = true)]
    Spin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// 64 tasks that share 32 keys.
    Contended,
    /// 64 tasks with one key each.
    OwnKey,
    /// Latency of a single task.
    Sequential,
    /// Memory and throughput with many held locks.
    Held,
    /// Memory and throughput with many waiters on one key.
    Waiters,
    /// Memory of replicated queue entries.
    Places,
    /// Memory of idle connections.
    Idle,
    /// Latency during a keep-alive flood.
    Flood,
    /// Three in-memory nodes vs. a standalone server.
    Cluster,
    /// On-disk vs. in-memory servers.
    Durable,
    /// Time from killing the leader to the first grant.
    Failover,
    /// This server version vs. another. Requires `--other-server`.
    Releases,
    /// Latency of a tenant while another exhausts each shared resource. Not run by default.
    Tenants,
    /// Total memory of servers under load. Not run by default.
    Memory,
    /// Write volume and data directory size. Not run by default.
    DiskUsage,
    /// Throughput by round-trip time between nodes. Not run by default.
    Network,
    /// Restart time by number of locks. Not run by default.
    Recovery,
    /// The longest renewal while a million locks are granted, and while they expire. Not run by default.
    Pauses,
    /// Three nodes with a slow follower, without DNS or with a frozen leader. Requires root. Not run by default.
    Degraded,
}

impl Part {
    fn steps(self, plan: &Plan) -> u32 {
        match self {
            Self::Contended | Self::OwnKey | Self::Sequential | Self::Flood => plan.rounds,
            Self::Held => 1 + plan.rounds,
            Self::Waiters => 4,
            Self::Places => 2,
            Self::Tenants => tenants::rounds(plan.rounds),
            Self::Idle | Self::Memory | Self::DiskUsage | Self::Network => 1,
            Self::Recovery => sizing::recovery::rounds(plan.rounds),
            Self::Pauses => sizing::pauses::rounds(plan.rounds),
            Self::Degraded => degraded::STEPS,
            Self::Cluster => 2 * plan.rounds,
            Self::Durable => plan.rounds,
            Self::Failover => plan.failovers,
            Self::Releases => releases::steps(plan.rounds),
        }
    }

    /// Whether it runs only if `--only` names it.
    const fn is_optional(self) -> bool {
        matches!(
            self,
            Self::Tenants
                | Self::Memory
                | Self::DiskUsage
                | Self::Network
                | Self::Recovery
                | Self::Pauses
                | Self::Degraded
        )
    }

    /// Whether to run without spinners. They delay the kernel threads that complete disk I/O, which
    /// stretched a 0.3 ms fsync to seconds, and four processes keep two cores awake anyway.
    const fn runs_without_spinners(self) -> bool {
        matches!(self, Self::Places | Self::Cluster | Self::Durable | Self::Failover | Self::Releases)
            || self.is_optional() && !matches!(self, Self::Tenants)
    }

    fn measure(
        self,
        stage: &Stage,
        report: &mut Report,
        release: Option<&Release>,
        keep_awake: bool,
    ) -> Result<()> {
        let compare = |workload| comparison::measure(workload, stage);
        match self {
            Self::Contended => report.comparisons.push(compare(Workload::Contended)?),
            Self::OwnKey => report.comparisons.push(compare(Workload::OwnKey)?),
            Self::Sequential => report.comparisons.push(compare(Workload::Sequential)?),
            Self::Held => report.findings.extend(scale::held::measure(stage)?),
            Self::Waiters => report.findings.extend(scale::waiters::measure(stage)?),
            Self::Places => report.findings.extend(scale::places::measure(stage)?),
            Self::Idle => report.findings.extend(scale::idle::measure(stage)?),
            Self::Flood => report.findings.extend(scale::flood::measure(stage)?),
            Self::Cluster => report.findings.extend(cluster::measure(stage, keep_awake)?),
            Self::Durable => report.findings.extend(disks::measure(stage)?),
            Self::Failover => report.findings.extend(failover::measure(stage)?),
            Self::Tenants => report.findings.extend(tenants::measure(stage)?),
            Self::Memory => report.findings.extend(sizing::memory::measure(stage)?),
            Self::DiskUsage => report.findings.extend(sizing::disk::measure(stage)?),
            Self::Network => report.findings.extend(sizing::network::measure(stage)?),
            Self::Recovery => report.findings.extend(sizing::recovery::measure(stage)?),
            Self::Pauses => report.findings.extend(sizing::pauses::measure(stage)?),
            Self::Degraded => report.findings.extend(degraded::measure(stage)?),
            Self::Releases => {
                let other = release.context("--only releases requires --other-server FILE")?;
                report.findings.extend(releases::measure(stage, other)?);
            }
        }
        Ok(())
    }
}

fn main() -> Result<ExitCode> {
    let Cli { run, role } = Cli::parse();
    match role {
        None => measure(&run),
        Some(Role::BaselineServer) => baseline_server().map(|()| ExitCode::SUCCESS),
        Some(Role::BaselineClient { address, tasks, cycles }) => {
            let runtime = runtime::Builder::new_current_thread().enable_io().build()?;
            let figures = runtime.block_on(baseline::client::run(address, tasks, cycles))?;
            writeln!(stdout(), "{}", serde_json::to_string(&figures)?)?;
            Ok(ExitCode::SUCCESS)
        }
        Some(Role::Spin) => {
            process::end_with_parent();
            loop {
                std::hint::spin_loop();
            }
        }
    }
}

fn measure(run: &Run) -> Result<ExitCode> {
    ensure!(run.quick || !cfg!(debug_assertions), "debug builds are not representative: add --release");
    let mut plan = if run.quick { Plan::QUICK } else { Plan::FULL };
    if let Some(rounds) = run.rounds {
        plan.rounds = rounds;
    }
    if let Some(cycles) = run.cycles {
        (plan.cycles, plan.sequential_cycles) = (cycles, cycles);
    }
    allow_connections(u64::from(plan.connections))?;
    let release = run.other_server.clone().map(|server| Release { server, cli: run.other_cli.clone() });
    let all = if run.only.is_empty() { Part::value_variants() } else { &run.only };
    let is_possible = |part: &&Part| {
        (**part != Part::Releases || release.is_some()) && (!part.is_optional() || run.only.contains(part))
    };
    let parts: Vec<Part> = all.iter().filter(is_possible).copied().collect();
    ensure!(!parts.is_empty(), "--only releases requires --other-server FILE");
    let mut report = Report::new(Machine::this(), plan.judged, !run.let_sleep);
    let steps = parts.iter().map(|part| part.steps(&plan)).sum();
    let stage = Stage::set(plan, steps)?;
    let mut failed = 0;
    for part in parts {
        // A failing part must not lose the results of the others.
        let outcome = panic::catch_unwind(AssertUnwindSafe(|| {
            let no_spinners = part.runs_without_spinners() || run.let_sleep;
            let _spinners = if no_spinners { Vec::new() } else { stage.keep_awake()? };
            part.measure(&stage, &mut report, release.as_ref(), !run.let_sleep)
        }));
        match outcome {
            Ok(Ok(())) => {}
            Ok(Err(problem)) => {
                failed += 1;
                writeln!(stderr(), "{part:?} benchmark failed: {problem:#}")?;
            }
            // The panic has printed the reason.
            Err(_) => {
                failed += 1;
                writeln!(stderr(), "{part:?} benchmark failed")?;
            }
        }
    }
    drop(stage);
    if run.json {
        writeln!(stdout(), "{}", serde_json::to_string(&report)?)?;
    } else {
        write!(stdout(), "{report}")?;
    }
    Ok(if report.missed() + failed > 0 { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn baseline_server() -> Result<()> {
    process::end_with_parent();
    // One thread, because with two a request sometimes waits for the other to wake up.
    let runtime = runtime::Builder::new_current_thread().enable_io().build()?;
    runtime.block_on(async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        writeln!(stdout(), "{}", listener.local_addr()?)?;
        Ok(baseline::server::serve(listener).await?)
    })
}

/// Raises the open file limit, which the servers inherit.
fn allow_connections(connections: u64) -> Result<()> {
    const OTHER_FILES: u64 = 200;
    let needed = connections + OTHER_FILES;
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= needed) {
        return Ok(());
    }
    ensure!(
        limit.maximum.is_none_or(|maximum| maximum >= needed),
        "the hard open file limit is too low: raise it to at least {needed} (ulimit -Hn)"
    );
    setrlimit(Resource::Nofile, Rlimit { current: Some(needed), ..limit })
        .context("cannot raise the open file limit")
}
