//! What the clients see, as a history: for a second judge, who knows nothing of the
//! simulation and believes nothing but what clients saw.

use std::collections::BTreeMap;

use ticketing_history::{Call, Event, History, Note, Op, Outcome, Returned, Rules, Sent, Violation, check};

use crate::ledger::Ledger;
use crate::time::Time;

/// More than what any two clocks of a run differ by, in millionths.
const DRIFT_PPM: u32 = 13_000;

#[derive(Debug, Default)]
pub(crate) struct Record {
    history: History,
    /// Acquires that were sent.
    sent: u64,
    /// The place of each acquire, by its owner.
    acquires: BTreeMap<u64, usize>,
}

impl Record {
    /// A request begins; returns its place. An acquire has its owner for an id.
    pub(crate) fn begins(
        &mut self,
        now: Time,
        client: (u8, u32),
        key: &str,
        call: Call,
        id: Option<u64>,
    ) -> usize {
        let place = self.history.ops.len();
        self.acquires.extend(id.map(|owner| (owner, place)));
        let id = id.unwrap_or(place as u64);
        let process = u64::from(client.0) << 32 | u64::from(client.1);
        let key = key.to_owned();
        self.history.ops.push(Op { id, process, sent: None, key, call, invoked: now, returned: None });
        place
    }

    /// An acquire leaves its client.
    pub(crate) fn submitted(&mut self, owner: u64, connection: u64) {
        self.sent += 1;
        let place = self.acquires.get(&owner);
        if let Some(op) = place.and_then(|&place| self.history.ops.get_mut(place)) {
            op.sent = Some(Sent { connection, order: self.sent });
        }
    }

    /// A request that is recorded ends. The first word counts: what comes late to one
    /// that was given up comes to nobody.
    pub(crate) fn ends(&mut self, now: Time, place: usize, outcome: Outcome) {
        if let Some(op) = self.history.ops.get_mut(place) {
            op.returned.get_or_insert(Returned { at: now, outcome });
        }
    }

    pub(crate) fn died(&mut self, now: Time, client: (u8, u32)) {
        let process = u64::from(client.0) << 32 | u64::from(client.1);
        self.history.notes.push(Note { from: now, to: now, event: Event::Died { process } });
    }

    /// The second judgement. Nothing is promised about times, which the ledger knows
    /// better: it knows the faults.
    pub(crate) fn violations(&self, ledger: &Ledger) -> Vec<Violation> {
        let rules = Rules {
            late_answer: None,
            late_expiry: None,
            busy: true,
            dense: true,
            lost_grants: ledger.lost_grants(),
            drift_ppm: DRIFT_PPM,
        };
        check(&self.history, &rules)
    }

    pub(crate) fn judge(&self, ledger: &mut Ledger) {
        if let Some(violation) = self.violations(ledger).first() {
            ledger.fail("History", violation.to_string());
        }
    }
}
