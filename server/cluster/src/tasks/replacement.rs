//! How an emptied slot is filled again, by the leader, without an operator: the
//! process that asks for it gets a node id through the log, catches up as a
//! learner, and then takes the vote of the old node. One at a time.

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
use crate::types::calls::{Join, Joined, encode, kind};
use crate::types::cluster_state::Stage;
use crate::types::raft::{Applied, Command, LogId, Member, NodeId, Types};
use crate::types::report::Report;
use crate::types::slots::Slots;

/// Between two looks at the replacements, if nobody asks before.
const INTERVAL: Duration = Duration::from_millis(100);

/// A node that has acknowledged something within this time is alive.
const ALIVE: Duration = Duration::from_secs(1);

/// A change of the membership that takes longer is looked at anew.
const PATIENCE: Duration = Duration::from_secs(10);

/// A learner that takes no longer for all that is in the log has caught up: it will
/// not hold up a majority that needs it.
const ROUND: Duration = Duration::from_secs(1);

/// How long a slot may be taken over after an operator has asked for it.
const TAKEOVER: Duration = Duration::from_secs(600);

/// What a learner is to have before it votes: all that was in the log when the round began.
struct Round {
    learner: NodeId,
    until: u64,
    began: Instant,
}

/// What a leader knows of its cluster at a moment.
struct Look {
    leads_in: Option<u64>,
    leader: Option<Member>,
    membership_log_id: Option<LogId>,
    is_settled: bool,
    /// One configuration, or two while one replaces the other.
    configs: Vec<BTreeSet<NodeId>>,
    members: Vec<(NodeId, Member)>,
    last_index: u64,
    matched: Vec<(NodeId, u64)>,
    heard: Vec<(NodeId, Duration)>,
}

impl Running {
    fn look(&self) -> Look {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let leads = metrics.state == ServerState::Leader && metrics.vote.committed;
        let heard = metrics.heartbeat.iter().flatten();
        let matched = metrics.replication.iter().flatten();
        Look {
            leads_in: leads.then_some(metrics.current_term),
            leader: metrics.current_leader.and_then(|id| membership.get_node(&id)).cloned(),
            membership_log_id: *metrics.membership_config.log_id(),
            is_settled: metrics.membership_config == metrics.committed_membership_config,
            configs: membership.get_joint_config().clone(),
            members: membership.nodes().map(|(&id, member)| (id, member.clone())).collect(),
            last_index: metrics.last_log_index.unwrap_or(0),
            matched: matched.map(|(&id, at)| (id, at.map_or(0, |at| at.index))).collect(),
            heard: heard.filter_map(|(&id, at)| Some((id, at.as_ref()?.elapsed()))).collect(),
        }
    }

    /// Answers a process that asks for its slot.
    pub(crate) async fn admit(&self, inner: &Inner, join: Join) -> Joined {
        let look = self.look();
        let Some(term) = look.leads_in else { return Joined::NotLeader(look.leader) };
        if inner.stage() != Stage::Member {
            return Joined::NotNow("the cluster has not begun".to_owned());
        }
        let slot = join.member.slot;
        if inner.config.slots.get(slot).is_none() {
            return Joined::NotNow(format!("the cluster has no place number {slot}"));
        }
        if let Some(node) = self.occupant(&look, slot, join.incarnation)
            && look.is_alive(self.node, node)
            && !self.may_be_taken(slot)
        {
            return Joined::NotNow(format!(
                "node {node} fills this place and was alive within the last second"
            ));
        }
        if let Some(why) = self.objection_to(inner, &join.member).await {
            return Joined::NotNow(why);
        }
        let (told, outcome) = oneshot::channel();
        let report = Report::to(move |result| {
            let _ = told.send(result);
        });
        let command = Command::Admit { incarnation: join.incarnation, member: join.member };
        let write = self.raft.write(command).with_leader(term).responder(report);
        if write.await.is_err() {
            return Joined::NotNow("the leader is ending".to_owned());
        }
        match timeout(PATIENCE, outcome).await {
            Ok(Ok(Some(Ok(done)))) => match done.response() {
                Applied::Admitted(node) => {
                    self.replacement_admitted.notify_one();
                    Joined::Admitted { cluster: u128::from_be_bytes(self.identity.0), node: *node }
                }
                Applied::Done | Applied::Skipped => Joined::NotNow("the leader changed its mind".to_owned()),
            },
            _ => Joined::NotNow("the leader cannot reach a majority at the moment".to_owned()),
        }
    }

