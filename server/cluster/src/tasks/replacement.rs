//! Automatic replacement of a member that has lost its state. The leader allocates a node ID for
//! the new process through the log, adds it as a learner, and once it has caught up, promotes it to
//! replace the old voter. Members are replaced one at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use openraft::{ChangeMembers, Precondition, ServerState};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::node::{Cluster, Inner, Running};
use crate::state::registry::Replacement;
use crate::types::calls::{JoinRequest, JoinResponse, encode, kind};
use crate::types::cluster_state::Stage;
use crate::types::raft::{Applied, Command, LogId, Member, NodeId, Types};
use crate::types::report::Report;
use crate::types::slots::Slots;

/// Interval between checks for pending replacements. An admission triggers a check immediately.
const INTERVAL: Duration = Duration::from_millis(100);

/// A node that has acknowledged something within this time is alive.
const LIVENESS_WINDOW: Duration = Duration::from_secs(1);

/// Timeout of a membership change, after which the membership is evaluated again.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A learner that completes a catch-up round within this time has caught up, and will not delay a
/// quorum that needs it.
const MAX_ROUND: Duration = Duration::from_secs(1);

/// How long an operator's permission to replace a live node remains valid.
const TAKEOVER_WINDOW: Duration = Duration::from_secs(600);

/// A catch-up round: the learner must replicate all entries that were in the log when the round started.
struct Round {
    learner: NodeId,
    until: u64,
    began: Instant,
}

/// A snapshot of the Raft metrics that replacement needs.
struct MembershipView {
    leader_term: Option<u64>,
    leader: Option<Member>,
    membership_log_id: Option<LogId>,
    is_settled: bool,
    /// One voter set, or two during joint consensus.
    configs: Vec<BTreeSet<NodeId>>,
    members: Vec<(NodeId, Member)>,
    last_index: u64,
    matched: Vec<(NodeId, u64)>,
    last_ack: Vec<(NodeId, Duration)>,
}

impl Running {
    fn view(&self) -> MembershipView {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let is_leader = metrics.state == ServerState::Leader && metrics.vote.committed;
        let last_ack = metrics.heartbeat.iter().flatten();
        let matched = metrics.replication.iter().flatten();
        MembershipView {
            leader_term: is_leader.then_some(metrics.current_term),
            leader: metrics.current_leader.and_then(|id| membership.get_node(&id)).cloned(),
            membership_log_id: *metrics.membership_config.log_id(),
            is_settled: metrics.membership_config == metrics.committed_membership_config,
            configs: membership.get_joint_config().clone(),
            members: membership.nodes().map(|(&id, member)| (id, member.clone())).collect(),
            last_index: metrics.last_log_index.unwrap_or(0),
            matched: matched.map(|(&id, at)| (id, at.map_or(0, |at| at.index))).collect(),
            last_ack: last_ack.filter_map(|(&id, at)| Some((id, at.as_ref()?.elapsed()))).collect(),
        }
    }

    /// Handles a join request.
    pub(crate) async fn admit(&self, inner: &Inner, join: JoinRequest) -> JoinResponse {
        let view = self.view();
        let Some(term) = view.leader_term else { return JoinResponse::NotLeader(view.leader) };
        if inner.stage() != Stage::Member {
            return JoinResponse::NotNow("the cluster is not initialized yet".to_owned());
        }
        let slot = join.member.slot;
        if inner.config.slots.get(slot).is_none() {
            return JoinResponse::NotNow(format!("the cluster has no member with index {slot}"));
        }
        if let Some(node) = self.occupant(&view, slot, join.incarnation)
            && view.is_alive(self.node, node)
            && !self.may_be_taken(slot)
        {
            return JoinResponse::NotNow(format!(
                "this member is already running as node {node}, which responded within the last second"
            ));
        }
        if let Some(why) = self.rejection_reason(inner, &join.member).await {
            return JoinResponse::NotNow(why);
        }
        let (warned, outcome) = oneshot::channel();
        let report = Report::to(move |result| {
            let _ = warned.send(result);
        });
        let command = Command::Admit { incarnation: join.incarnation, member: join.member };
        let write = self.raft.write(command).with_leader(term).responder(report);
        if write.await.is_err() {
            return JoinResponse::NotNow("the leader is shutting down".to_owned());
        }
        match timeout(TIMEOUT, outcome).await {
            Ok(Ok(Some(Ok(done)))) => match done.response() {
                Applied::Admitted(node) => {
                    self.replacement_admitted.notify_one();
                    JoinResponse::Admitted { cluster: u128::from_be_bytes(self.identity.0), node: *node }
                }
                Applied::Done | Applied::Skipped => {
                    JoinResponse::NotNow("the admission was not applied".to_owned())
                }
            },
            _ => JoinResponse::NotNow("the leader cannot reach a quorum".to_owned()),
        }
    }

