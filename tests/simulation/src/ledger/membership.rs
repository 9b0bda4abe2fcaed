//! The voters in the committed log.

use std::collections::BTreeSet;

use ticketing_cluster::NodeId;

#[derive(Debug, Default)]
pub(crate) struct Membership {
    /// One set, or two during joint consensus.
    voters: Vec<BTreeSet<NodeId>>,
    /// Every node that has ever been a voter.
    known: BTreeSet<NodeId>,
}

impl Membership {
    /// Records a membership entry, or returns the rule that it violates.
    pub(super) fn set(&mut self, voters: &[BTreeSet<NodeId>]) -> Result<(), &'static str> {
        for new in voters.iter().filter(|set| !self.voters.contains(set)) {
            let Some(old) = self.voters.last() else { continue };
            if voters != [old.clone(), new.clone()] {
                return Err("voters change only through joint consensus");
            }
            if !matches!(new.len(), 3 | 5) {
                return Err("a cluster has 3 or 5 voters");
            }
            let (added, removed) = (new.difference(old).count(), old.difference(new).count());
            if added > 0 && removed > 0 && (added, removed) != (1, 1) {
                return Err("voters are replaced one at a time");
            }
            if new.difference(old).any(|node| self.known.contains(node)) {
                return Err("a removed node never returns");
            }
        }
        if self.voters.len() > 1 && voters.last() != self.voters.last() {
            return Err("a committed joint configuration only moves forward");
        }
        self.known.extend(voters.iter().flatten());
        self.voters = voters.to_vec();
        Ok(())
    }

    /// The size of the newest voter set.
    pub(crate) fn size(&self) -> usize {
        self.voters.last().map_or(0, BTreeSet::len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_rejects_its_violation() {
        for (entries, rule) in [
            ("123 12345", "through joint consensus"),
            ("123 123+1234", "3 or 5"),
            ("123 123+145", "one at a time"),
            ("123 123+124 124 124+123", "never returns"),
            ("1 1+123 1", "forward"),
        ] {
            let mut membership = Membership::default();
            let result = entries.split(' ').try_for_each(|entry| {
                let voters = entry.split('+').map(|set| set.bytes().map(u64::from).collect());
                membership.set(&voters.collect::<Vec<_>>())
            });
            assert!(result.is_err_and(|violated| violated.contains(rule)), "{entries}: {result:?}");
        }
    }
}
