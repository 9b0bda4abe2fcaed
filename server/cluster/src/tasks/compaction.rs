//! Log compaction: takes snapshots and purges the entries that they cover. This task also records
//! the last fencing token in the state directory, which outlives an in-memory log.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};
use tracing::warn;

use crate::node::{Inner, Running};
use crate::storage::log::STALL_TIMEOUT;
use crate::types::config::LOG_MEMORY;

/// Interval between checks.
const INTERVAL: Duration = Duration::from_millis(250);

/// The interval for a small log memory budget. At full load, the log grows by tens of MiB within
/// [`INTERVAL`].
const SHORT_INTERVAL: Duration = Duration::from_millis(20);

/// A snapshot is taken after this many entries, regardless of their size.
const SNAPSHOT_AFTER: u64 = 500_000;

/// Extra time that a snapshot may take per lock, waiter or tombstone before it counts as stalled. It
/// allows for a disk that writes 10 MB/s.
const SNAPSHOT_TIME_PER_ITEM: Duration = Duration::from_micros(20);

/// Runs until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, running: Arc<Running>) {
    let mut ticks =
        interval(if inner.config.log_memory < LOG_MEMORY / 4 { SHORT_INTERVAL } else { INTERVAL });
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut requested_at = 0;
    let mut has_warned = false;
    // The index of the previous snapshot, while a new one is being written.
    let mut pending = None;
    loop {
        ticks.tick().await;
        let (applied, snapshot) = {
            let metrics = running.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let index = |log_id: &Option<crate::types::raft::LogId>| log_id.map_or(0, |log_id| log_id.index);
            (index(&metrics.last_applied), index(&metrics.snapshot))
        };
        pending.take_if(|(previous, _)| *previous != snapshot);
        let (weight, needs_purge) = (running.log.weight(), running.log.needs_purge());
        let retained = if needs_purge { 0 } else { inner.config.log_memory };
        let since = applied.saturating_sub(snapshot.max(requested_at));
        // Wait until the log has grown by the retained size or by the size of the last snapshot,
        // whichever is larger. Snapshots then never write more bytes than the log does.
        let worthwhile = retained + running.state_machine.snapshot_bytes().max(retained);
        // A snapshot takes time, so do not request another while one is in progress.
        let heavy = (weight > worthwhile || needs_purge) && since > 0 && snapshot >= requested_at;
        if heavy || since > SNAPSHOT_AFTER {
            requested_at = applied;
            if running.log.is_durable() && pending.is_none() {
                pending = Some((snapshot, running.log.io().track("snapshot", snapshot_timeout(&running))));
            }
            // This fails only if Raft has stopped.
            let _ = running.raft.trigger().snapshot().await;
        }
        if let Some(point) = running.log.purge_point(retained).map(|point| point.min(snapshot))
            && point > 0
        {
            let _ = running.raft.trigger().purge_log(point).await;
        }
        if let Err(problem) = record_tokens(&inner, &running).await
            && !std::mem::replace(&mut has_warned, true)
        {
            warn!(
                problem,
                "cannot update the token floor in the state directory; the stored floor covers about an hour of grants"
            );
        }
    }
}

fn snapshot_timeout(running: &Running) -> Duration {
    let replica = running.state_machine.latest().replica;
    let table = replica.table();
    let items = table.held() + table.share_count() + table.queued() + table.tombstone_count();
    STALL_TIMEOUT + SNAPSHOT_TIME_PER_ITEM * u32::try_from(items).unwrap_or(u32::MAX)
}

async fn record_tokens(inner: &Inner, running: &Running) -> Result<(), String> {
    let Some(marker) = inner.marker.clone() else { return Ok(()) };
    let last = running.state_machine.last_token();
    let _pending = running.log.io().track("state directory write", STALL_TIMEOUT);
    let recorded = spawn_blocking(move || marker.record_token(last)).await;
    recorded.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
