//! Combines the engine's view of a holder with its client's identity, for the sessions that have extension 11.

use ticketing_engine::{Blocker, ContendedKey, Nanos};
use ticketing_protocol::{HolderReport, HolderState};

use crate::client::addresses::ClientAddresses;

/// Builds holder reports. The waiters of a key often time out together, so it reuses the last one.
#[derive(Debug)]
pub(super) struct HolderReports<'a> {
    addresses: &'a ClientAddresses,
    now: Nanos,
    key: Vec<u8>,
    /// The report on `key`, without its owner and name.
    report: Option<HolderReport<'static>>,
    name: Option<Box<str>>,
}

impl<'a> HolderReports<'a> {
    /// The engine must make no decision while the result is in use.
    pub(super) const fn new(addresses: &'a ClientAddresses, now: Nanos) -> Self {
        Self { addresses, now, key: Vec::new(), report: None, name: None }
    }

    /// Returns the report for the acquire of `owner`, if its key has a holder.
    pub(super) fn report(&mut self, owner: u64, contended: ContendedKey<'_>) -> Option<HolderReport<'_>> {
        if self.key != contended.key {
            contended.key.clone_into(&mut self.key);
            self.report = contended.blocker(self.now).map(|blocker| self.describe(blocker));
        }
        Some(HolderReport { owner, name: self.name.as_deref().unwrap_or_default(), ..self.report? })
    }

    fn describe(&mut self, blocker: Blocker) -> HolderReport<'static> {
        let Blocker { owner, connection, held_secs, is_finished, finished_secs, holders, waiters } = blocker;
        self.name = self.addresses.of(connection, owner).and_then(|client| client.name);
        let (state, state_secs) = match self.addresses.closed_secs(self.now, connection, owner, is_finished) {
            Some(secs) => (HolderState::CLOSED, Some(secs)),
            None if is_finished => (HolderState::FINISHED, finished_secs),
            None => (HolderState::UNREMARKABLE, None),
        };
        HolderReport { owner: 0, holders, waiters, held_secs, state, state_secs, name: "" }
    }
}
