//! Reports a quorum's acknowledgements to the [leader's health](crate::types::leader_health), and applies its decisions.
//!
//! openraft can also pause the heartbeats of a leader without a quorum. But that pause has a fixed length, so it turns
//! every brief stall and every slow election into another election.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;
use ticketing_peer::PeerIdentity;
use tokio::time::{Instant, MissedTickBehavior, interval_at};

use crate::node::{Inner, Running};
use crate::transport::backup_heartbeats::BackupHeartbeats;
use crate::types::leader_health::Decision;
use crate::types::raft::NodeId;
use crate::types::timing::HEARTBEAT;

/// Runs until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, running: Arc<Running>) {
    let mut raft_changes = running.raft_changes.clone();
    loop {
        if running.is_leader() {
            watch_term(&inner, &running).await;
            running.health.lock().end_term();
        }
        if raft_changes.changed().await.is_err() {
            return;
        }
    }
}

/// Returns when the vote changes, or Raft has stopped.
async fn watch_term(inner: &Inner, running: &Running) {
    let mut raft_changes = running.raft_changes.clone();
    let current_vote = || running.raft.server_metrics().borrow_watched().vote;
    let vote = current_vote();
    let term = vote.leader_id.term;
    let identity = PeerIdentity { cluster: running.identity, node: running.node };
    let backup = BackupHeartbeats::start(vote, running.peers.separate(identity), Arc::clone(&inner.engine));
    running.health.lock().start_term(term);
    let mut last_acknowledged = None;
    let mut ticks = interval_at(Instant::now() + HEARTBEAT, HEARTBEAT);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut named_itself = true;
    let mut metrics = running.raft.metrics();
    while running.is_leader() && current_vote() == vote {
        let acknowledged = metrics.borrow_watched().last_quorum_acked;
        if std::mem::replace(&mut last_acknowledged, acknowledged) != acknowledged {
            running.detector.contact(Instant::now());
            running.record_acknowledgement();
            ticks.reset();
            running.health.lock().quorum_acknowledged();
        }
        let (followers, timeout, is_sole_voter) =
            (running.intact_peers(), running.detector.timeout(), running.is_sole_voter());
        let Decision { sends_heartbeats, names_itself } =
            running.health.lock().tick(followers, timeout, is_sole_voter);
        backup.check_in(running.others().filter(|_| sends_heartbeats).collect());
        if std::mem::replace(&mut named_itself, names_itself) != names_itself {
            inner.update_state(|state| state.isolated_term = (!names_itself).then_some(term));
        }
        let has_lease = running.health.lock().has_lease();
        tokio::select! {
            biased;
            changed = raft_changes.changed() => if changed.is_err() { return },
            _ = ticks.tick() => running.health.lock().interval_elapsed(),
            // The same acknowledgement can start the restore of an engine, which needs the backup heartbeats.
            Ok(()) = metrics.changed(), if !has_lease => {}
        }
    }
}

impl Running {
    /// The other members, except those whose log has regressed: they respond to probes, but cannot be part of a quorum.
    pub(super) fn intact_peers(&self) -> BTreeSet<NodeId> {
        let regressed = self.acknowledgements.regressed();
        self.others().map(|(node, _)| node).filter(|node| !regressed.contains(node)).collect()
    }
}