    /// Who fills a slot, if it is another process than the one that asks.
    fn occupant(&self, look: &Look, slot: u8, incarnation: u128) -> Option<NodeId> {
        let replacement = self.state_machine.registry(|registry| {
            registry
                .replacements()
                .find(|replacement| replacement.member.slot == slot)
                .map(|replacement| (replacement.node, replacement.incarnation))
        });
        match replacement {
            Some((_, admitted)) if admitted == incarnation => None,
            Some((node, _)) if look.members.iter().any(|(id, _)| *id == node) => Some(node),
            _ => look.voter_of(slot),
        }
    }

    fn may_be_taken(&self, slot: u8) -> bool {
        let takeover = self.takeover.lock().unwrap_or_else(PoisonError::into_inner);
        takeover.is_some_and(|(allowed, until)| allowed == slot && Instant::now() < until)
    }

    /// Does the next step towards the membership that the replacements make; true: something was done.
    async fn step(&self, slots: &Slots, round: &mut Option<Round>) -> bool {
        let look = self.look();
        if look.leads_in.is_none() || !look.is_settled {
            return false;
        }
        let Some(voters) = look.configs.last() else { return false };
        if look.configs.len() > 1 {
            info!("finishing a change of the membership that an earlier leader began");
            return self.change(ChangeMembers::ReplaceAllVoters(voters.clone()), &look).await;
        }
        let replacements =
            self.state_machine.registry(|registry| registry.replacements().cloned().collect::<Vec<_>>());
        let learners = look.members.iter().map(|(id, _)| *id).filter(|id| !voters.contains(id));
        let forsaken = learners.filter(|id| !replacements.iter().any(|replacement| replacement.node == *id));
        let forsaken = forsaken.collect::<BTreeSet<_>>();
        if !forsaken.is_empty() {
            return self.change(ChangeMembers::RemoveNodes(forsaken), &look).await;
        }
        let waiting = replacements.into_iter().filter(|replacement| !voters.contains(&replacement.node));
        for replacement in waiting {
            if !look.members.iter().any(|(id, _)| *id == replacement.node) {
                let newcomer = [(replacement.node, replacement.member.clone())].into();
                return self.change(ChangeMembers::AddNodes(newcomer), &look).await;
            }
            if self.promote(&replacement, voters, &look, slots, round).await {
                return true;
            }
        }
        false
    }

    /// Gives a learner that has caught up the vote of the node that it follows.
    async fn promote(
        &self,
        replacement: &Replacement,
        voters: &BTreeSet<NodeId>,
        look: &Look,
        slots: &Slots,
        round: &mut Option<Round>,
    ) -> bool {
        let name = slots.get(replacement.member.slot).map_or("?", |slot| slot.name.as_str());
        let Some(old) = look.voter_of(replacement.member.slot) else {
            warn!(name, "no voter fills this place, so nobody can be followed in it");
            return false;
        };
        if !look.is_alive(self.node, replacement.node) || !look.has_caught_up(replacement.node, round) {
            return false;
        }
        if old == self.node {
            // Whoever leads next gives the slot away.
            if let Some(heir) = self.best_heir() {
                info!(name, heir, "this node is replaced, and hands leadership over before");
                self.hand_over(Duration::from_secs(3), || self.best_heir()).await;
            }
            return false;
        }
        let new =
            voters.iter().copied().filter(|id| *id != old).chain([replacement.node]).collect::<BTreeSet<_>>();
        if new.len() != slots.len() {
            return false;
        }
        let done = self.change(ChangeMembers::ReplaceAllVoters(new), look).await;
        if done {
            info!(name, old, new = replacement.node, "a place is filled again");
        }
        done
    }

    async fn change(&self, change: ChangeMembers<NodeId, Member>, look: &Look) -> bool {
        let (Some(term), same) = (look.leads_in, look.membership_log_id) else { return false };
        let unchanged = [
            Precondition::<Types>::LastMembershipLogId { last_membership_log_id: same },
            Precondition::CommittedLeaderId { committed_leader_id: term.into() },
        ];
        match timeout(PATIENCE, self.raft.change_membership_if(change, false, unchanged)).await {
            Ok(Ok(_)) => true,
            Ok(Err(error)) => {
                warn!(%error, "a change of the membership did not go through");
                false
            }
            Err(_) => {
                warn!("a change of the membership takes long");
                false
            }
        }
    }
}

