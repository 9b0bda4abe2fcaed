//! The last locks that operators have freed by force here. The log has all of them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;

/// So many are told.
const REMEMBERED: usize = 20;

/// A lock that was freed by force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct ForcedRelease {
    /// In milliseconds since 1970.
    pub(crate) at_ms: u64,
    pub(crate) key: String,
    /// The token of the grant that it ended, as text: JSON readers lose digits of such numbers.
    pub(crate) token: String,
    /// Who held it, if that was known.
    pub(crate) client: Option<String>,
    pub(crate) client_name: Option<Box<str>>,
    pub(crate) reason: String,
    /// Who asked for that, and from which address.
    pub(crate) by: String,
}

/// The last ones, the latest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct ForcedReleases(Arc<Mutex<VecDeque<ForcedRelease>>>);

impl ForcedReleases {
    pub(crate) fn note(&self, release: ForcedRelease) {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.push_front(release);
        last.truncate(REMEMBERED);
    }

    pub(crate) fn last(&self) -> Vec<ForcedRelease> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_ones_are_remembered() {
        let releases = ForcedReleases::default();
        (0..100).for_each(|at_ms| releases.note(ForcedRelease { at_ms, ..ForcedRelease::default() }));
        let told = releases.last().iter().map(|release| release.at_ms).collect::<Vec<_>>();
        assert_eq!(told, (80..100).rev().collect::<Vec<_>>());
    }
}