    /// The member's current node, unless that is the requesting process.
    fn occupant(&self, view: &MembershipView, slot: u8, incarnation: u128) -> Option<NodeId> {
        let replacement = self.state_machine.registry(|registry| {
            registry
                .replacements()
                .find(|replacement| replacement.member.slot == slot)
                .map(|replacement| (replacement.node, replacement.incarnation))
        });
        match replacement {
            Some((_, admitted)) if admitted == incarnation => None,
            Some((node, _)) if view.members.iter().any(|(id, _)| *id == node) => Some(node),
            _ => view.voter_of(slot),
        }
    }

    fn may_be_taken(&self, slot: u8) -> bool {
        let takeover = self.takeover.lock().unwrap_or_else(PoisonError::into_inner);
        takeover.is_some_and(|(allowed, until)| allowed == slot && Instant::now() < until)
    }

    /// Takes the next step towards a membership that includes all replacements. Returns whether it
    /// made progress.
    async fn step(&self, slots: &Slots, round: &mut Option<Round>) -> bool {
        let view = self.view();
        if view.leader_term.is_none() || !view.is_settled {
            return false;
        }
        let Some(voters) = view.configs.last() else { return false };
        if view.configs.len() > 1 {
            info!("completing a membership change started by an earlier leader");
            return self.change(ChangeMembers::ReplaceAllVoters(voters.clone()), &view).await;
        }
        let replacements =
            self.state_machine.registry(|registry| registry.replacements().cloned().collect::<Vec<_>>());
        let learners = view.members.iter().map(|(id, _)| *id).filter(|id| !voters.contains(id));
        let stale_learners =
            learners.filter(|id| !replacements.iter().any(|replacement| replacement.node == *id));
        let stale_learners = stale_learners.collect::<BTreeSet<_>>();
        if !stale_learners.is_empty() {
            return self.change(ChangeMembers::RemoveNodes(stale_learners), &view).await;
        }
        let waiting = replacements.into_iter().filter(|replacement| !voters.contains(&replacement.node));
        for replacement in waiting {
            if !view.members.iter().any(|(id, _)| *id == replacement.node) {
                let learner = [(replacement.node, replacement.member.clone())].into();
                return self.change(ChangeMembers::AddNodes(learner), &view).await;
            }
            if self.promote(&replacement, voters, &view, slots, round).await {
                return true;
            }
        }
        false
    }

    /// Promotes a learner that has caught up, and removes the voter that it replaces.
    async fn promote(
        &self,
        replacement: &Replacement,
        voters: &BTreeSet<NodeId>,
        view: &MembershipView,
        slots: &Slots,
        round: &mut Option<Round>,
    ) -> bool {
        let name = slots.get(replacement.member.slot).map_or("?", |slot| slot.name.as_str());
        let Some(old) = view.voter_of(replacement.member.slot) else {
            warn!(name, "cannot replace member: no voter has this name");
            return false;
        };
        if !view.is_alive(self.node, replacement.node) || !view.has_caught_up(replacement.node, round) {
            return false;
        }
        if old == self.node {
            // The next leader performs the replacement.
            if let Some(target) = self.best_transfer_target() {
                info!(name, heir = target, "transferring leadership before this node is replaced");
                self.hand_over(Duration::from_secs(3), || self.transfer_targets()).await;
            }
            return false;
        }
        let new =
            voters.iter().copied().filter(|id| *id != old).chain([replacement.node]).collect::<BTreeSet<_>>();
        if new.len() != slots.len() {
            return false;
        }
        let done = self.change(ChangeMembers::ReplaceAllVoters(new), view).await;
        if done {
            info!(name, old, new = replacement.node, "member replaced");
        }
        done
    }

    async fn change(&self, change: ChangeMembers<NodeId, Member>, view: &MembershipView) -> bool {
        let (Some(term), same) = (view.leader_term, view.membership_log_id) else { return false };
        let unchanged = [
            Precondition::<Types>::LastMembershipLogId { last_membership_log_id: same },
            Precondition::CommittedLeaderId { committed_leader_id: term.into() },
        ];
        match timeout(TIMEOUT, self.raft.change_membership_if(change, false, unchanged)).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => {
                warn!(%error, "membership change failed");
                false
            }
            Err(_) => {
                warn!("membership change timed out");
                false
            }
        }
    }
}

