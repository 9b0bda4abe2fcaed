//! Starts and ends epochs as a node gains and loses leadership.

use ticketing_cluster::{ClusterState, Leader, Stage};
use ticketing_engine::Epoch;
use ticketing_peer::ClusterId;

use super::{Node, address};
use crate::cluster::log::Command;
use crate::context::Context;
use crate::events::NodeEvent;
use crate::mutant::Mutant;
use crate::time::{MILLISECOND, SECOND};
use crate::trace::Line;

/// The delay before a failed epoch proposal is retried.
const RETRY: u64 = 5 * MILLISECOND;

/// The timeout of an epoch proposal.
const TIMEOUT: u64 = 5 * SECOND;

impl Node {
    /// Rereads the leadership state, which may have changed.
    pub(crate) fn refresh_leadership(&mut self, ctx: &mut Context) {
        let is_voter = ctx.members.is_voter(self.id);
        let leader = self
            .raft
            .leader
            .and_then(|slot| Some(Leader { node: ctx.members.voter_of(slot)?, client: address(slot) }));
        let node = is_voter.then_some(self.id);
        let records = self.release.records;
        self.change_state(|state| {
            state.node = node;
            state.stage = if is_voter { Stage::Member } else { Stage::Blank };
            state.identity = is_voter.then_some(ClusterId([7; 16]));
            state.leader = leader;
            state.records = records;
        });
        let epoch = self.epoch_now();
        if let Some(epoch) = epoch.filter(|epoch| Some(epoch.term) != self.leader_term())
            && !ctx.plan.is(Mutant::DeafToDeposition)
        {
            self.end_epoch(ctx, epoch);
        }
        self.seek_epoch(ctx);
    }

    /// Publishes to the driver which records it may write.
    pub(crate) fn publish_records(&self) {
        let records = self.release.records;
        self.change_state(|state| state.records = records);
    }

    /// The term in which this node is the leader.
    fn leader_term(&self) -> Option<u64> {
        self.raft.leading.is_some().then_some(self.raft.term)
    }

    fn epoch_now(&self) -> Option<Epoch> {
        self.server.state.borrow().epoch
    }

    /// Updates the state that the driver sees.
    fn change_state(&self, change: impl FnOnce(&mut ClusterState)) {
        self.server.state.send_if_modified(|state| {
            let before = state.clone();
            change(state);
            *state != before
        });
    }

    /// Proposes an epoch if this node is the leader and has none.
    fn seek_epoch(&mut self, ctx: &mut Context) {
        let Some(term) = self.leader_term() else { return };
        if self.epoch_now().is_some() || self.server.asked || self.server.draining {
            return;
        }
        let last = self.server.last.filter(|last| last.term == term);
        if ctx.plan.is(Mutant::OneEpochATerm) && last.is_some() {
            return;
        }
        let epoch = Epoch { term, run: last.map_or(1, |last| last.run + 1) };
        self.server.last = Some(epoch);
        self.server.asked = true;
        self.propose_soon(ctx, Command::Epoch { epoch, first_token: ctx.plan.first_token });
        ctx.node_in(TIMEOUT, self.slot, self.incarnation, NodeEvent::Epoch { epoch, begun: false });
        if ctx.plan.is(Mutant::EpochAtElection) {
            self.begin_epoch(ctx, epoch);
        }
    }

    /// Handles the outcome of an epoch proposal.
    pub(crate) fn epoch(&mut self, ctx: &mut Context, epoch: Epoch, begun: bool) {
        if !self.server.asked || self.server.last != Some(epoch) {
            return;
        }
        self.server.asked = false;
        if !begun {
            return ctx.node_in(RETRY, self.slot, self.incarnation, NodeEvent::Leads);
        }
        if self.leader_term() == Some(epoch.term) {
            self.begin_epoch(ctx, epoch);
        } else {
            // It may be the leader again, in a later term.
            self.seek_epoch(ctx);
        }
    }

    fn begin_epoch(&mut self, ctx: &mut Context, epoch: Epoch) {
        if self.epoch_now() == Some(epoch) {
            return;
        }
        self.change_state(|state| state.epoch = Some(epoch));
        self.server.leading_since = ctx.now;
        ctx.ledger.count.epochs += 1;
        ctx.note(Line::EpochBegan { slot: self.slot, epoch, held: self.replica.table().held() });
    }

    fn end_epoch(&mut self, ctx: &mut Context, epoch: Epoch) {
        ctx.note(Line::EpochEnded { slot: self.slot, epoch });
        self.change_state(|state| state.epoch = None);
    }

    /// The driver abandoned an epoch. If the node is still the leader, it starts another.
    pub(super) fn epoch_is_void(&mut self, ctx: &mut Context, epoch: Epoch) {
        if self.epoch_now() == Some(epoch) {
            self.end_epoch(ctx, epoch);
            ctx.node_in(0, self.slot, self.incarnation, NodeEvent::Leads);
        }
    }
}
