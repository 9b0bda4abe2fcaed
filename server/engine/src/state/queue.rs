//! The FIFO queue of one key. Appending, removing from any position and finding the head are O(1).
//! Computing a waiter's rank costs one addition per 4,096 waiters plus at most 64 population
//! counts.
//!
//! Waiters get consecutive positions. A bitmap marks the live positions, and a counter per block
//! holds the number of live ones. Dead positions are dropped from the front immediately, and the
//! queue is compacted when most positions are dead.
//!
//! In a linked list the rank would take O(n), and a client could stall the server by querying it repeatedly.

use std::collections::VecDeque;

use crate::invariant::ensure;
use crate::state::ids::WaiterId;

const BITS: u64 = 64;

/// Positions per block: 64 words of 64 bits.
const BLOCK: u64 = BITS * 64;

/// Queues with at most this many slots are not compacted.
const COMPACTION_THRESHOLD: usize = 256;

/// An empty queue retains up to this many slots while its key is held.
const MAX_RETAINED_SLOTS: usize = 8;

/// Waiter IDs in order of arrival.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// Position of the first slot; a multiple of 64.
    base: u64,
    /// The waiter at each position, starting at `base`.
    slots: VecDeque<WaiterId>,
    /// A bitmap of the live slots. Bits past the last slot are 0.
    alive: VecDeque<u64>,
    /// The number of live waiters in each block, starting with the block of `base`.
    blocks: VecDeque<u32>,
    len: u32,
}

impl Queue {
    pub(crate) const fn len(&self) -> u32 {
        self.len
    }

    /// Appends a waiter and returns its position.
    pub(crate) fn push(&mut self, waiter: WaiterId) -> u64 {
        let slot = self.slots.len() as u64;
        if slot.is_multiple_of(BITS) {
            self.alive.push_back(0);
        }
        if let Some(word) = self.alive.back_mut() {
            *word |= 1 << (slot % BITS);
        }
        let position = self.base + slot;
        if self.block_of(position) == self.blocks.len() {
            self.blocks.push_back(0);
        }
        if let Some(block) = self.blocks.back_mut() {
            *block += 1;
        }
        self.slots.push_back(waiter);
        self.len += 1;
        position
    }

    /// Returns the index of the block that contains `position`, which must be at least `base`.
    #[allow(clippy::cast_possible_truncation)] // Every block is in memory, so its index fits.
    const fn block_of(&self, position: u64) -> usize {
        (position / BLOCK - self.base / BLOCK) as usize
    }

    /// Returns the oldest waiter.
    pub(crate) fn head(&self) -> Option<WaiterId> {
        if fault!(ServesLifo) {
            return self.iter().last();
        }
        // The first word always has a live bit: see `drop_dead_front`.
        let word = *self.alive.front()?;
        self.slots.get(word.trailing_zeros() as usize).copied()
    }

    /// Removes the waiter at `position`.
    pub(crate) fn remove(&mut self, position: u64) {
        let Some(slot) = position.checked_sub(self.base) else { return };
        let Some(word) = self.alive.get_mut((slot / BITS) as usize) else { return };
        let bit = 1 << (slot % BITS);
        if *word & bit != 0 {
            *word &= !bit;
            self.len -= 1;
            let block = self.block_of(position);
            if let Some(block) = self.blocks.get_mut(block) {
                *block -= 1;
            }
            self.drop_dead_front();
        }
    }

    /// Returns the number of waiters ahead of `position`.
    pub(crate) fn ahead_of(&self, position: u64) -> u32 {
        let Some(slot) = position.checked_sub(self.base) else { return 0 };
        let (word, bit) = ((slot / BITS) as usize, slot % BITS);
        let block = self.block_of(position);
        let blocks: u32 = self.blocks.iter().take(block).sum();
        // The first block may have lost some of its words.
        let of_block = (position / BLOCK * BLOCK).saturating_sub(self.base) / BITS;
        let words = self.alive.iter().take(word).skip(of_block as usize);
        let whole: u32 = words.map(|word| word.count_ones()).sum();
        let part = self.alive.get(word).map_or(0, |word| (word & ((1 << bit) - 1)).count_ones());
        blocks + whole + part
    }

    /// Iterates over the waiters from head to tail.
    pub(crate) fn iter(&self) -> impl Iterator<Item = WaiterId> {
        self.positions().map(|(_, waiter)| waiter)
    }

    /// Iterates over the positions and waiters from head to tail.
    pub(crate) fn positions(&self) -> impl Iterator<Item = (u64, WaiterId)> {
        let is_alive = |slot: u64| {
            self.alive.get((slot / BITS) as usize).is_some_and(|word| word >> (slot % BITS) & 1 == 1)
        };
        let slots = (0..).zip(&self.slots).filter(move |&(slot, _)| is_alive(slot));
        slots.map(|(slot, &waiter)| (self.base + slot, waiter))
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let is_covered = self.alive.len() as u64 == (self.slots.len() as u64).div_ceil(BITS);
        ensure(self.base.is_multiple_of(BITS) && is_covered, "a queue has one bit for each slot")?;
        ensure(self.alive.front() != Some(&0), "the head of a queue is in its first word")?;

        let mut blocks = vec![0; self.blocks.len()];
        for (position, _) in self.positions() {
            *blocks.get_mut(self.block_of(position)).ok_or("each position is in a block")? += 1;
        }
        ensure(self.blocks == blocks, "each block counts its waiters")?;
        let bits: u32 = self.alive.iter().map(|word| word.count_ones()).sum();
        let counted: u32 = blocks.iter().sum();
        ensure((bits, counted) == (self.len, self.len), "a queue's length is the sum of its blocks")
    }

