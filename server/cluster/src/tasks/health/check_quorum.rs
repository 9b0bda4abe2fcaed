//! Keeps a leader that cannot commit from preventing an election, and from retaining its clients.
//!
//! In a partial partition, the followers that still receive its heartbeats would never vote for a successor. So it
//! replaces its heartbeats with probes that do not restart their timeouts. It still sends them its entries, because it
//! votes for no follower that lacks any. It resumes as soon as a quorum responds, unless it has
//! [yielded](super::stalled_replication). openraft's own pause has a fixed length, so that it turns every brief
//! stall and every slow election into another election.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;
use ticketing_peer::PeerIdentity;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::node::{Inner, Running};
use crate::transport::backup_heartbeats::BackupHeartbeats;
use crate::types::degradation::QUORUM_TIMEOUT;
use crate::types::timing::HEARTBEAT;

/// Runs until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, running: Arc<Running>) {
    let mut raft_changes = running.raft_changes.clone();
    loop {
        if running.is_leader() {
            watch_term(&inner, &running).await;
            running.acknowledgements.suspend(BTreeSet::new());
        }
        if raft_changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns when the vote changes, or Raft has stopped.
async fn watch_term(inner: &Inner, running: &Running) {
    let (mut raft_changes, lease) = (running.raft_changes.clone(), inner.config.timing.leader_lease());
    let current_vote = || running.raft.server_metrics().borrow_watched().vote;
    let vote = current_vote();
    let term = vote.leader_id.term;
    let identity = PeerIdentity { cluster: running.identity, node: running.node };
    let backup = BackupHeartbeats::start(vote, running.peers.separate(identity));
    // Counts intervals instead of time, because a leader that has stalled has not read the responses yet.
    let (mut last_acknowledged, mut missed) = (None, 0_u32);
    let mut ticks = interval_at(Instant::now() + HEARTBEAT, HEARTBEAT);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut was_isolated = false;
    let mut metrics = running.raft.metrics();
    while running.is_leader() && current_vote() == vote {
        let acknowledged = metrics.borrow_watched().last_quorum_acked;
        if std::mem::replace(&mut last_acknowledged, acknowledged) != acknowledged {
            running.detector.contact(Instant::now());
            ticks.reset();
            missed = 0;
        }
        let has_quorum = missed * HEARTBEAT < lease || fault!(HeartbeatsWithoutQuorum);
        if has_quorum && !running.acknowledgements.has_yielded(term) {
            running.acknowledgements.suspend(BTreeSet::new());
            backup.check_in(running.others().collect());
        } else {
            // A follower whose log has regressed would respond to a probe, but cannot be part of a quorum.
            let regressed = running.acknowledgements.regressed();
            let followers = running.others().map(|(node, _)| node).filter(|node| !regressed.contains(node));
            running.acknowledgements.suspend(followers.collect());
            backup.check_in(Vec::new());
        }
        // There is no successor to look for before the followers' election timeouts, which resemble this one.
        let is_isolated = missed * HEARTBEAT >= QUORUM_TIMEOUT.max(running.detector.timeout())
            && !running.is_sole_voter()
            && !fault!(IsolatedLeaderNamesItself);
        if std::mem::replace(&mut was_isolated, is_isolated) != is_isolated {
            inner.update_state(|state| state.isolated_term = is_isolated.then_some(term));
        }
        tokio::select! {
            biased;
            changed = raft_changes.changed() => if changed.is_err() { return },
            _ = ticks.tick() => missed = missed.saturating_add(1),
            // The same acknowledgement can start the restore of an engine, which needs the backup heartbeats.
            Ok(()) = metrics.changed(), if !has_quorum => {}
        }
    }
}
