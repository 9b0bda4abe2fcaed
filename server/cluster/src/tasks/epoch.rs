//! How a node begins an epoch: it leads, and an entry of its own term has been
//! applied here, so that nothing that an earlier leader has left can follow.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use ticketing_engine::Epoch;
use tokio::time::sleep;
use tracing::info;

use crate::node::{Cluster, Inner, Running};
use crate::types::cluster_state::{Leader, Stage};
use crate::types::raft::Command;

/// A leader that has not yet heard of a majority is refused by openraft itself.
const RETRY: Duration = Duration::from_millis(5);

/// Between two looks at a clock that goes on while the machine sleeps.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

/// What the replication says at a moment.
struct Observed {
    /// The term in which this node leads.
    leads_in: Option<u64>,
    leader: Option<Leader>,
    has_begun: bool,
    /// Whether this node has a vote in every configuration that counts.
    votes: bool,
}

impl Running {
    fn observe(&self) -> Observed {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();

        let leads = metrics.state == ServerState::Leader && metrics.vote.is_committed();
        let leader = metrics.current_leader.and_then(|node| {
            let member = membership.get_node(&node)?;
            Some(Leader { node, client: member.client.clone() })
        });
        let has_begun = membership.voter_ids().next().is_some();
        let votes = membership.get_joint_config().iter().all(|voters| voters.contains(&self.node));

        Observed {
            leads_in: leads.then_some(metrics.vote.leader_id.term),
            leader,
            has_begun,
            votes: has_begun && votes,
        }
    }
}

/// Keeps the epoch and the leader in the cluster state true.
pub(crate) async fn hold(inner: Arc<Inner>, running: Arc<Running>) {
    let mut metrics = running.raft.server_metrics();
    let mut abandoned = running.abandoned.subscribe();
    let mut successors = running.handover.successor.subscribe();
    loop {
        // Read first: a transfer is withdrawn after it has succeeded, and must not look aborted.
        let successor = *successors.borrow_and_update();
        let Observed { leads_in, leader, has_begun, votes } = running.observe();
        let given_up = *abandoned.borrow_and_update();
        let successor = successor.filter(|_| leads_in.is_some());
        let successor =
            successor.and_then(|node| Some(Leader { node, client: running.member(node)?.client }));
        inner.update_state(|state| {
            if has_begun && state.stage == Stage::Forming {
                state.stage = Stage::Member;
            }
            state.leader = leader;
            (state.gives_way, state.successor) = (successor.is_some(), successor);
            state.votes = votes;
            state.in_grace = running.grace_left((inner.config.clock)()).is_some();
            if state.epoch.map(|epoch| epoch.term) != leads_in || state.epoch == given_up {
                state.epoch = None;
            }
        });

        let to_wait = running.grace_to_wait((inner.config.clock)());
        if let Some(term) = leads_in
            && inner.state.borrow().epoch.is_none()
            && to_wait.is_zero()
        {
            begin(&inner, &running, term).await;
            continue;
        }

        tokio::select! {
            changed = metrics.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            changed = abandoned.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            changed = successors.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            // Not longer, as the timers of the runtime stop while the machine sleeps.
            () = sleep(to_wait.min(LONGEST_SLEEP)), if leads_in.is_some() && !to_wait.is_zero() => {}
        }
    }
}

/// Tries to begin an epoch of this term, in which locks may be granted.
async fn begin(inner: &Inner, running: &Running, term: u64) {
    // No two epochs of this process are the same, whatever cluster they are in: what
    // becomes of a batch of one is never taken for news of another.
    let run = inner.runs.fetch_add(1, Ordering::Relaxed) + 1;
    let epoch = Epoch { term, run };
    if !propose(running, epoch).await {
        return sleep(RETRY).await;
    }

    if inner.config.slots.len() == 1 {
        info!("serving what the disk holds");
    } else if running.advance_grace((inner.config.clock)(), epoch).await {
        info!(term, run, "leading: locks are granted here");
    } else {
        return;
    }
    // The epoch's entry is applied, and with it every earlier change of the level.
    let level = running.replicated_level();
    inner.update_state(|state| {
        (state.epoch, state.in_grace) = (Some(epoch), false);
        state.records = state.records.max(level);
    });
}

/// Whether this epoch has begun.
async fn propose(running: &Running, epoch: Epoch) -> bool {
    // The first leader is a founder.
    let first_token = running.form.as_ref().map_or(1, |form| form.first_token);
    let Epoch { term, run } = epoch;
    running.write(term, Command::Epoch { term, run, first_token }).await
}

impl Cluster {
    /// Abandons an epoch, because a batch of it was refused or nobody knows its fate: what was
    /// decided on top of it is void. The node begins another epoch if it still leads.
    pub fn abandon_epoch(&self, epoch: Epoch) {
        if let Some(running) = self.0.running() {
            running.abandoned.send_replace(Some(epoch));
        }
    }

    /// The older name of [`Self::abandon_epoch`].
    #[doc(hidden)]
    pub fn renounce(&self, epoch: Epoch) {
        self.abandon_epoch(epoch);
    }
}
