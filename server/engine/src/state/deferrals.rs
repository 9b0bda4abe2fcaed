//! The grants whose release is [deferred](crate::requests::defer). Other grants pay nothing for them.

use std::collections::BTreeMap;

use crate::state::grant::GrantId;
use crate::types::Nanos;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Deferral {
    pub(crate) release_at: Nanos,
    /// The queue entry number of its marker in the log.
    pub(crate) marker: u64,
    /// When the holder finished, in seconds of the engine's clock. It is only reported, and a failover loses it.
    pub(crate) finished_at: Option<i32>,
}

#[derive(Debug, Default)]
pub(crate) struct Deferrals {
    by_grant: BTreeMap<GrantId, Deferral>,
    /// Lease timers count whole seconds, so they could release a second late. The marker breaks ties.
    by_time: BTreeMap<(Nanos, u64), GrantId>,
}

impl Deferrals {
    pub(crate) fn is_empty(&self) -> bool {
        self.by_grant.is_empty()
    }

    pub(crate) fn get(&self, id: GrantId) -> Option<Deferral> {
        self.by_grant.get(&id).copied()
    }

    pub(crate) fn grants(&self) -> impl Iterator<Item = GrantId> {
        self.by_time.values().copied()
    }

    /// The grant must not have a deferral.
    pub(crate) fn insert(&mut self, id: GrantId, deferral: Deferral) {
        self.by_grant.insert(id, deferral);
        self.by_time.insert((deferral.release_at, deferral.marker), id);
    }

    pub(crate) fn remove(&mut self, id: GrantId) -> Option<Deferral> {
        let deferral = self.by_grant.remove(&id)?;
        self.by_time.remove(&(deferral.release_at, deferral.marker));
        Some(deferral)
    }

    /// The earliest release, and its time.
    pub(crate) fn next(&self) -> Option<(GrantId, Nanos)> {
        self.by_time.first_key_value().map(|(&(time, _), &id)| (id, time))
    }
}
