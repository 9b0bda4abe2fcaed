//! Records what clients observe, for a second checker that knows nothing about the simulation.

use std::collections::BTreeMap;

use ticketing_history::{Call, Event, History, Note, Op, Outcome, Returned, Rules, Sent, Violation, check};

use crate::ledger::Ledger;
use crate::time::Time;

/// An upper bound on the relative drift of any two clocks, in parts per million.
const DRIFT_PPM: u32 = 13_000;

#[derive(Debug, Default)]
pub(crate) struct Record {
    history: History,
    /// Acquires that were sent.
    sent: u64,
    /// The index of each acquire, by owner.
    acquires: BTreeMap<u64, usize>,
}

impl Record {
    /// Records the invocation of a request and returns its index. An acquire's ID is its owner.
    pub(crate) fn begins(
        &mut self,
        now: Time,
        client: (u8, u32),
        key: &str,
        call: Call,
        id: Option<u64>,
    ) -> usize {
        let index = self.history.ops.len();
        self.acquires.extend(id.map(|owner| (owner, index)));
        let id = id.unwrap_or(index as u64);
        let process = u64::from(client.0) << 32 | u64::from(client.1);
        let key = key.to_owned();
        self.history.ops.push(Op { id, process, sent: None, key, call, invoked: now, returned: None });
        index
    }

    /// The index of this owner's acquire.
    pub(crate) fn acquire_of(&self, owner: u64) -> Option<usize> {
        self.acquires.get(&owner).copied()
    }

    /// When a request started.
    pub(crate) fn invoked(&self, index: usize) -> Time {
        self.history.ops[index].invoked
    }

    /// Records that an acquire was sent.
    pub(crate) fn submitted(&mut self, owner: u64, connection: u64) {
        self.sent += 1;
        let index = self.acquires.get(&owner);
        if let Some(op) = index.and_then(|&index| self.history.ops.get_mut(index)) {
            op.sent = Some(Sent { connection, order: self.sent });
        }
    }

    /// Records that an attach was sent.
    pub(crate) fn reattached(&mut self, owner: u64) {
        let op = self.acquires.get(&owner).and_then(|&index| self.history.ops.get_mut(index));
        if let Some(Op { call: Call::Acquire { reattached, .. }, .. }) = op {
            *reattached = true;
        }
    }

    /// Records the outcome of a request. The first one counts, because a late response to an
    /// abandoned request reaches no caller.
    pub(crate) fn ends(&mut self, now: Time, index: usize, outcome: Outcome) {
        if let Some(op) = self.history.ops.get_mut(index) {
            op.returned.get_or_insert(Returned { at: now, outcome });
        }
    }

    pub(crate) fn died(&mut self, now: Time, client: (u8, u32)) {
        let process = u64::from(client.0) << 32 | u64::from(client.1);
        self.history.notes.push(Note { from: now, to: now, event: Event::Died { process } });
    }

    /// Runs the history checker without time bounds. The ledger checks those, because it knows the faults.
    pub(crate) fn violations(&self, ledger: &Ledger, dense: bool) -> Vec<Violation> {
        let rules = Rules {
            late_answer: None,
            late_expiry: None,
            busy: true,
            dense,
            lost_grants: ledger.lost_grants(),
            // The ledger identifies each such grant, and includes it above.
            expirations: 0,
            drift_ppm: DRIFT_PPM,
        };
        check(&self.history, &rules)
    }
}
