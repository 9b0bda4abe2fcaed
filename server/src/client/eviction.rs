//! The order in which connections give way when a pool is full.

use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Connections that may be closed, by group (a tenant or a host) and rank. The victim is the lowest rank of the
/// largest group, so a group that floods the pool displaces only its own connections.
#[derive(Debug)]
pub(crate) struct EvictionOrder<G, R, T> {
    /// No group is empty.
    groups: BTreeMap<G, BTreeMap<R, T>>,
}

impl<G, R, T> Default for EvictionOrder<G, R, T> {
    fn default() -> Self {
        Self { groups: BTreeMap::new() }
    }
}

impl<G: Copy + Ord, R: Copy + Ord, T> EvictionOrder<G, R, T> {
    pub(crate) fn len(&self) -> usize {
        self.groups.values().map(BTreeMap::len).sum()
    }

    pub(crate) fn insert(&mut self, group: G, rank: R, connection: T) {
        self.groups.entry(group).or_default().insert(rank, connection);
    }

    pub(crate) fn remove(&mut self, group: G, rank: R) -> Option<T> {
        let members = self.groups.get_mut(&group)?;
        let connection = members.remove(&rank);
        if members.is_empty() {
            self.groups.remove(&group);
        }
        connection
    }

    /// Returns the connection that gives way to a new one, which counts toward the group `incoming`.
    pub(crate) fn victim(&self, incoming: G) -> Option<(G, R)> {
        let candidates = self.groups.iter().filter_map(|(&group, members)| {
            let (is_own, (&rank, _)) = (group == incoming, members.first_key_value()?);
            Some((members.len() + usize::from(is_own), is_own, Reverse(rank), group))
        });
        candidates.max().map(|(.., Reverse(rank), group)| (group, rank))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_displaces_another_group_only_down_to_an_equal_share() {
        let mut order = EvictionOrder::default();
        (0..6).for_each(|rank| order.insert('a', rank, ()));
        for rank in 6..100 {
            let (group, victim) = order.victim('b').unwrap();
            order.remove(group, victim).unwrap();
            order.insert('b', rank, ());
        }
        assert_eq!(order.len(), 6);
        assert_eq!([order.victim('a'), order.victim('b')], [Some(('a', 3)), Some(('b', 97))]);
    }
}
