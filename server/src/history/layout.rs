//! Assigns keys to tenants. Each tenant has its own share of the history, so none can evict another's holds.

use serde::{Deserialize, Serialize};

use crate::policy::Policy;
use crate::policy::tenant::DEFAULT;

/// A key prefix and its tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Prefix {
    pub(crate) text: String,
    pub(crate) tenant: String,
    /// Before this time, holds of these keys may have counted against another tenant.
    since: u64,
}

/// The tenants' prefixes. Times are in the unit that the caller passes to [`Self::update`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Layout {
    /// Sorted, and none starts with another.
    pub(crate) prefixes: Vec<Prefix>,
    /// When the default tenant last gained keys.
    default_since: u64,
}

impl Layout {
    /// The layout of a policy, to pass to [`Self::update`].
    pub(crate) fn of(policy: Option<&Policy>) -> Self {
        let tenants = policy.iter().flat_map(|policy| &policy.tenants);
        Self::new(tenants.flat_map(|(name, tenant)| tenant.prefixes.iter().map(|text| (&**text, &**name))))
    }

    /// Takes pairs of a prefix and its tenant.
    pub(crate) fn new<'a>(prefixes: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        let prefix =
            |(text, tenant): (&str, &str)| Prefix { text: text.into(), tenant: tenant.into(), since: 0 };
        let mut prefixes = prefixes.into_iter().map(prefix).collect::<Vec<_>>();
        prefixes.sort_unstable_by(|one, other| one.text.cmp(&other.text));
        prefixes.dedup_by(|later, earlier| later.text.starts_with(&earlier.text));
        Self { prefixes, default_since: 0 }
    }

    /// Adopts the prefixes of `new`, and notes which keys move. Returns whether any do.
    pub(crate) fn update(&mut self, new: &Self, now: u64) -> bool {
        if self.pairs().eq(new.pairs()) {
            return false;
        }
        if self.prefixes.iter().any(|old| new.find(old.text.as_bytes()).is_none()) {
            self.default_since = now;
        }
        let dated = |prefix: &Prefix| {
            let old = self.prefix_of(prefix.text.as_bytes()).filter(|old| old.tenant == prefix.tenant);
            Prefix { since: old.map_or(now, |old| old.since), ..prefix.clone() }
        };
        self.prefixes = new.prefixes.iter().map(dated).collect();
        true
    }

    /// The index of the prefix of `key`; `None` if the default tenant has the key.
    pub(crate) fn find(&self, key: &[u8]) -> Option<usize> {
        let index = self.prefixes.partition_point(|prefix| prefix.text.as_bytes() <= key).checked_sub(1)?;
        key.starts_with(self.prefixes.get(index)?.text.as_bytes()).then_some(index)
    }

    pub(crate) fn tenant_of(&self, key: &[u8]) -> &str {
        self.prefix_of(key).map_or(DEFAULT, |prefix| &prefix.tenant)
    }

    /// The time until which holds of `key` may have counted against `tenant`.
    pub(crate) fn counted_until(&self, key: &[u8], tenant: &str) -> u64 {
        if self.tenant_of(key) == tenant {
            return u64::MAX;
        }
        self.prefix_of(key).map_or(self.default_since, |prefix| prefix.since)
    }

    fn prefix_of(&self, key: &[u8]) -> Option<&Prefix> {
        self.prefixes.get(self.find(key)?)
    }

    fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.prefixes.iter().map(|prefix| (&*prefix.text, &*prefix.tenant))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_move_count_against_other_tenants() {
        let mut layout = Layout::default();
        assert!(layout.update(&Layout::new([("a/", "a"), ("b/", "b")]), 10));
        assert!(!layout.update(&Layout::new([("b/", "b"), ("a/", "a")]), 20));
        assert!(layout.update(&Layout::new([("a/", "a"), ("c/", "c")]), 30));
        let keys = ["a/k", "b/k", "c/k"].map(str::as_bytes);
        assert_eq!(keys.map(|key| layout.tenant_of(key)), ["a", DEFAULT, "c"]);
        assert_eq!(keys.map(|key| layout.counted_until(key, "c")), [10, 30, u64::MAX]);
    }
}
