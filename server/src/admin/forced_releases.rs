//! The most recent forced releases on this server. The server's log records all of them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;

use crate::history::layout::Layout;
use crate::policy::Policy;

/// The number of releases to keep for each tenant.
const CAPACITY: usize = 20;

/// A lock that an operator released by force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct ForcedRelease {
    /// Unix time in milliseconds.
    pub(crate) at_ms: u64,
    pub(crate) key: String,
    /// The token of the released grant. A string, because JSON parsers round 64-bit numbers.
    pub(crate) token: String,
    /// The holder, if known.
    pub(crate) client: Option<String>,
    pub(crate) client_name: Option<Box<str>>,
    pub(crate) reason: String,
    /// The operator's name and address.
    pub(crate) by: String,
    /// The tenant's credential that the operator used, if any.
    pub(crate) credential: Option<String>,
}

/// The most recent releases of each tenant's keys, each with its number in the order of all releases.
#[derive(Clone, Debug, Default)]
pub(crate) struct ForcedReleases(Arc<Mutex<(u64, ByTenant)>>);

type ByTenant = BTreeMap<String, VecDeque<(u64, ForcedRelease)>>;

impl ForcedReleases {
    pub(crate) fn record(&self, policy: Option<&Policy>, release: ForcedRelease) {
        self.record_for(Layout::of(policy).tenant_of(release.key.as_bytes()), release);
    }

    fn record_for(&self, tenant: &str, release: ForcedRelease) {
        let (count, by_tenant) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let last = by_tenant.entry(tenant.into()).or_default();
        *count += 1;
        last.push_front((*count, release));
        last.truncate(CAPACITY);
    }

    /// The releases of all tenants, newest first.
    pub(crate) fn last(&self) -> Vec<ForcedRelease> {
        let (_, by_tenant) = &*self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = by_tenant.values().flatten().collect::<Vec<_>>();
        all.sort_unstable_by_key(|(number, _)| Reverse(*number));
        all.into_iter().map(|(_, release)| release.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_most_recent_of_each_tenant_are_kept() {
        let releases = ForcedReleases::default();
        for at_ms in 0..100 {
            let tenant = if at_ms == 0 { "quiet" } else { "busy" };
            releases.record_for(tenant, ForcedRelease { at_ms, ..ForcedRelease::default() });
        }
        let times = releases.last().iter().map(|release| release.at_ms).collect::<Vec<_>>();
        assert_eq!(times, (80..100).rev().chain([0]).collect::<Vec<_>>());
    }
}
