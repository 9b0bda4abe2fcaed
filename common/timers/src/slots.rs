//! A slab that frees memory as values are removed.

use std::array;

/// Values per allocation, one for each bit of a `u64`.
const CHUNK: usize = 64;
const FULL: u64 = u64::MAX;

#[derive(Debug)]
struct Chunk<T> {
    values: [Option<T>; CHUNK],
    /// A bitmap of the occupied slots.
    used: u64,
}

/// A slab: each value has a small ID that is stable until the value is removed.
///
/// Every operation is O(1). Values are stored in chunks of 64, and an empty chunk is freed, so that
/// one long-lived value does not pin the memory of a past burst.
///
/// ```
/// use ticketing_timers::Slots;
///
/// let mut slots = Slots::new();
/// let id = slots.insert("a");
/// assert_eq!(slots.get(id), Some(&"a"));
/// assert_eq!(slots.remove(id), Some("a"));
/// assert_eq!(slots.remove(id), None);
/// ```
#[derive(Debug)]
pub struct Slots<T> {
    chunks: Vec<Option<Box<Chunk<T>>>>,
    /// The index of every chunk with a free slot, including freed chunks, without duplicates.
    non_full: Vec<u32>,
    /// A cached empty chunk, so that repeatedly inserting and removing one value does not allocate.
    spare: Option<Box<Chunk<T>>>,
    len: usize,
}

/// Returns `invariant` as the error unless it holds.
pub(crate) fn ensure(holds: bool, invariant: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(invariant)
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Slots<T> {
    /// Creates an empty slab.
    #[must_use]
    pub const fn new() -> Self {
        Self { chunks: Vec::new(), non_full: Vec::new(), spare: None, len: 0 }
    }

    /// Returns the number of values.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the slab is empty.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the value with this ID.
    #[must_use]
    pub fn get(&self, id: u32) -> Option<&T> {
        let chunk = self.chunks.get(id as usize / CHUNK)?.as_ref()?;
        chunk.values[id as usize % CHUNK].as_ref()
    }

    /// Returns the value with this ID.
    pub fn get_mut(&mut self, id: u32) -> Option<&mut T> {
        let chunk = self.chunks.get_mut(id as usize / CHUNK)?.as_mut()?;
        chunk.values[id as usize % CHUNK].as_mut()
    }

    /// Iterates over the IDs and values.
    pub fn iter(&self) -> impl Iterator<Item = (u32, &T)> {
        let chunks = (0..).step_by(CHUNK).zip(&self.chunks);
        let filled = chunks.filter_map(|(first, chunk)| Some((first, chunk.as_ref()?)));
        filled.flat_map(|(first, chunk)| {
            (first..).zip(&chunk.values).filter_map(|(id, value)| Some((id, value.as_ref()?)))
        })
    }

    /// Returns an exclusive upper bound on the IDs in use.
    #[must_use]
    pub fn end(&self) -> u32 {
        u32::try_from(self.chunks.len() * CHUNK).unwrap_or(u32::MAX)
    }

    /// Returns the ID that the next inserted value will get.
    #[must_use]
    pub fn next_id(&self) -> u32 {
        let number = self.non_full.last().map_or(self.chunks.len(), |&number| number as usize);
        let used = self.chunks.get(number).and_then(Option::as_ref).map_or(0, |chunk| chunk.used);
        // 2^32 values do not fit into memory.
        u32::try_from(number * CHUNK).unwrap_or(u32::MAX) + used.trailing_ones()
    }

    /// Inserts a value and returns its ID.
    pub fn insert(&mut self, value: T) -> u32 {
        let id = self.next_id();
        let (number, slot) = (id as usize / CHUNK, id as usize % CHUNK);
        if number == self.chunks.len() {
            self.chunks.push(None);
            self.non_full.push(id / 64);
        }
        let spare = &mut self.spare;
        let empty = || Box::new(Chunk { values: array::from_fn(|_| None), used: 0 });
        let chunk = self.chunks[number].get_or_insert_with(|| spare.take().unwrap_or_else(empty));
        chunk.values[slot] = Some(value);
        chunk.used |= 1 << slot;
        if chunk.used == FULL {
            self.non_full.pop();
        }
        self.len += 1;
        id
    }

    /// Checks the invariants of all chunks. Used only by tests.
    ///
    /// # Errors
    /// Returns a description of the first violated invariant.
    pub fn check(&self) -> Result<(), &'static str> {
        let (mut len, mut non_full) = (0, Vec::new());
        for (number, chunk) in (0..).zip(&self.chunks) {
            let used = chunk.as_ref().map_or(0, |chunk| chunk.used);
            let values = chunk.iter().flat_map(|chunk| &chunk.values).enumerate();
            let found = values.fold(0, |bits, (slot, value)| bits | u64::from(value.is_some()) << slot);
            ensure(used == found, "a chunk's bitmap matches its values")?;
            len += used.count_ones() as usize;
            non_full.extend((used != FULL).then_some(number));
        }
        ensure(len == self.len, "the length is the number of values")?;
        let mut listed = self.non_full.clone();
        listed.sort_unstable();
        ensure(listed == non_full, "every non-full chunk is listed once")
    }

    /// Removes and returns the value with this ID.
    pub fn remove(&mut self, id: u32) -> Option<T> {
        let (number, slot) = (id as usize / CHUNK, id as usize % CHUNK);
        let entry = self.chunks.get_mut(number)?;
        let chunk = entry.as_mut()?;
        let value = chunk.values[slot].take()?;
        if chunk.used == FULL {
            self.non_full.push(id / 64);
        }
        chunk.used &= !(1 << slot);
        if chunk.used == 0 {
            self.spare = entry.take();
        }
        self.len -= 1;
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn empty_chunks_are_freed() {
        let mut slots = Slots::new();
        let ids = (0..100_000).map(|value| slots.insert(value)).collect::<Vec<_>>();
        let survivors = [7, 99_999];
        ids.into_iter()
            .filter(|id| !survivors.contains(id))
            .for_each(|id| assert!(slots.remove(id).is_some()));
        assert_eq!(slots.chunks.iter().flatten().count(), 2);
        assert_eq!(slots.iter().collect::<Vec<_>>(), [(7, &7), (99_999, &99_999)]);
        for value in 0..99_998 {
            slots.insert(value);
        }
        assert_eq!(
            slots.chunks.len(),
            100_000_usize.div_ceil(CHUNK),
            "free slots are reused before the slab grows"
        );
    }

    proptest! {
        #[test]
        fn matches_a_vec_model(steps in prop::collection::vec((0u8..5, any::<prop::sample::Index>()), 1..3000)) {
            let mut slots = Slots::new();
            let mut model: Vec<(u32, usize)> = Vec::new();
            for (value, (what, index)) in steps.into_iter().enumerate() {
                if what < 2 || model.is_empty() {
                    let expected = slots.next_id();
                    let id = slots.insert(value);
                    prop_assert_eq!(id, expected);
                    prop_assert!(model.iter().all(|entry| entry.0 != id));
                    model.push((id, value));
                } else {
                    let gone = if what == 4 { std::mem::take(&mut model) } else { vec![model.remove(index.index(model.len()))] };
                    for (id, value) in gone {
                        prop_assert_eq!(slots.remove(id), Some(value));
                    }
                }
                prop_assert_eq!(slots.len(), model.len());
                prop_assert_eq!(slots.check(), Ok(()));
                prop_assert!(model.iter().all(|&(id, value)| slots.get(id) == Some(&value)));
            }
        }
    }
}
