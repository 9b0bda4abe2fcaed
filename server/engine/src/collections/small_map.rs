//! An ordered map whose memory is proportional to its length, even for one entry.
//!
//! A `BTreeMap` allocates 11 entries at once, and many shared keys have only one holder.

use std::collections::BTreeMap;

/// The maximum length of the sorted vector. A tree becomes a vector again at half of it.
const MAX_FEW: usize = 16;

#[derive(Clone, Debug)]
pub(crate) enum SmallMap<K, V> {
    /// Sorted by key, without spare capacity.
    Few(Vec<(K, V)>),
    #[allow(clippy::box_collection, reason = "it keeps the enum as small as a vector")]
    Many(Box<BTreeMap<K, V>>),
}

impl<K: Copy + Ord, V> SmallMap<K, V> {
    pub(crate) const fn new() -> Self {
        Self::Few(Vec::new())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Few(entries) => entries.len(),
            Self::Many(tree) => tree.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (K, &V)> {
        let (entries, tree) = match self {
            Self::Few(entries) => (entries.as_slice(), None),
            Self::Many(tree) => (&[][..], Some(tree.iter())),
        };
        let entries = entries.iter().map(|(key, value)| (key, value));
        entries.chain(tree.into_iter().flatten()).map(|(&key, value)| (key, value))
    }

    pub(crate) fn first_key(&self) -> Option<K> {
        self.iter().next().map(|(key, _)| key)
    }

    pub(crate) fn get(&self, key: K) -> Option<&V> {
        match self {
            Self::Few(entries) => entries.iter().find(|it| it.0 == key).map(|(_, value)| value),
            Self::Many(tree) => tree.get(&key),
        }
    }

    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        match self {
            Self::Few(entries) => entries.iter_mut().find(|it| it.0 == key).map(|(_, value)| value),
            Self::Many(tree) => tree.get_mut(&key),
        }
    }

    /// Inserts an entry, whose key must be unused.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        debug_assert!(self.get(key).is_none(), "duplicate key");
        match self {
            Self::Few(entries) if entries.len() < MAX_FEW => {
                entries.reserve_exact(1);
                entries.insert(entries.partition_point(|it| it.0 < key), (key, value));
            }
            Self::Few(entries) => {
                *self = Self::Many(Box::new(entries.drain(..).chain([(key, value)]).collect()));
            }
            Self::Many(tree) => drop(tree.insert(key, value)),
        }
    }

    pub(crate) fn remove(&mut self, key: K) -> Option<V> {
        match self {
            Self::Few(entries) => {
                let (_, value) = entries.remove(entries.iter().position(|it| it.0 == key)?);
                entries.shrink_to_fit();
                Some(value)
            }
            Self::Many(tree) => {
                let value = tree.remove(&key);
                if tree.len() <= MAX_FEW / 2 {
                    *self = Self::Few(std::mem::take(tree.as_mut()).into_iter().collect());
                }
                value
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agrees_with_a_btree_map_while_it_grows_and_shrinks() {
        let (mut map, mut expected) = (SmallMap::new(), BTreeMap::new());
        // Each round of 41 steps inserts or removes all keys, in a different order.
        for step in 0..41 * 4_u32 {
            let key = step * (7 + step / 41) % 41;
            assert_eq!(map.get_mut(key), expected.get_mut(&key));
            let removed = expected.remove(&key);
            assert_eq!(map.remove(key), removed);
            if removed.is_none() {
                map.insert(key, step);
                expected.insert(key, step);
            }
            assert!(map.iter().eq(expected.iter().map(|(&key, value)| (key, value))));
            assert_eq!((map.len(), map.get(key)), (expected.len(), expected.get(&key)));
            assert!(map.len() > MAX_FEW / 2 || matches!(map, SmallMap::Few(_)));
        }
    }
}