impl Look {
    /// Whether a node has been heard of lately; the leader itself always is.
    fn is_alive(&self, me: NodeId, node: NodeId) -> bool {
        node == me || self.heard.iter().any(|(id, ago)| *id == node && *ago < ALIVE)
    }

    /// Whether a learner has all that was in the log a moment ago. How much that was does
    /// not matter, but how long it took.
    fn has_caught_up(&self, learner: NodeId, round: &mut Option<Round>) -> bool {
        let matched = self.matched.iter().find(|(id, _)| *id == learner).map_or(0, |(_, index)| *index);
        match round {
            _ if matched >= self.last_index => return true,
            Some(round) if round.learner == learner && matched < round.until => return false,
            Some(round) if round.learner == learner && round.began.elapsed() < ROUND => return true,
            _ => {}
        }
        *round = Some(Round { learner, until: self.last_index, began: Instant::now() });
        false
    }

    /// The voter that fills a slot.
    fn voter_of(&self, slot: u8) -> Option<NodeId> {
        let mut filling = self.members.iter().filter(|(_, member)| member.slot == slot).map(|(id, _)| *id);
        let config = self.configs.last()?;
        filling.find(|id| config.contains(id))
    }
}

impl Cluster {
    /// Lets a new process take a slot for the next ten minutes although the old one
    /// lives. Any node can be asked; it asks the leader.
    ///
    /// # Errors
    /// Why not, in words: another node is down, there is no such slot, no leader.
    pub async fn allow_replacement(&self, slot: &str) -> Result<(), String> {
        let index = self.0.config.slots.index_of(slot);
        let index = index.ok_or_else(|| format!("there is no node {slot:?} in this cluster"))?;
        self.0.ask_leader(kind::REPLACE, encode(&index), async || self.0.allow_takeover(index)).await
    }
}

impl Inner {
    /// Lets a new process take a slot although the old one lives.
    pub(crate) fn allow_takeover(&self, slot: u8) -> Result<(), String> {
        let running = self.running().ok_or("this process is not in a cluster")?;
        let look = running.look();
        if look.leads_in.is_none() {
            return Err("this node does not lead".to_owned());
        }
        let name = &self.config.slots.get(slot).ok_or("there is no such node")?.name;
        let voters = look.configs.iter().flatten().copied();
        let down = voters.filter(|id| !look.is_alive(running.node, *id)).collect::<BTreeSet<_>>();
        let others = down.iter().filter(|id| look.voter_of(slot) != Some(**id)).count();
        if others > 0 || look.configs.len() > 1 || !look.is_settled {
            return Err(format!(
                "another node is down or being replaced: to replace {name} as well would risk the majority"
            ));
        }
        let mut takeover = running.takeover.lock().unwrap_or_else(PoisonError::into_inner);
        *takeover = Some((slot, Instant::now() + TAKEOVER));
        Ok(())
    }
}

/// Says once of each slot that has moved that clients must be told: those that were given the
/// old list find it only through another node.
fn tell_of_moves(slots: &Slots, look: &Look, told: &mut BTreeMap<u8, String>) {
    for (index, slot) in slots.iter().filter(|_| slots.len() > 1) {
        let voter = look.voter_of(index);
        let Some((_, member)) = look.members.iter().find(|(id, _)| Some(*id) == voter) else { continue };
        if slot.client != member.client
            && told.insert(index, member.client.clone()).as_ref() != Some(&member.client)
        {
            warn!(
                name = slot.name,
                client = member.client,
                "clients reach this node at another address than --cluster says here: give them the new list, \
                 and this server at its next restart"
            );
        }
    }
}

/// Runs until it is dropped.
pub(crate) async fn keep(inner: Arc<Inner>, running: Arc<Running>) {
    let (mut round, mut told) = (None, BTreeMap::new());
    loop {
        if !running.step(&inner.config.slots, &mut round).await {
            tokio::select! {
                () = running.replacement_admitted.notified() => {}
                () = sleep(INTERVAL) => {}
            }
        }
        let look = running.look();
        tell_of_moves(&inner.config.slots, &look, &mut told);
        let admitted = |id| running.state_machine.registry(|registry| registry.is_replacement(id));
        running.peers.keep(|node| look.members.iter().any(|(id, _)| *id == node) || admitted(node));
    }
}
