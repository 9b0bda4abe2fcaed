//! The cost of durable commits: a standalone server and three nodes, compared with their in-memory
//! equivalents and with the disk's minimum latency.

use std::env;
use std::fs::File;
use std::io::{Seek as _, SeekFrom, Write as _};
use std::path::Path;
use std::time::Instant;

use anyhow::Result;
use ticketing_test_support::{Cluster, Server};

use crate::cluster::start;
use crate::figures::{Figures, median};
use crate::process;
use crate::report::{Finding, Target};
use crate::stage::Stage;

/// The record that is appended and synced to measure the disk.
const APPEND: [u8; 128] = [1; 128];

/// Commits of a cycle: a grant, and its release.
const COMMITS: f64 = 2.0;

/// With 64 tasks, a round has this many times the cycles of one task.
const MANY: u64 = 50;

/// One task, and 64 that share 32 keys.
pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    let directory = tempfile::tempdir()?;
    let standalone = [Server::builder(), Server::builder().data_dir(&directory.path().join("server"))]
        .map(|server| server.start());
    let [memory, disk] = standalone.each_ref().map(|server| server.addr().to_string());
    standalone.iter().try_for_each(|server| stage.share_cores(server.pid()))?;
    let clusters: [Cluster; 2] = [start(stage, false)?, start(stage, true)?];
    let [memory_nodes, disk_nodes] = clusters.each_ref().map(Cluster::clients);
    let (_echo, echo) = stage.baseline_server()?;

    let mut rounds = Vec::new();
    for _ in 0..stage.plan.rounds {
        stage.step("durable: on disk vs. in memory");
        let one = |servers| stage.bench(servers, &["sequential"], stage.plan.durable_cycles);
        let many = |servers| stage.bench(servers, &["contended"], MANY * stage.plan.durable_cycles);
        rounds.push(Round {
            appends_us: COMMITS * append_us(directory.path(), stage.plan.durable_cycles)?,
            echo: baseline(&echo.to_string(), stage.plan.durable_cycles)?,
            standalone: Results { one: one(&disk)?, many: many(&disk)?, in_memory: many(&memory)? },
            nodes: Results {
                one: one(&disk_nodes)?,
                many: many(&disk_nodes)?,
                in_memory: many(&memory_nodes)?,
            },
        });
    }

    let of = |figure: fn(&Round) -> f64| median(rounds.iter().map(figure).collect());
    Ok(vec![
        Finding::new(
            "latency lower bound (2 fsyncs + echo baseline)",
            of(Round::lower_bound_us) / 1000.0,
            "ms",
            Target::None,
        ),
        Finding::new(
            "standalone on-disk latency, 1 task, p50",
            of(|round| round.standalone.one.p50_us) / 1000.0,
            "ms",
            Target::None,
        ),
        Finding::new(
            "standalone on-disk latency vs. lower bound",
            of(|round| round.standalone.one.p50_us / round.lower_bound_us()),
            "x",
            Target::None,
        ),
        Finding::new(
            "standalone on-disk throughput, 64 tasks",
            of(|round| round.standalone.many.cycles_per_sec),
            "/s",
            Target::None,
        ),
        Finding::new(
            "standalone on-disk throughput vs. in-memory",
            of(|round| round.standalone.share()),
            "%",
            Target::None,
        ),
        Finding::new(
            "3-node on-disk latency, 1 task, p50",
            of(|round| round.nodes.one.p50_us) / 1000.0,
            "ms",
            Target::None,
        ),
        Finding::new(
            "3-node on-disk throughput, 64 tasks",
            of(|round| round.nodes.many.cycles_per_sec),
            "/s",
            Target::None,
        ),
        Finding::new(
            "3-node on-disk throughput, 64 tasks vs. 1",
            of(|round| round.nodes.many.cycles_per_sec / round.nodes.one.cycles_per_sec),
            "x",
            Target::AtLeast(30.0),
        ),
        Finding::new(
            "3-node on-disk throughput vs. in-memory",
            of(|round| round.nodes.share()),
            "%",
            Target::None,
        ),
    ])
}

/// The results of one round.
struct Round {
    appends_us: f64,
    echo: Figures,
    standalone: Results,
    nodes: Results,
}

impl Round {
    /// The lower bound on a cycle's latency for any server that syncs each commit.
    fn lower_bound_us(&self) -> f64 {
        self.appends_us + self.echo.p50_us
    }
}

/// One task and 64 tasks on disk, and 64 tasks in memory.
struct Results {
    one: Figures,
    many: Figures,
    in_memory: Figures,
}

impl Results {
    /// On-disk throughput as a percentage of in-memory throughput.
    fn share(&self) -> f64 {
        100.0 * self.many.cycles_per_sec / self.in_memory.cycles_per_sec
    }
}

/// Measures one task against the echo server.
fn baseline(echo: &str, cycles: u64) -> Result<Figures> {
    let args = ["baseline-client", echo, "--tasks", "1", "--cycles", &cycles.to_string()];
    process::json(&env::current_exe()?, &args)
}

/// The median latency of a synced append to a preallocated file.
fn append_us(directory: &Path, count: u64) -> Result<f64> {
    let mut file = File::create(directory.join("appends"))?;
    file.write_all(&vec![0; APPEND.len() * usize::try_from(count)?])?;
    file.sync_all()?;
    file.seek(SeekFrom::Start(0))?;
    let mut took = Vec::new();
    for _ in 0..count {
        let start = Instant::now();
        file.write_all(&APPEND)?;
        file.sync_data()?;
        took.push(start.elapsed().as_secs_f64() * 1e6);
    }
    Ok(median(took))
}
