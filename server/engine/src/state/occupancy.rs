//! The summary of a key's shares that the admission rule needs. The engine uses it to decide, and
//! the table to validate those decisions.

use smallvec::SmallVec;

use crate::collections::small_map::SmallMap;
use crate::invariant::ensure;
use crate::types::Share;

/// The generation, limits and slots of one key's shares.
#[derive(Clone, Debug)]
pub(crate) struct Occupancy {
    generation: u64,
    holders: u32,
    /// The number of holders with each limit.
    limits: SmallMap<u16, u32>,
    /// A bitmap of the slots in use. It has at most 1,024 words.
    slots: SmallVec<u64, 2>,
}

impl Occupancy {
    pub(crate) fn new(generation: u64) -> Self {
        Self { generation, holders: 0, limits: SmallMap::new(), slots: SmallVec::new() }
    }

    pub(crate) const fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) const fn holders(&self) -> u32 {
        self.holders
    }

    /// Returns the smallest limit of any holder.
    pub(crate) fn limit(&self) -> u16 {
        self.limits.first_key().unwrap_or(u16::MAX)
    }

    /// Returns whether one more holder with this limit would exceed neither it nor that of any other.
    pub(crate) fn admits(&self, limit: u16) -> bool {
        self.holders < u32::from(limit.min(self.limit()))
    }

    /// Returns the lowest unused slot, which is at most the number of holders.
    pub(crate) fn free_slot(&self) -> u16 {
        let full = self.slots.iter().take_while(|&&word| word == u64::MAX).count();
        let bit = self.slots.get(full).map_or(0, |word| word.trailing_ones());
        u16::try_from(full * 64 + bit as usize).unwrap_or(u16::MAX)
    }

    pub(crate) fn has_slot(&self, slot: u16) -> bool {
        let (word, bit) = position(slot);
        self.slots.get(word).is_some_and(|word| word & bit != 0)
    }

    /// Adds a share whose slot is unused.
    pub(crate) fn insert(&mut self, share: Share) {
        let (word, bit) = position(share.slot);
        if self.slots.len() <= word {
            self.slots.resize(word + 1, 0);
        }
        if let Some(word) = self.slots.get_mut(word) {
            *word |= bit;
        }
        match self.limits.get_mut(share.limit) {
            Some(count) => *count += 1,
            None => self.limits.insert(share.limit, 1),
        }
        self.holders += 1;
    }

    /// Removes a share that was inserted.
    pub(crate) fn remove(&mut self, share: Share) {
        let (word, bit) = position(share.slot);
        if let Some(word) = self.slots.get_mut(word) {
            *word &= !bit;
        }
        match self.limits.get_mut(share.limit) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(self.limits.remove(share.limit)),
        }
        self.holders -= 1;
    }

    /// Checks that these are the shares that it summarizes, and that they may be held together.
    pub(crate) fn check(&self, shares: impl Iterator<Item = Share>) -> Result<(), &'static str> {
        let mut expected = Self::new(self.generation);
        for share in shares {
            ensure(share.generation == self.generation, "concurrent shares have one generation")?;
            ensure(!expected.has_slot(share.slot), "concurrent shares have distinct slots")?;
            ensure(1 < share.limit && share.slot < share.limit, "a share's limit exceeds 1 and its slot")?;
            ensure(expected.admits(share.limit), "holders never outnumber their smallest limit")?;
            expected.insert(share);
        }
        ensure(expected.holders > 0, "a shared key has a holder")?;
        expected.slots.resize(self.slots.len().max(expected.slots.len()), 0);
        let is_equal = self.holders == expected.holders
            && self.limits.iter().eq(expected.limits.iter())
            && self.slots == expected.slots;
        ensure(is_equal, "a key's summary matches its shares")
    }
}

/// Returns the word index and bit mask of a slot.
fn position(slot: u16) -> (usize, u64) {
    (usize::from(slot / 64), 1 << (slot % 64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_slot_is_used_and_the_lowest_free_one_is_reused() {
        let share = |slot| Share { generation: 1, slot, limit: u16::MAX };
        let mut occupancy = Occupancy::new(1);
        (0..u16::MAX - 1).for_each(|slot| occupancy.insert(share(slot)));
        assert_eq!((occupancy.admits(u16::MAX), occupancy.free_slot()), (true, u16::MAX - 1));
        occupancy.insert(share(u16::MAX - 1));
        assert!(!occupancy.admits(u16::MAX));
        for slot in [40_000, 128, 64, 63, 0] {
            occupancy.remove(share(slot));
            assert_eq!(occupancy.free_slot(), slot);
        }
    }
}
