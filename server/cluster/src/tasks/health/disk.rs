//! Detects a stalled disk, and keeps it from stalling the cluster.
//!
//! A leader whose disk hangs still commits through its followers, so nothing fails at first. But the
//! cluster then tolerates one failure less, and the next planned restart stops all grants.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::node::{Inner, Running};
use crate::types::degradation::{Degradation, QUORUM_TIMEOUT};

/// Time between two checks.
const INTERVAL: Duration = Duration::from_millis(250);

/// Time between two checks while the disk is stalled. Clients of a deposed leader wait this long.
const STALLED_INTERVAL: Duration = Duration::from_millis(20);

/// Runs until it is dropped.
pub(super) async fn watch(inner: &Inner, running: &Running) {
    // Separate loops: a transfer can take seconds, and must not delay the detection.
    tokio::join!(detect(inner, running), transfer_leadership(inner, running));
}

async fn detect(inner: &Inner, running: &Running) {
    let path = inner.config.data_dir.as_deref().or(inner.config.state_dir.as_deref());
    let Some(path) = path.map(std::path::Path::display) else { return };
    let mut was_overdue = false;
    loop {
        // Twice in a row: after a pause of the whole process, the I/O thread needs a moment to finish.
        let overdue = running.log.io().overdue();
        let stalled = overdue.filter(|_| was_overdue);
        was_overdue = overdue.is_some();
        if inner.set_degraded(Degradation::DiskStalled, stalled.is_some()) {
            match stalled {
                Some((operation, pending)) => warn!(
                    %path,
                    operation,
                    pending_ms = pending.as_millis(),
                    "disk stalled: a write has not completed; check the device and the kernel log"
                ),
                None => info!(%path, "disk recovered: the stalled write has completed"),
            }
        }
        if stalled.is_some() {
            end_stale_epoch(inner, running);
        }
        sleep(if stalled.is_some() { STALLED_INTERVAL } else { INTERVAL }).await;
    }
}

/// A Raft core that is blocked on the disk cannot report that it has lost leadership. Without this, the
/// node would keep presenting itself to clients as the leader.
fn end_stale_epoch(inner: &Inner, running: &Running) {
    let Some(epoch) = inner.state.borrow().epoch else { return };
    if running.log.latest_term() > epoch.term || running.out_of_touch() > QUORUM_TIMEOUT {
        running.abandoned.send_replace(Some(epoch));
    }
}

/// If the Raft core is blocked, the transfer fails, but heartbeats stop too and the followers elect a
/// leader on their own.
async fn transfer_leadership(inner: &Inner, running: &Running) {
    let mut state = inner.state.subscribe();
    let mut is_logged = false;
    while !inner.config.is_standalone() {
        if state.wait_for(|state| state.degraded.contains(&Degradation::DiskStalled)).await.is_err() {
            return;
        }
        let term = running.raft.metrics().borrow_watched().current_term;
        let is_leader = || running.is_leader() && running.log.latest_term() <= term;
        if is_leader() {
            if !std::mem::replace(&mut is_logged, true) {
                warn!("transferring leadership because the disk is stalled");
            }
            // It also reports a failure when the successor is elected but this node cannot save its vote.
            let _ = inner.hand_over_to(None).await;
        }
        is_logged &= is_leader();
        // Long enough for an election to finish before the next attempt.
        sleep(2 * inner.config.timing.leader_lease()).await;
    }
}