    /// Returns whether most positions are dead, in which case the caller calls [`Queue::compact`].
    /// The cost is amortized O(1) per removal.
    pub(crate) fn is_sparse(&self) -> bool {
        self.slots.len() > COMPACTION_THRESHOLD && self.slots.len() / 4 > self.len as usize
    }

    /// Closes the gaps and reports each waiter's new position to `moved`.
    pub(crate) fn compact(&mut self, mut moved: impl FnMut(WaiterId, u64)) {
        let mut compacted = Self::default();
        for waiter in self.iter() {
            moved(waiter, compacted.push(waiter));
        }
        *self = compacted;
    }

    fn drop_dead_front(&mut self) {
        if self.len == 0 {
            // Advance the base so that positions are not reused.
            let base = self.base + self.alive.len() as u64 * BITS;
            if self.slots.capacity() > MAX_RETAINED_SLOTS {
                *self = Self { base, ..Self::default() };
            } else {
                self.slots.clear();
                self.alive.clear();
                self.blocks.clear();
                self.base = base;
            }
            return;
        }
        while self.alive.front() == Some(&0) {
            self.alive.pop_front();
            self.slots.drain(..64);
            self.base += BITS;
            if self.base.is_multiple_of(BLOCK) {
                self.blocks.pop_front();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_empty_queue_has_no_head() {
        let mut queue = Queue::default();
        assert_eq!(queue.head(), None);
        let position = queue.push(WaiterId(7));
        queue.remove(position);
        queue.remove(position);
        assert_eq!((queue.head(), queue.len(), queue.ahead_of(position)), (None, 0, 0));
    }

    #[test]
    fn only_a_long_queue_with_few_waiters_is_compacted() {
        for (slots, is_sparse) in [(COMPACTION_THRESHOLD, false), (COMPACTION_THRESHOLD + 1, true)] {
            let mut queue = Queue::default();
            let positions = (0..).take(slots).map(|waiter| queue.push(WaiterId(waiter))).collect::<Vec<_>>();
            positions[1..slots - 1].iter().for_each(|position| queue.remove(*position));
            assert_eq!(queue.is_sparse(), is_sparse, "{slots} slots");

            let mut moved = Vec::new();
            queue.compact(|waiter, position| moved.push((waiter.0 as usize, position)));
            assert_eq!((moved, queue.slots.len()), (vec![(0, 0), (slots - 1, 1)], 2));
        }
    }

    proptest! {
        /// Each step is large enough to fill or empty whole blocks.
        #[test]
        #[allow(clippy::cast_possible_truncation)] // A small constant.
        fn ranks_are_correct_across_blocks(
            steps in prop::collection::vec((any::<bool>(), 0..3 * BLOCK as usize, any::<prop::sample::Index>()), 1..20),
        ) {
            let mut queue = Queue::default();
            let mut model: Vec<(WaiterId, u64)> = Vec::new();
            let mut serial = 0;
            for (joins, many, index) in steps {
                if joins {
                    model.extend((0..many).map(|_| {
                        serial += 1;
                        (WaiterId(serial), queue.push(WaiterId(serial)))
                    }));
                } else {
                    let from = index.index(model.len() + 1);
                    let to = (from + many).min(model.len());
                    model.drain(from..to).for_each(|(_, position)| queue.remove(position));
                }
                if queue.is_sparse() {
                    let mut entries = model.iter_mut();
                    queue.compact(|waiter, position| {
                        let entry = entries.next().unwrap();
                        assert_eq!(entry.0, waiter);
                        entry.1 = position;
                    });
                }
                prop_assert_eq!(queue.len() as usize, model.len());
                prop_assert_eq!(queue.check(), Ok(()));
                prop_assert_eq!(queue.head(), model.first().map(|entry| entry.0));
                for (rank, (_, position)) in (0..).zip(&model) {
                    prop_assert_eq!(queue.ahead_of(*position), rank);
                }
            }
        }

        #[test]
        fn matches_a_vec_model(steps in prop::collection::vec((0u8..5, any::<prop::sample::Index>()), 1..2000)) {
            let mut queue = Queue::default();
            let mut model: Vec<(WaiterId, u64)> = Vec::new();
            for (serial, (what, index)) in (0..).zip(steps) {
                match what {
                    0..=2 => model.push((WaiterId(serial), queue.push(WaiterId(serial)))),
                    3 if !model.is_empty() => queue.remove(model.remove(index.index(model.len())).1),
                    // A burst of removals makes the queue sparse.
                    _ => model.split_off(model.len().min(3)).iter().for_each(|entry| queue.remove(entry.1)),
                }
                if queue.is_sparse() {
                    queue.compact(|waiter, position| {
                        model.iter_mut().filter(|entry| entry.0 == waiter).for_each(|entry| entry.1 = position);
                    });
                }
                prop_assert_eq!(queue.head(), model.first().map(|entry| entry.0));
                prop_assert_eq!(queue.len() as usize, model.len());
                prop_assert_eq!(queue.check(), Ok(()));
                prop_assert!(queue.iter().eq(model.iter().map(|entry| entry.0)));
                if let Some(rank) = model.len().checked_sub(1) {
                    prop_assert_eq!(queue.ahead_of(model[rank].1) as usize, rank);
                }
            }
        }
    }
}
