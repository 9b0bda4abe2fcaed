//! Network partitions, as plain values that a [`Network`](crate::Network) applies.

use std::collections::BTreeSet;
use std::ops::BitOr;

use crate::Host;

/// A set of blocked links, each a (sender, receiver) pair.
///
/// ```
/// use ticketing_chaos::{Host, Partition};
///
/// let [a, b, c] = [0, 1, 2].map(Host);
/// // b reaches both sides, but a and c cannot reach each other.
/// let bridge = Partition::bridge(&[a], b, &[c]);
/// assert!(bridge.is_cut(a, c) && bridge.is_cut(c, a));
/// assert!(!bridge.is_cut(a, b) && !bridge.is_cut(b, c));
/// ```
#[must_use]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition(BTreeSet<(Host, Host)>);

impl Partition {
    /// No link is blocked.
    pub fn none() -> Self {
        Self::default()
    }

    /// Blocks traffic from `from` to `to`, but not the reverse.
    pub fn one_way(from: Host, to: Host) -> Self {
        Self(BTreeSet::from([(from, to)]))
    }

    /// Blocks all traffic between two groups.
    pub fn between(left: &[Host], right: &[Host]) -> Self {
        let pairs = left.iter().flat_map(|&from| right.iter().map(move |&to| (from, to)));
        Self(pairs.flat_map(|(from, to)| [(from, to), (to, from)]).collect())
    }

    /// Isolates `host` from the hosts in `from`.
    pub fn isolate(host: Host, from: &[Host]) -> Self {
        let others: Vec<Host> = from.iter().copied().filter(|&other| other != host).collect();
        Self::between(&[host], &others)
    }

    /// Separates two groups. Only `bridge` can reach both.
    pub fn bridge(left: &[Host], bridge: Host, right: &[Host]) -> Self {
        let side = |hosts: &[Host]| hosts.iter().copied().filter(|&host| host != bridge).collect::<Vec<_>>();
        Self::between(&side(left), &side(right))
    }

    /// Whether traffic from `from` to `to` is blocked.
    #[must_use]
    pub fn is_cut(&self, from: Host, to: Host) -> bool {
        self.0.contains(&(from, to))
    }

    /// The hosts whose traffic to `to` is blocked.
    pub(crate) fn blocked_senders(&self, to: Host) -> impl Iterator<Item = Host> {
        self.0.iter().filter(move |(_, receiver)| *receiver == to).map(|(from, _)| *from)
    }
}

/// The union of two partitions.
impl BitOr for Partition {
    type Output = Self;

    fn bitor(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [Host; 5] = [Host(0), Host(1), Host(2), Host(3), Host(4)];

    /// The connectivity matrix, with one row per sender.
    fn connectivity(cut: &Partition) -> String {
        let row = |from: Host| -> String {
            ALL.iter()
                .map(|&to| {
                    if from == to {
                        '.'
                    } else if cut.is_cut(from, to) {
                        '-'
                    } else {
                        'x'
                    }
                })
                .collect()
        };
        ALL.map(row).join(" ")
    }

    #[test]
    fn constructors_block_the_expected_links() {
        let [a, b, c, d, e] = ALL;
        assert_eq!(connectivity(&Partition::none()), ".xxxx x.xxx xx.xx xxx.x xxxx.");
        assert_eq!(connectivity(&Partition::one_way(a, c)), ".x-xx x.xxx xx.xx xxx.x xxxx.");
        assert_eq!(connectivity(&Partition::isolate(b, &ALL)), ".-xxx -.--- x-.xx x-x.x x-xx.");
        assert_eq!(connectivity(&Partition::between(&[a, b], &[c, d, e])), ".x--- x.--- --.xx --x.x --xx.");
        assert_eq!(connectivity(&Partition::bridge(&[a, b], c, &[d, e])), ".xx-- x.x-- xx.xx --x.x --xx.");
        let both = Partition::one_way(a, b) | Partition::one_way(b, a);
        assert_eq!(both, Partition::between(&[a], &[b]));
    }
}
