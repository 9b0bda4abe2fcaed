//! Growing from three to five nodes with a million held locks: the effect on throughput and latency.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use ticketing_test_support::{Cluster, PEER_SECRET, Server, binary, free_addr};

use crate::figures::median;
use crate::report::{Finding, Target};
use crate::scale::held::{FEW, Table};
use crate::stage::Stage;

/// Each round fills a new cluster.
pub(crate) const MAX_ROUNDS: u32 = 5;

/// The load during one interval.
struct Interval {
    seconds: f64,
    cycles_per_sec: f64,
    /// The slowest batch of requests, which bounds the slowest request.
    longest_ms: f64,
}

pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    let rounds = (0..stage.plan.rounds.min(MAX_ROUNDS)).map(|_| round(stage)).collect::<Result<Vec<_>>>()?;
    let each = |figure: fn(&[Interval; 3]) -> f64| rounds.iter().map(figure).collect::<Vec<_>>();
    let longest = each(|[_, during, _]| during.longest_ms).into_iter().fold(0.0, f64::max);
    Ok(vec![
        Finding::new(
            format!("3-node throughput, {} held keys", stage.plan.held_keys),
            median(each(|[before, ..]| before.cycles_per_sec)),
            "/s",
            Target::None,
        ),
        Finding::new(
            "throughput while growing to 5 nodes vs. before",
            median(each(|[before, during, _]| 100.0 * during.cycles_per_sec / before.cycles_per_sec)),
            "%",
            Target::AtLeast(70.0),
        ),
        Finding::new(
            "throughput with 5 nodes vs. before",
            median(each(|[before, _, after]| 100.0 * after.cycles_per_sec / before.cycles_per_sec)),
            "%",
            Target::None,
        ),
        Finding::new("longest request while growing", longest, "ms", Target::AtMost(200.0)),
        Finding::new("time to grow", median(each(|[_, during, _]| during.seconds)), "s", Target::None),
    ])
}

/// Measures before, during and after one resize.
fn round(stage: &Stage) -> Result<[Interval; 3]> {
    stage.step("resize: 3 to 5 nodes");
    // The old nodes inherit the clients' cores. The new ones get the others, as new machines would: on shared
    // cores, the result would be the CPU time of two more processes.
    let cluster = Cluster::start(3, false);
    let leader = cluster.node(cluster.leader());
    let mut table = Table::open(leader.addr(), stage.plan.held_keys)?;
    table.take_all()?;

    let added = ["d", "e"].map(|name| (name, free_addr()));
    let members = added.map(|(name, client)| format!("{name}={}@{client}", free_addr()));
    let target = format!("{},{}", cluster.slots(), members.join(","));
    let node = Server::builder().env("TICKETING_PEER_SECRET", PEER_SECRET).args(["--cluster", &target]);
    let added = added.map(|(name, client)| node.clone().args(["--slot", name]).listen(client).start());
    added.iter().try_for_each(|node| stage.isolate(node.pid()))?;
    let mut resize = Command::new(binary("ticketing-server", "ticketing-server"));
    resize.args(["resize", "--cluster", &target, "--admin", &leader.admin_addr().to_string()]);

    let steady = || {
        thread::sleep(Duration::from_millis(if stage.plan.judged { 3000 } else { 100 }));
        Ok(())
    };
    let before = under_load(&mut table, steady)?;
    let during = under_load(&mut table, || {
        let output = resize.output()?;
        ensure!(output.status.success(), "resize failed: {}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    })?;
    Ok([before, during, under_load(&mut table, steady)?])
}

/// Releases and reacquires held keys for as long as `action` runs.
fn under_load(table: &mut Table, action: impl FnOnce() -> Result<()>) -> Result<Interval> {
    let is_done = AtomicBool::new(false);
    let load = || {
        let (start, mut cycles, mut longest) = (Instant::now(), 0.0, Duration::ZERO);
        while cycles == 0.0 || !is_done.load(Ordering::Relaxed) {
            let sent = Instant::now();
            table.cycle(FEW)?;
            longest = longest.max(sent.elapsed());
            cycles += f64::from(FEW);
        }
        let seconds = start.elapsed().as_secs_f64();
        Ok(Interval { seconds, cycles_per_sec: cycles / seconds, longest_ms: longest.as_secs_f64() * 1000.0 })
    };
    thread::scope(|scope| {
        let load = scope.spawn(load);
        let outcome = action();
        is_done.store(true, Ordering::Relaxed);
        outcome.and(load.join().map_err(|_| anyhow!("the load generator panicked"))?)
    })
}
