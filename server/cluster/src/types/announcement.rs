//! The secrets that a node compares with those of the other members.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::cluster_state::Secrets;

/// The label of the client secret. A server without one announces the empty secret.
pub const CLIENT_SECRET: &str = "client secret";

/// The MACs of the values of each secret, by label.
pub(crate) type Tags = BTreeMap<String, BTreeSet<u128>>;

/// The number of removed values that a node remembers for each label.
const MAX_REMOVED: usize = 4;

/// This node's secrets.
#[derive(Default)]
pub(crate) struct Announcement {
    pub(crate) valid: Secrets,
    /// Those that reloads of this process have removed, newest first. Only peers of 0.7.0 and earlier evaluate them.
    pub(crate) removed: Secrets,
}

impl Announcement {
    pub(crate) fn followed_by(&self, valid: Secrets) -> Self {
        let removed = valid.iter().map(|(label, values)| {
            let earlier = [&self.valid, &self.removed].into_iter().filter_map(|it| it.get(label)).flatten();
            (label.clone(), earlier.filter(|it| !values.contains(it)).take(MAX_REMOVED).cloned().collect())
        });
        Self { removed: removed.collect(), valid }
    }
}