impl MembershipView {
    /// Whether `node` has acknowledged a message recently. The leader itself is always alive.
    fn is_alive(&self, me: NodeId, node: NodeId) -> bool {
        node == me || self.last_ack.iter().any(|(id, ago)| *id == node && *ago < LIVENESS_WINDOW)
    }

    /// Whether a learner has caught up. The criterion is the duration of its last round, not the
    /// number of entries.
    fn has_caught_up(&self, learner: NodeId, round: &mut Option<Round>) -> bool {
        let matched = self.matched.iter().find(|(id, _)| *id == learner).map_or(0, |(_, index)| *index);
        match round {
            _ if matched >= self.last_index => return true,
            Some(round) if round.learner == learner && matched < round.until => return false,
            Some(round) if round.learner == learner && round.began.elapsed() < MAX_ROUND => return true,
            _ => {}
        }
        *round = Some(Round { learner, until: self.last_index, began: Instant::now() });
        false
    }

    /// The voter of a member.
    fn voter_of(&self, slot: u8) -> Option<NodeId> {
        let mut filling = self.members.iter().filter(|(_, member)| member.slot == slot).map(|(id, _)| *id);
        let config = self.configs.last()?;
        filling.find(|id| config.contains(id))
    }
}

impl Cluster {
    /// Allows a new process to replace the member `slot` within the next ten minutes, even though
    /// its current node is alive. Any node forwards this to the leader.
    ///
    /// # Errors
    /// A message for the operator: another node is down, the member does not exist, or there is no leader.
    pub async fn allow_replacement(&self, slot: &str) -> Result<(), String> {
        let index = self.0.config.slots.index_of(slot);
        let index = index.ok_or_else(|| format!("no member of this cluster is named {slot:?}"))?;
        self.0.ask_leader(kind::REPLACE, encode(&index), async || self.0.allow_takeover(index)).await
    }
}

impl Inner {
    /// The leader's part of [`Cluster::allow_replacement`].
    pub(crate) fn allow_takeover(&self, slot: u8) -> Result<(), String> {
        let running = self.running().ok_or("this process is not in a cluster")?;
        let view = running.view();
        if view.leader_term.is_none() {
            return Err("this node is not the leader".to_owned());
        }
        let name = &self.config.slots.get(slot).ok_or("there is no such node")?.name;
        let voters = view.configs.iter().flatten().copied();
        let down = voters.filter(|id| !view.is_alive(running.node, *id)).collect::<BTreeSet<_>>();
        let others = down.iter().filter(|id| view.voter_of(slot) != Some(**id)).count();
        if others > 0 {
            return Err(format!("another node is down: replacing {name} as well would risk the quorum"));
        }
        if view.configs.len() > 1 || !view.is_settled {
            return Err(format!("a membership change is in progress: replace {name} when it has completed"));
        }
        let mut takeover = running.takeover.lock().unwrap_or_else(PoisonError::into_inner);
        *takeover = Some((slot, Instant::now() + TAKEOVER_WINDOW));
        Ok(())
    }
}

/// Warns once per member whose client address has changed. Clients with the old address list can
/// find it only through another node.
fn warn_of_address_changes(slots: &Slots, view: &MembershipView, warned: &mut BTreeMap<u8, String>) {
    for (index, slot) in slots.iter().filter(|_| slots.len() > 1) {
        let voter = view.voter_of(index);
        let Some((_, member)) = view.members.iter().find(|(id, _)| Some(*id) == voter) else { continue };
        if slot.client != member.client
            && warned.insert(index, member.client.clone()).as_ref() != Some(&member.client)
        {
            warn!(
                name = slot.name,
                client = member.client,
                "this member's client address differs from --cluster: update the clients' address list, and this \
                 server's --cluster at its next restart"
            );
        }
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, running: Arc<Running>) {
    let (mut round, mut warned) = (None, BTreeMap::new());
    loop {
        if !running.step(&inner.config.slots, &mut round).await {
            tokio::select! {
                () = running.replacement_admitted.notified() => {}
                () = sleep(INTERVAL) => {}
            }
        }
        let view = running.view();
        warn_of_address_changes(&inner.config.slots, &view, &mut warned);
        let admitted = |id| running.state_machine.registry(|registry| registry.is_replacement(id));
        running.peers.retain(|node| view.members.iter().any(|(id, _)| *id == node) || admitted(node));
    }
}
