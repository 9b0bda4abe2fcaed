//! Selects a key's holds on each node, and merges the nodes' results.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use serde::{Deserialize, Serialize};

use crate::history::coverage::{Coverage, Gap, Source, gaps};
use crate::history::hold::{HELD, Hold, UNKNOWN};
use crate::history::ring::NOTABLE_MS;

/// The maximum number of fragments in a part. Those with the smallest tokens are dropped.
const MAX_FRAGMENTS: usize = 2000;

/// The start of an inherited hold is accurate to this.
const INHERITED_ERROR_MS: u64 = 3000;

/// A request for the holds of one key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Query {
    pub(crate) key: String,
    pub(crate) limit: usize,
    /// The greatest token to select.
    pub(crate) max_token: u64,
    /// Selects the holds that overlap these Unix times, inclusive, whether or not they have ended. Without it,
    /// all finished holds are selected.
    pub(crate) window: Option<(u64, u64)>,
}

impl Query {
    fn selects(&self, hold: &Hold) -> bool {
        let Some((since, until)) = self.window else { return ![HELD, UNKNOWN].contains(&&*hold.end) };
        hold.granted_at_ms <= until && (hold.end == HELD || hold.ended_at_ms() >= since)
    }
}

/// The result of a query in one or more stores. It has a bounded size.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Part {
    /// The selected holds with the greatest tokens: one more than the limit.
    holds: BTreeMap<u64, Hold>,
    /// Start records and inherited holds, which another store may complete.
    fragments: BTreeMap<u64, Hold>,
    pub(crate) sources: Vec<Source>,
}

/// A page of a key's history.
#[derive(Debug)]
pub(crate) struct Page {
    /// The greatest token first.
    pub(crate) holds: Vec<Hold>,
    pub(crate) has_more: bool,
    /// The gaps from which a selected hold may be missing.
    pub(crate) gaps: Vec<Gap>,
}

impl Part {
    /// Adds a record of the query's key. An end replaces the start record that precedes it.
    pub(crate) fn add(&mut self, query: &Query, hold: Hold) {
        let until = query.window.map_or(u64::MAX, |(_, until)| until);
        if hold.token > query.max_token || hold.granted_at_ms > until.saturating_add(INHERITED_ERROR_MS) {
            return;
        }
        if hold.end == UNKNOWN || hold.inherited {
            insert(&mut self.fragments, hold.clone(), MAX_FRAGMENTS);
        } else {
            self.fragments.remove(&hold.token);
        }
        if hold.end != UNKNOWN && query.selects(&hold) {
            insert(&mut self.holds, hold, query.limit.saturating_add(1));
        }
    }

    /// Adds the result of the same query in other stores.
    pub(crate) fn merge(&mut self, other: Self) {
        other.holds.into_values().for_each(|hold| insert(&mut self.holds, hold, usize::MAX));
        other.fragments.into_values().for_each(|hold| insert(&mut self.fragments, hold, usize::MAX));
        self.sources.extend(other.sources);
    }

    pub(crate) fn into_page(self, query: &Query) -> Page {
        let (Self { mut holds, fragments, sources }, (since, until)) =
            (self, query.window.unwrap_or((0, u64::MAX)));
        let (mut gaps, has_more) = (gaps(&sources), holds.len() > query.limit);
        fragments.into_values().for_each(|hold| insert(&mut holds, hold, usize::MAX));
        // A notable hold without an end has ended in a gap, probably the next one, and before a conflicting grant.
        let may_overlap = |hold: &Hold| {
            let gap = gaps.iter().find(|gap| gap.coverage < Coverage::Notable && gap.to > hold.ended_at_ms());
            let conflicts = |next: &Hold| next.token > hold.token && !(next.shared && hold.shared);
            query.window.is_some()
                && hold.held_ms >= NOTABLE_MS
                && hold.granted_at_ms <= until
                && gap.is_some_and(|gap| gap.to >= since)
                && !holds.values().any(|next| conflicts(next) && next.granted_at_ms <= since)
        };
        let is_selected =
            |hold: &&Hold| if hold.end == UNKNOWN { may_overlap(hold) } else { query.selects(hold) };
        let mut holds = holds.values().rev().filter(is_selected).cloned().collect::<Vec<_>>();
        let has_more = has_more || holds.len() > query.limit;
        holds.truncate(query.limit);

        let is_explained = holds.iter().any(|hold| {
            !hold.shared
                && hold.end != UNKNOWN
                && hold.granted_at_ms <= since
                && (hold.end == HELD || hold.ended_at_ms() >= until)
        });
        // A hold is recorded when it ends, so a later gap can hide one, unless only short holds are missing from it.
        let is_near =
            |gap: &Gap| gap.coverage < Coverage::Notable || gap.from <= until.saturating_add(NOTABLE_MS);
        gaps.retain(|gap| !is_explained && gap.to >= since && is_near(gap));
        Page { holds, has_more, gaps }
    }
}

