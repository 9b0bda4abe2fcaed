//! Leader changes in a cluster whose nodes are all slow or busy, while default `hold` blocks run.

use std::process::Command;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Signal, kill_process};
use ticketing::{HoldOptions, TicketBroker, TicketError};
use ticketing_chaos::FaultyDisk;
use ticketing_test_support::{Cluster, Raw, Reply, Server, binary, wait_until, wire};
use tokio::runtime::Runtime;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::{HOLDERS, NODES};
use crate::report::{Finding, Target};
use crate::stage::Stage;

/// The number of progress steps.
pub(super) const STEPS: u32 = 3;

/// The waiters are spread over this many clients, which keeps each below its `max_pending`.
const CLIENTS: u32 = 10;

/// The time after each change in which further elections count. It includes a renewal.
const OBSERVATION: Duration = Duration::from_secs(12);

const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    SlowDisks,
    Throttled,
    LargeTable,
}

pub(super) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for (condition, name) in [
        (Condition::SlowDisks, "300 ms fsyncs"),
        (Condition::Throttled, "many waiters, quarter cores"),
        (Condition::LargeTable, "many locks"),
    ] {
        stage.step(name);
        findings.extend(run(condition, name, stage.plan.held_keys)?);
    }
    Ok(findings)
}

/// `scale` is the number of locks in a large table.
fn run(condition: Condition, name: &str, scale: u32) -> Result<Vec<Finding>> {
    let disk = FaultyDisk::build();
    let server = Server::builder().args(["--max-held", &(2 * scale).to_string()]);
    let server = disk.env().into_iter().fold(server, |server, (name, value)| server.env(name, value));
    let mut cluster = Cluster::start_with(&server, NODES, true);
    let runtime = Runtime::new()?;
    let _entered = runtime.enter();
    let servers = cluster.clients();
    let connect = || TicketBroker::connect(servers.split(','));

    // The blocks run until this closes.
    let finish = Arc::new(Semaphore::new(0));
    let (mut holders, mut waiters) = (JoinSet::new(), JoinSet::new());
    let (broker, leader) = (connect()?, cluster.leader());
    for holder in 0..HOLDERS {
        holders.spawn(hold(broker.clone(), holder, HoldOptions::default(), Arc::clone(&finish)));
    }
    let reaches = |metric, count: u32| {
        wait_until(metric, TIMEOUT, || cluster.node(leader).metric(metric) >= Some(count.into()));
    };
    reaches("ticketing_held_locks", HOLDERS);
    match condition {
        Condition::SlowDisks => {}
        Condition::LargeTable => fill(cluster.node(leader), scale)?,
        Condition::Throttled => {
            let options = HoldOptions::default().with_wait(Duration::from_secs(250));
            for _ in 0..CLIENTS {
                let broker = connect()?;
                for waiter in 0..scale / 20 / CLIENTS {
                    waiters.spawn(hold(broker.clone(), waiter % HOLDERS, options, Arc::clone(&finish)));
                }
            }
            reaches("ticketing_places", scale / 20);
        }
    }

    let (mut most_terms, mut longest) = (0.0_f64, Duration::ZERO);
    for change in 0..2 {
        let leader = cluster.leader();
        let is_transfer = condition == Condition::LargeTable && change == 0;
        if condition == Condition::SlowDisks {
            disk.slow_down(Duration::from_millis(300));
        }
        let survivors = (0..NODES).filter(|&node| node != leader && condition == Condition::Throttled);
        let throttles = survivors.map(|node| Throttle::start(cluster.node(node))).collect::<Vec<_>>();
        let (before, start) = (term(&cluster)?, Instant::now());
        if is_transfer {
            let mut transfer = Command::new(binary("ticketing-server", "ticketing-server"));
            let output = transfer
                .args(["transfer", "--admin", &cluster.node(leader).admin_addr().to_string()])
                .output()?;
            ensure!(
                output.status.success(),
                "the transfer failed: {}",
                String::from_utf8_lossy(&output.stderr)
            );
        } else {
            cluster.kill(leader);
        }
        longest = longest.max(runtime.block_on(broker.hold("probe", async |_| start.elapsed()))?);
        thread::sleep(OBSERVATION);
        most_terms = most_terms.max(term(&cluster)? - before);
        drop(throttles);
        disk.slow_down(Duration::ZERO);
        if !is_transfer {
            cluster.restart(leader);
            wait_until("the node rejoins", TIMEOUT, || cluster.node(leader).admin_get("/readyz").0 == 200);
        }
    }

    finish.close();
    let failures = |blocks: JoinSet<Result<(), TicketError>>| {
        runtime.block_on(blocks.join_all()).iter().filter(|result| result.is_err()).count() as f64
    };
    let finding = |what, value, unit, target| Finding::new(format!("{name}: {what}"), value, unit, target);
    Ok(vec![
        finding("terms per leader change, maximum", most_terms, "", Target::AtMost(2.0)),
        finding("first grant, maximum", longest.as_secs_f64() * 1000.0, "ms", Target::None),
        finding("lost locks", failures(holders), "", Target::AtMost(0.0)),
        finding("failed waiters", failures(waiters), "", Target::AtMost(0.0)),
    ])
}

async fn hold(
    broker: TicketBroker,
    key: u32,
    options: HoldOptions,
    finish: Arc<Semaphore>,
) -> Result<(), TicketError> {
    broker.hold_with(&format!("holder:{key}"), options, async |_| drop(finish.acquire().await)).await
}

/// Acquires `count` locks with the longest lease.
fn fill(leader: &Server, count: u32) -> Result<()> {
    const BATCH: usize = 2_000;
    let mut session = Raw::open(leader.addr());
    for first in (0..u64::from(count)).step_by(BATCH) {
        let acquires = (first..)
            .take(BATCH)
            .flat_map(|owner| wire::acquire(format!("order:{owner:036}"), owner, 0, 250));
        session.send(acquires.collect::<Vec<_>>());
        for _ in 0..BATCH {
            let reply = session.read();
            ensure!(matches!(reply, Reply::Granted { .. }), "after {first} locks: {reply:?}");
        }
    }
    Ok(())
}

fn term(cluster: &Cluster) -> Result<f64> {
    let terms = cluster.nodes.iter().flatten().filter_map(|node| node.metric("ticketing_term"));
    terms.reduce(f64::max).context("no node reports its term")
}

/// Lets a process run for 25 ms of every 100 ms, as a CPU quota does under load, until it is dropped.
struct Throttle(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

impl Throttle {
    fn start(server: &Server) -> Self {
        let (pid, (stop, stopped)) = (server.pid(), mpsc::channel());
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(25)) == Err(RecvTimeoutError::Timeout) {
                let _ = kill_process(pid, Signal::STOP);
                thread::sleep(Duration::from_millis(75));
                let _ = kill_process(pid, Signal::CONT);
            }
        });
        Self(Some((stop, thread)))
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}
