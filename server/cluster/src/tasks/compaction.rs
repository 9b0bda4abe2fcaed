//! Keeps the log short: takes snapshots, and purges the entries that they cover. It also notes the
//! last fencing token where it outlives the log.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::task::spawn_blocking;
use tokio::time::{MissedTickBehavior, interval};
use tracing::warn;

use crate::node::{Inner, Running};
use crate::storage::log::STALL_TIMEOUT;
use crate::types::config::LOG_MEMORY;

/// Between two looks.
const INTERVAL: Duration = Duration::from_millis(250);

/// The same when memory is short: at full load, the log grows by tens of MiB within [`INTERVAL`].
const SHORT_INTERVAL: Duration = Duration::from_millis(20);

/// Entries after which a snapshot is worth its while, however small they are.
const SNAPSHOT_AFTER: u64 = 500_000;

/// Extra time that a snapshot may take per lock, waiter or tombstone before it counts as stalled. It
/// allows for a disk that writes 10 MB/s.
const SNAPSHOT_TIME_PER_ITEM: Duration = Duration::from_micros(20);

/// Runs until it is dropped.
pub(crate) async fn keep(inner: Arc<Inner>, running: Arc<Running>) {
    let mut ticks =
        interval(if inner.config.log_memory < LOG_MEMORY / 4 { SHORT_INTERVAL } else { INTERVAL });
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut asked_at = 0;
    let mut told = false;
    // The index of the previous snapshot, while a new one is being written.
    let mut pending = None;
    let kept = inner.config.log_memory;
    loop {
        ticks.tick().await;
        let (applied, snapshot) = {
            let metrics = running.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            let index = |log_id: &Option<crate::types::raft::LogId>| log_id.map_or(0, |log_id| log_id.index);
            (index(&metrics.last_applied), index(&metrics.snapshot))
        };
        pending.take_if(|(previous, _)| *previous != snapshot);
        let weight = running.log.weight();
        let since = applied.saturating_sub(snapshot.max(asked_at));
        // As much again must have come, or as much as the last snapshot was, so that not
        // more is written of snapshots than of the log.
        let worthwhile = kept + running.state_machine.snapshot_bytes().max(kept);
        // A snapshot takes a while: it is not asked for twice for the same entries.
        let heavy = weight > worthwhile && since > 0 && snapshot >= asked_at;
        if heavy || since > SNAPSHOT_AFTER {
            asked_at = applied;
            if running.log.is_durable() && pending.is_none() {
                pending = Some((snapshot, running.log.io().track("snapshot", snapshot_timeout(&running))));
            }
            // A node that has stopped needs none.
            let _ = running.raft.trigger().snapshot().await;
        }
        if let Some(point) = running.log.purge_point(kept).map(|point| point.min(snapshot))
            && point > 0
        {
            let _ = running.raft.trigger().purge_log(point).await;
        }
        if let Err(problem) = note_tokens(&inner, &running).await
            && !std::mem::replace(&mut told, true)
        {
            warn!(problem, "which tokens were given out cannot be noted; there is room for an hour's worth");
        }
    }
}

fn snapshot_timeout(running: &Running) -> Duration {
    let replica = running.state_machine.latest().replica;
    let table = replica.table();
    let items = u32::try_from(table.held() + table.queued() + table.buried()).unwrap_or(u32::MAX);
    STALL_TIMEOUT + SNAPSHOT_TIME_PER_ITEM * items
}

async fn note_tokens(inner: &Inner, running: &Running) -> Result<(), String> {
    let Some(marker) = inner.marker.clone() else { return Ok(()) };
    let last = running.state_machine.last_token();
    let _pending = running.log.io().track("state directory write", STALL_TIMEOUT);
    let noted = spawn_blocking(move || marker.saw(last)).await;
    noted.map_err(|error| error.to_string())?.map_err(|error| error.to_string())
}
