//! Log compaction: takes snapshots and purges the entries that they cover. This task also records
//! the last fencing token in the state directory, which outlives an in-memory log.

mod policy;

use std::sync::Arc;
use std::time::Duration;

use openraft::LogIdOptionExt as _;
use openraft::async_runtime::WatchReceiver as _;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use tracing::warn;

use crate::node::{Inner, Running};
use crate::storage::log::{SNAPSHOT_WRITE, STALL_TIMEOUT};
use crate::tasks::compaction::policy::{LogState, Policy};
use crate::types::config::LOG_MEMORY;

/// Interval between checks.
const INTERVAL: Duration = Duration::from_millis(250);

/// The interval for a small log memory budget. At full load, the log grows by tens of MiB within
/// [`INTERVAL`].
const SHORT_INTERVAL: Duration = Duration::from_millis(20);

/// Extra time that a snapshot may take per lock, waiter or tombstone before it counts as stalled. It
/// allows for a disk that writes 10 MB/s.
const SNAPSHOT_TIME_PER_ITEM: Duration = Duration::from_micros(20);

/// Runs until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, running: Arc<Running>) {
    // Separate loops: the log must stay bounded while the state directory is slow.
    tokio::join!(compact(inner.config.log_memory, &running), record_tokens(&inner, &running));
}

async fn compact(log_memory: usize, running: &Running) {
    let mut ticks = interval(if log_memory < LOG_MEMORY / 4 { SHORT_INTERVAL } else { INTERVAL });
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut policy = Policy::new(log_memory);
    // The index of the previous snapshot, while a new one is being written.
    let mut pending = None;
    loop {
        ticks.tick().await;
        let log = log_state(running);
        pending.take_if(|(previous, _)| *previous != log.snapshot);
        let actions = policy.decide(Instant::now(), &log, |keep| running.log.purge_point(keep));
        if actions.snapshot {
            if running.log.is_durable() && pending.is_none() {
                pending =
                    Some((log.snapshot, running.log.io().track(SNAPSHOT_WRITE, snapshot_timeout(running))));
            }
            // This fails only if Raft has stopped.
            let _ = running.raft.trigger().snapshot().await;
        }
        if let Some(index) = actions.purge {
            let _ = running.raft.trigger().purge_log(index).await;
            if !fault!(RetainsLogForSlowFollower) {
                running.log.announce_purge(index);
            }
        }
    }
}

fn log_state(running: &Running) -> LogState {
    let metrics = running.raft.data_metrics();
    let metrics = metrics.borrow_watched();
    let followers = metrics.replication.iter().flatten().filter(|(node, _)| **node != running.node);
    let followers = followers.filter_map(|(node, matched)| {
        matched.index().max(running.acknowledgements.last_snapshot(*node).map(|sent| sent.index))
    });
    LogState {
        applied: metrics.last_applied.index().unwrap_or(0),
        snapshot: metrics.snapshot.index().unwrap_or(0),
        snapshot_bytes: running.state_machine.snapshot_bytes(),
        needs_purge: running.log.needs_purge(),
        followers: followers.collect(),
    }
}

fn snapshot_timeout(running: &Running) -> Duration {
    let replica = running.state_machine.latest().replica;
    let table = replica.table();
    let items = table.held() + table.share_count() + table.queued() + table.tombstone_count();
    STALL_TIMEOUT + SNAPSHOT_TIME_PER_ITEM * u32::try_from(items).unwrap_or(u32::MAX)
}

async fn record_tokens(inner: &Inner, running: &Running) {
    let Some(marker) = &inner.marker else { return };
    let mut has_warned = false;
    loop {
        let (marker, last) = (Arc::clone(marker), running.state_machine.last_token());
        let pending = running.log.io().track("state directory write", STALL_TIMEOUT);
        let recorded = spawn_blocking(move || marker.record_token(last).map_err(|error| error.to_string()));
        if let Err(problem) = recorded.await.unwrap_or_else(|error| Err(error.to_string()))
            && !std::mem::replace(&mut has_warned, true)
        {
            warn!(
                problem,
                "cannot update the token floor in the state directory; the stored floor covers about an hour of grants"
            );
        }
        drop(pending);
        sleep(INTERVAL).await;
    }
}
