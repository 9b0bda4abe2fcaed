//! Reports the entries and snapshots that nodes apply to the ledger.

use std::fmt::Debug;

use ticketing_cluster::observer::{Change, Command};
use ticketing_engine::Replica;
use ticketing_kernel::Pid;

use super::{current, durability, with};
use crate::ledger::log::describe;
use crate::plan::Checkers;
use crate::trace;

/// Each node encodes and decodes its table after one in this many entries.
const ROUND_TRIP_INTERVAL: u64 = 256;

pub(crate) fn observe(index: u64, change: Change, replica: &Replica, metadata: &dyn Debug) {
    let Some(slot) = current() else { return };
    let mut crashes = false;
    with(slot, |ctx, node| {
        // Nodes that apply an entry later reach the same state, so they are only sampled.
        let is_checked = ctx.ledger.is_new(index) || index % 16 == u64::from(node.slot);
        if ctx.plan.checkers == Checkers::All
            && (is_checked || matches!(change, Change::Snapshot))
            && let Err(invariant) = replica.check()
        {
            ctx.ledger.fail("Invariant", format!("node {}: violated: {invariant}", node.slot));
        }
        let local = node.clock.at(ctx.now);
        if ctx.plan.checkers == Checkers::All && index % ROUND_TRIP_INTERVAL == u64::from(node.slot) {
            ctx.ledger.check_round_trip(local, replica.table());
        }
        if !matches!(&change, Change::Applied(entry) | Change::Skipped(entry) if matches!(entry.command, Command::Batch { .. }))
        {
            ctx.ledger.check_metadata((index, node.slot), format!("{metadata:?}"));
        }
        let (entry, counts) = match change {
            Change::Applied(entry) => (entry, true),
            Change::Skipped(entry) => (entry, false),
            Change::Snapshot => {
                trace::note(format_args!("snapshot of entry {index}"));
                ctx.ledger.count.purges += u64::from(node.server.cluster.is_some());
                ctx.ledger.check_snapshot((ctx.now, local), (index, node.slot), replica);
                return ctx.ledger.installed(ctx.now, (index, node.slot), replica);
            }
        };
        if ctx.ledger.is_new(index) {
            trace::note(format_args!(
                "entry {index} of term {}: {}",
                entry.term,
                describe(&entry.command, counts)
            ));
            durability::check_commit(ctx, index, entry.term, &entry.command);
            crashes = ctx.crash_at.take_if(|matches| matches(&entry.command)).is_some();
            if crashes || entry.command == Command::Plan {
                ctx.controller.unpark();
            }
        }
        ctx.ledger.applied(ctx.now, (index, node.slot), &entry, counts, replica);
        node.server.committing_since = node.server.committing_since.map(|_| ctx.now);
        if counts && matches!(entry.command, Command::Epoch { .. }) {
            node.server.epoch_table = Some(replica.table().clone());
        }
        if crashes {
            trace::note("crash point");
            ctx.crashed = Some(node.slot);
            node.ended();
        }
    });
    if let Some(pid) = Pid::current().filter(|_| crashes) {
        pid.kill();
    }
}
