//! Leadership epochs. An epoch starts once the leader has applied an entry of its own term, after
//! which no entry of an earlier leader can take effect.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use ticketing_engine::Epoch;
use tokio::time::sleep;
use tracing::info;

use crate::node::{Cluster, Inner, Running, lock};
use crate::state::observer::RESTORE_OBSERVER;
use crate::types::cluster_state::{Leader, Stage};
use crate::types::raft::Command;
use crate::types::tokens::wall_clock_token;

/// Delay between attempts. openraft rejects writes until a new leader has heard from a quorum.
const RETRY: Duration = Duration::from_millis(5);

/// Maximum time between reads of the process clock, which keeps running during suspend.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// A snapshot of the Raft metrics.
struct Observed {
    /// The term in which this node is the leader.
    leader_term: Option<u64>,
    leader: Option<Leader>,
    has_begun: bool,
    /// Whether this node is a voter in every active configuration.
    votes: bool,
}

impl Running {
    fn observe(&self) -> Observed {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();

        let is_leader = metrics.state == ServerState::Leader && metrics.vote.is_committed();
        let leader = metrics.current_leader.and_then(|node| {
            let member = self.relocations.locate(node, membership.get_node(&node)?);
            // A new node replays the log of a former standalone server from its start.
            (node == self.node || !member.is_standalone())
                .then_some(Leader { node, client: member.client.clone() })
        });
        let has_begun = membership.voter_ids().next().is_some();
        let votes = membership.get_joint_config().iter().all(|voters| voters.contains(&self.node));

        Observed {
            leader_term: is_leader.then_some(metrics.vote.leader_id.term),
            leader,
            has_begun,
            votes: has_begun && votes,
        }
    }
}

/// Keeps the epoch and the leader in the cluster state up to date. Runs until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, running: Arc<Running>) {
    let mut raft_changes = running.raft_changes.clone();
    let mut abandoned = running.abandoned.subscribe();
    let mut successors = running.handover.successor.subscribe();
    loop {
        // Read first: a transfer is withdrawn after it has succeeded, and must not look aborted.
        let successor = *successors.borrow_and_update();
        let Observed { leader_term, leader, has_begun, votes } = running.observe();
        if leader.as_ref().is_some_and(|leader| leader.node != running.node) {
            lock(&inner.fitness).secrets.follow();
        }
        let abandoned_epoch = *abandoned.borrow_and_update();
        let successor = successor.filter(|_| leader_term.is_some());
        let successor =
            successor.and_then(|node| Some(Leader { node, client: running.member(node)?.client.clone() }));
        inner.update_state(|state| {
            if has_begun && state.stage == Stage::Forming {
                state.stage = Stage::Member;
            }
            state.leader = leader;
            (state.gives_way, state.successor) = (successor.is_some(), successor);
            state.votes = votes;
            state.in_grace = running.grace_left((inner.config.clock)()).is_some();
            if state.epoch.map(|epoch| epoch.term) != leader_term || state.epoch == abandoned_epoch {
                state.epoch = None;
            }
        });

        if let Some(term) = leader_term
            && !running.has_current_level()
        {
            if !running.raise_level(&inner, term).await {
                sleep(RETRY).await;
            }
            continue;
        }

        let to_wait = running.grace_to_wait((inner.config.clock)());
        if let Some(term) = leader_term
            && inner.state.borrow().epoch.is_none()
            && to_wait.is_zero()
        {
            start_epoch(&inner, &running, term).await;
            continue;
        }

        tokio::select! {
            changed = raft_changes.changed() => {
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
            // The sleep is capped because the runtime's timers stop during suspend.
            () = sleep(to_wait.min(MAX_SLEEP)), if leader_term.is_some() && !to_wait.is_zero() => {}
        }
    }
}

/// Tries to start an epoch in `term`, so that locks can be granted.
async fn start_epoch(inner: &Inner, running: &Running, term: u64) {
    // Epochs are unique within a process, even across clusters, so the outcome of a batch is never
    // attributed to another epoch.
    let run = inner.runs.fetch_add(1, Ordering::Relaxed) + 1;
    let epoch = Epoch { term, run };
    if !propose(running, epoch).await {
        return sleep(RETRY).await;
    }

    if inner.config.is_standalone() {
        info!("recovery complete; serving requests");
    } else if running.advance_grace((inner.config.clock)(), epoch).await {
        info!(term, run, "became leader; serving requests");
    } else {
        return;
    }
    inner.update_state(|state| (state.epoch, state.in_grace) = (Some(epoch), false));
}

/// Proposes the entry that starts `epoch`. Returns whether it was applied.
async fn propose(running: &Running, epoch: Epoch) -> bool {
    // The first leader is a founder.
    let first_token = running.form.as_ref().map_or(1, |form| form.first_token);
    // No node can detect that the directories were restored from a copy, so an epoch skips every token that could
    // have been issued since. A wrong clock is ignored, because the log keeps the tokens increasing without it.
    let clock = if fault!(NewClusterReusesTokens) { 0 } else { wall_clock_token().unwrap_or(0) };
    let first_token = first_token.max(clock);
    let Epoch { term, run } = epoch;
    running.write(term, Command::Epoch { term, run, first_token }).await
}

impl Cluster {
    /// Reports that the engine's task has run. Call it at least every [`ENGINE_INTERVAL`](crate::ENGINE_INTERVAL), even
    /// if the task is idle.
    pub fn engine_ran(&self) {
        self.0.engine.engine_ran();
    }

    /// Completes when the engine hangs: it has stopped running while this node was the leader, and has not run
    /// since. Only one task may wait for this.
    pub async fn engine_hung(&self) {
        self.0.engine.hung().await;
    }

    /// Reports that the restore of an epoch's engine has advanced. It blocks the engine's task, so without
    /// these reports a leader with a large table would count as hung, and so would each of its successors.
    pub fn restore_advanced(&self) {
        self.0.engine.restore_advanced();
        if let Some(observe) = RESTORE_OBSERVER.get() {
            observe();
        }
    }

    /// Abandons an epoch because one of its batches was rejected or has an unknown outcome, which
    /// invalidates all later decisions. The node starts a new epoch if it is still the leader.
    pub fn abandon_epoch(&self, epoch: Epoch) {
        if let Some(running) = self.0.running() {
            running.abandoned.send_replace(Some(epoch));
        }
    }
}
