//! Applies committed entries to the production replica, on the node's own clock.

use ticketing_engine::{ApplyError, BatchOutcome, Replica};

use super::log::{Command, Entry};
use crate::context::Context;
use crate::mutant::Mutant;
use crate::server::{Node, Saved};

impl Node {
    /// Applies the committed entries that this node has.
    pub(crate) fn apply(&mut self, ctx: &mut Context) {
        let end = self.raft.committed.min(self.raft.log.last());
        while self.raft.applied < end {
            let index = self.raft.applied + 1;
            let Some(entry) = self.raft.log.get(index).cloned() else { return };
            self.raft.applied = index;
            let counts = match self.apply_entry(ctx, &entry) {
                Ok(counts) => counts,
                Err(broken) => {
                    return ctx
                        .ledger
                        .fail("Replica", format!("node {}, entry {index}: {broken}", self.slot));
                }
            };
            // Nodes that apply the entry later reach the same state, so they are only sampled.
            if ctx.ledger.is_new(index) || index % 16 == u64::from(self.slot) {
                self.check_replica(ctx);
            }
            let Context { now, ledger, trace, members, .. } = ctx;
            ledger.lagging = members.lagging();
            ledger.applied(*now, trace, (index, self.slot), &entry, counts, &self.replica);
            if let Some(waiting) = self.raft.waiting.remove(&index) {
                self.report_outcome(
                    ctx,
                    waiting,
                    if counts { BatchOutcome::Applied } else { BatchOutcome::Refused },
                );
            }
        }
        if self.raft.applied - self.raft.log.base() > 2 * ctx.plan.log_kept {
            self.save(ctx);
            self.raft.log.purge(self.raft.applied - ctx.plan.log_kept);
        }
    }

    /// Checks the invariants of the applied state.
    pub(crate) fn check_replica(&self, ctx: &mut Context) {
        if ctx.checks
            && let Err(invariant) = self.replica.check()
        {
            ctx.ledger.fail("Invariant", format!("node {}: violated: {invariant}", self.slot));
        }
    }

    fn apply_entry(&mut self, ctx: &Context, entry: &Entry) -> Result<bool, ApplyError> {
        match &*entry.command {
            Command::Epoch { epoch, first_token } => Ok(self.replica.begin(entry.term, *epoch, *first_token)),
            Command::Batch { epoch, seq, record } => {
                let any = ctx.plan.is(Mutant::AnySequence);
                let seq = if any { self.replica.progress().batches + 1 } else { *seq };
                self.replica.apply(self.local(ctx), entry.term, *epoch, seq, record)
            }
        }
    }

    /// Persists the applied state, if the node has a disk.
    pub(crate) fn save(&mut self, ctx: &Context) {
        if ctx.plan.durable {
            let (index, table, progress) = (self.raft.applied, self.snapshot(ctx), self.replica.progress());
            self.saved = Some(Saved { index, table, ages: ctx.ledger.ages(ctx.now, self.slot), progress });
        }
    }

    /// Restores the persisted state, on the new incarnation's clock.
    pub(crate) fn load(&mut self, ctx: &mut Context) {
        self.raft.applied = 0;
        self.replica = Replica::new(self.hash_seed);
        if let Some(saved) = &self.saved {
            match ticketing_engine::Table::read(self.local(ctx), self.hash_seed, &saved.table) {
                Ok(table) => self.replica = Replica::restore(table, saved.progress),
                Err(bad) => ctx.ledger.fail("Snapshot", format!("cannot be read from disk: {bad}")),
            }
            self.raft.applied = saved.index;
            self.check_replica(ctx);
        }
        let ages = self.saved.as_ref().map_or(&[][..], |saved| &saved.ages);
        ctx.ledger.resumed(ctx.now, self.slot, ages);
        self.raft.committed = self.raft.applied;
    }
}