fn insert(holds: &mut BTreeMap<u64, Hold>, hold: Hold, limit: usize) {
    match holds.entry(hold.token) {
        Entry::Occupied(known) => known.into_mut().merge(hold),
        Entry::Vacant(entry) => drop(entry.insert(hold)),
    }
    if holds.len() > limit {
        holds.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::coverage::{ONGOING, Period};
    use crate::history::hold::Identity;

    fn hold(token: u64, from_secs: u64, to_secs: u64, end: &str) -> Hold {
        let (granted_at_ms, held_ms) = (1000 * from_secs, 1000 * (to_secs - from_secs));
        let holder = Identity { client: Some(format!("host{token}")), ..Identity::default() };
        Hold { token, holder, granted_at_ms, held_ms, wait_ms: Some(0), end: end.into(), ..Hold::default() }
    }

    /// Searches the first `nodes` of two leaders, with a failover from second 30 to 32.
    fn search(nodes: usize, window_secs: Option<(u64, u64)>, limit: usize) -> String {
        let inherited = Hold {
            inherited: true,
            wait_ms: None,
            holder: Identity::default(),
            ..hold(2, 22, 40, "expired")
        };
        let first = vec![hold(1, 10, 11, UNKNOWN), hold(1, 10, 15, "released"), hold(2, 20, 21, UNKNOWN)];
        let window = window_secs.map(|(since, until)| (1000 * since, 1000 * until));
        let (query, mut all) =
            (Query { key: "k".into(), limit, max_token: u64::MAX, window }, Part::default());
        for (from, to, holds) in
            [(0, 30_000, first), (32_000, ONGOING, vec![inherited, hold(3, 50, 60, HELD)])]
                .into_iter()
                .take(nodes)
        {
            let mut part = Part::default();
            holds.into_iter().for_each(|hold| part.add(&query, hold));
            part.sources.push(Source {
                periods: vec![Period { from, to, follows: None, reached: None }],
                losses: vec![],
            });
            all.merge(serde_json::from_slice(&serde_json::to_vec(&part).unwrap()).unwrap());
        }
        let Page { holds, has_more, gaps } = all.into_page(&query);
        let holds =
            holds.into_iter().map(|it| format!("{} {}", it.holder.client.unwrap_or_default(), it.end));
        let gaps = gaps.iter().map(|gap| format!("gap {}", gap.from / 1000));
        holds.chain(has_more.then(|| "more".into())).chain(gaps).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn selects_by_time_and_completes_holds_across_leaders() {
        for (nodes, window, limit, expected) in [
            (2, None, 9, "host2 expired, host1 released, gap 30"),
            (2, None, 1, "host2 expired, more, gap 30"),
            (2, Some((12, 12)), 9, "host1 released"),
            (2, Some((17, 17)), 9, "gap 30"),
            (2, Some((21, 21)), 9, "host2 expired"),
            (2, Some((45, 45)), 9, ""),
            (2, Some((99, 99)), 9, "host3 held"),
            (2, Some((35, 55)), 9, "host3 held, host2 expired"),
            (1, Some((35, 35)), 9, "host2 unknown, gap 30"),
            (1, None, 9, "host1 released, gap 30"),
        ] {
            assert_eq!(search(nodes, window, limit), expected, "{nodes} {window:?}");
        }
    }
}
