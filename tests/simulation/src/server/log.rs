//! The replicated log as the driver sees it.

use bytes::Bytes;
use ticketing_cluster::ClusterState;
use ticketing_engine::{BatchOutcome, Effect, Epoch, Replica, Seq, record};
use ticketing_server::sans_io::Log;
use tokio::sync::watch;

use super::{Node, PendingBatch, with};
use crate::cluster::log::Command;
use crate::context::Context;
use crate::events::NodeEvent;
use crate::mutant::Mutant;
use crate::time::{MILLISECOND, SECOND};
use crate::trace::Line;

/// The proposal timeout of the `LateIsRefused` mutant.
const TIMEOUT: u64 = 5 * SECOND;

/// The log of the process in a slot.
#[derive(Debug)]
pub(super) struct NodeLog {
    process: (u8, u32),
    state: watch::Receiver<ClusterState>,
}

impl NodeLog {
    pub(super) const fn new(process: (u8, u32), state: watch::Receiver<ClusterState>) -> Self {
        Self { process, state }
    }
}

impl Log for NodeLog {
    fn state(&self) -> watch::Receiver<ClusterState> {
        self.state.clone()
    }

    fn replica(&self) -> Option<Replica> {
        with(self.process, |ctx, node| {
            if !ctx.plan.is(Mutant::ForgetsTheTable) {
                return node.replica.clone();
            }
            let mut empty = Replica::new(node.hash_seed);
            if let Some(epoch) = node.replica.progress().epoch {
                empty.begin(epoch.term, epoch, node.replica.progress().first_token);
            }
            empty
        })
    }

    async fn propose(
        &self,
        epoch: Epoch,
        seq: Seq,
        record: Bytes,
        notify: impl FnOnce(BatchOutcome) + Send + Sync + 'static,
    ) {
        with(self.process, |ctx, node| {
            let tokens = record::decode(&record).into_iter().flatten().filter_map(|effect| match effect {
                Effect::Grant { token, .. } | Effect::Share { token, .. } | Effect::HandOff { token, .. } => {
                    Some(token)
                }
                Effect::Release { .. }
                | Effect::Expire { .. }
                | Effect::Renew { .. }
                | Effect::Declare { .. }
                | Effect::Wait { .. }
                | Effect::WaitWithLimit { .. }
                | Effect::Leave { .. }
                | Effect::AddTombstone { .. }
                | Effect::RemoveTombstone { .. } => None,
            });
            let notify = PendingBatch { tokens: tokens.collect(), notify: Box::new(notify) };
            node.server.pending_batches.insert((epoch, seq), notify);
            node.propose_soon(ctx, Command::Batch { epoch, seq, record: record.as_ref().into() });
            if ctx.plan.is(Mutant::LateIsRefused) {
                let late = NodeEvent::BatchOutcome { epoch, seq, outcome: BatchOutcome::Refused };
                ctx.node_in(TIMEOUT, node.slot, node.incarnation, late);
            }
        });
    }

    fn abandon_epoch(&self, epoch: Epoch) {
        with(self.process, |ctx, node| node.epoch_is_void(ctx, epoch));
    }
}

impl Node {
    pub(super) fn propose_soon(&mut self, ctx: &mut Context, command: Command) {
        let worst = if ctx.random.chance(0.02) { 20 * MILLISECOND } else { ctx.plan.outcome_delay };
        let at = ctx.now + ctx.random.between(0, worst);
        self.raft.proposal_at = self.raft.proposal_at.max(at);
        let pause = self.raft.proposal_at - ctx.now;
        ctx.node_in(pause, self.slot, self.incarnation, NodeEvent::Propose(Box::new(command)));
    }

    /// Delivers the outcome of a batch. Only the first one counts.
    pub(crate) fn deliver_outcome(
        &mut self,
        ctx: &mut Context,
        epoch: Epoch,
        seq: Seq,
        outcome: BatchOutcome,
    ) {
        let Some(PendingBatch { tokens, notify }) = self.server.pending_batches.remove(&(epoch, seq)) else {
            return;
        };
        if outcome == BatchOutcome::Applied {
            tokens.into_iter().for_each(|token| ctx.ledger.begins(ctx.now, token));
        } else {
            ctx.note(Line::BatchOutcome { slot: self.slot, epoch, seq, outcome });
        }
        let refused = outcome == BatchOutcome::Refused && ctx.plan.is(Mutant::RefusedIsApplied);
        notify(if refused { BatchOutcome::Applied } else { outcome });
    }
}
