//! O(1) timers with whole-second durations.
//!
//! This crate is internal to Ticketing. Its API has no semver guarantee and may change in any release.
//!
//! Timers with the same duration expire in the order in which they were set. One linked list per
//! duration therefore stays sorted: setting a timer appends, cancelling unlinks, and the next
//! deadline is the earliest list head. There is no rounding to ticks, no scan and no heap.
//!
//! The caller passes in the time, as nanoseconds of any monotonic clock.
//!
//! ```
//! use ticketing_timers::Timers;
//!
//! let mut timers = Timers::new();
//! let long = timers.set(0, 2, "long");
//! timers.set(0, 1, "short");
//! assert_eq!(timers.next_deadline(), Some(1_000_000_000));
//! assert_eq!(timers.pop_due(999_999_999), None);
//! assert_eq!(timers.pop_due(1_000_000_000), Some("short"));
//! assert_eq!(timers.cancel(long), Some("long"));
//! assert_eq!(timers.next_deadline(), None);
//! ```

mod slots;

pub use slots::Slots;

use slots::ensure;

/// Nanoseconds in a second.
pub const SECOND: u64 = 1_000_000_000;

/// The maximum duration of a timer, in seconds.
pub const MAX_SECS: u16 = 1023;

const LISTS: usize = MAX_SECS as usize + 1;
const NONE: u32 = u32::MAX;

/// A handle to a timer. It is valid until the timer fires or is cancelled. The value may then be
/// reused for another timer, so the caller must discard it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerId(std::num::NonZeroU32);

/// The index is offset by one, so that an optional ID takes four bytes too.
impl TimerId {
    const fn new(index: u32) -> Self {
        Self(std::num::NonZeroU32::MIN.saturating_add(index))
    }

    const fn index(self) -> u32 {
        self.0.get() - 1
    }
}

#[derive(Debug)]
struct Node<T> {
    deadline: u64,
    previous: u32,
    next: u32,
    secs: u16,
    value: T,
}

#[derive(Clone, Copy, Debug)]
struct List {
    head: u32,
    tail: u32,
}

/// A set of timers, each with a value that is returned when it fires.
#[derive(Debug)]
pub struct Timers<T> {
    nodes: Slots<Node<T>>,
    lists: Box<[List; LISTS]>,
    /// A bitmap of the non-empty lists.
    occupied: [u64; LISTS / 64],
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Timers<T> {
    /// Creates an empty set.
    #[must_use]
    pub fn new() -> Self {
        Self {
            nodes: Slots::new(),
            lists: Box::new([List { head: NONE, tail: NONE }; LISTS]),
            occupied: [0; LISTS / 64],
        }
    }

    /// Returns the number of timers.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Sets a timer that is due `secs` seconds after `from`. `secs` is clamped to [`MAX_SECS`].
    ///
    /// `from` is usually the current time. An earlier value, as for a lease that is already
    /// running, costs a walk past the later timers of the same duration.
    pub fn set(&mut self, from: u64, secs: u16, value: T) -> TimerId {
        let secs = secs.min(MAX_SECS);
        let deadline = from.saturating_add(u64::from(secs) * SECOND);
        let mut before = self.lists[usize::from(secs)].tail;
        while let Some(node) = self.nodes.get(before).filter(|node| node.deadline > deadline) {
            before = node.previous;
        }
        let next = self.nodes.get(before).map_or(self.lists[usize::from(secs)].head, |node| node.next);
        let id = self.nodes.insert(Node { deadline, previous: before, next, secs, value });
        self.link_next(secs, before, id);
        self.link_previous(secs, id, next);
        TimerId::new(id)
    }

    /// Cancels a timer and returns its value, or `None` if it is not set.
    pub fn cancel(&mut self, id: TimerId) -> Option<T> {
        let Node { previous, next, secs, value, .. } = self.nodes.remove(id.index())?;
        self.link_next(secs, previous, next);
        self.link_previous(secs, previous, next);
        Some(value)
    }

    /// Returns the earliest deadline.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.earliest().map(|(_, deadline)| deadline)
    }

    /// Returns the value of the earliest timer that is due at `now`, without removing it.
    #[must_use]
    pub fn due(&self, now: u64) -> Option<&T> {
        let (index, deadline) = self.earliest()?;
        if deadline > now { None } else { self.nodes.get(index).map(|node| &node.value) }
    }

    /// Removes the earliest timer that is due at `now` and returns its value.
    pub fn pop_due(&mut self, now: u64) -> Option<T> {
        let (index, deadline) = self.earliest()?;
        if deadline > now { None } else { self.cancel(TimerId::new(index)) }
    }

    /// Returns the deadline and value of a timer.
    #[must_use]
    pub fn get(&self, id: TimerId) -> Option<(u64, &T)> {
        self.nodes.get(id.index()).map(|node| (node.deadline, &node.value))
    }

    /// Iterates over the values of all timers in arbitrary order.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.nodes.iter().map(|(_, node)| &node.value)
    }

    /// Checks the invariants of all lists. Used only by tests.
    ///
    /// # Errors
    /// Returns a description of the first violated invariant.
    pub fn check(&self) -> Result<(), &'static str> {
        self.nodes.check()?;
        let mut listed = 0;
        let is_occupied = |secs: &u16| self.occupied[usize::from(secs / 64)] >> (secs % 64) & 1 == 1;
        let words = (0..).step_by(64).zip(&self.occupied).filter(|(_, bits)| **bits != 0);
        for secs in words.flat_map(|(first, _)| first..first + 64).filter(is_occupied) {
            let list = self.lists[usize::from(secs)];
            ensure(list.head != NONE, "only non-empty lists are marked as occupied")?;
            let (mut previous, mut next, mut latest) = (NONE, list.head, 0);
            while next != NONE {
                let node = self.nodes.get(next).ok_or("every listed timer exists")?;
                ensure((node.previous, node.secs) == (previous, secs), "timer lists are doubly linked")?;
                ensure(latest <= node.deadline, "timer lists are sorted")?;
                (previous, next, latest) = (next, node.next, node.deadline);
                listed += 1;
            }
            ensure(list.tail == previous, "a timer list ends at its tail")?;
        }
        ensure(listed == self.len(), "every timer is in exactly one occupied list")
    }

    fn earliest(&self) -> Option<(u32, u64)> {
        // Most of the engine's sets are empty, and it queries all of them for every request.
        if self.is_empty() {
            return None;
        }
        let mut best = None;
        for (word, &bits) in self.occupied.iter().enumerate() {
            let mut bits = bits;
            while bits != 0 {
                let index = self.lists[word * 64 + bits.trailing_zeros() as usize].head;
                bits &= bits - 1;
                let Some(&Node { deadline, .. }) = self.nodes.get(index) else { continue };
                if best.is_none_or(|(_, earliest)| deadline < earliest) {
                    best = Some((index, deadline));
                }
            }
        }
        best
    }

    /// Links `next` after `previous`, or makes it the head of the list.
    fn link_next(&mut self, secs: u16, previous: u32, next: u32) {
        if let Some(node) = self.nodes.get_mut(previous) {
            node.next = next;
            return;
        }
        self.lists[usize::from(secs)].head = next;
        let bit = 1 << (secs % 64);
        let word = &mut self.occupied[usize::from(secs) / 64];
        *word = if next == NONE { *word & !bit } else { *word | bit };
    }

    /// Links `previous` before `next`, or makes it the tail of the list.
    fn link_previous(&mut self, secs: u16, previous: u32, next: u32) {
        match self.nodes.get_mut(next) {
            Some(node) => node.previous = previous,
            None => self.lists[usize::from(secs)].tail = previous,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn earlier_start_is_inserted_in_order() {
        let mut timers = Timers::new();
        timers.set(30, 5, 'c');
        timers.set(10, 5, 'a');
        timers.set(20, 5, 'b');
        let due = std::iter::from_fn(|| timers.pop_due(u64::MAX)).collect::<String>();
        assert_eq!(due, "abc");
        assert!(timers.is_empty());
    }

    #[test]
    fn duration_is_clamped_and_second_cancel_returns_none() {
        let mut timers = Timers::new();
        let id = timers.set(0, u16::MAX, ());
        assert_eq!(timers.next_deadline(), Some(u64::from(MAX_SECS) * SECOND));
        assert_eq!(timers.cancel(id), Some(()));
        assert_eq!(timers.cancel(id), None);
    }

    proptest! {
        #[test]
        fn matches_a_vec_model(steps in prop::collection::vec((0u8..4, 0u16..4, 0u64..3 * SECOND), 1..200)) {
            let mut timers = Timers::new();
            let mut model: Vec<(u64, usize, TimerId)> = Vec::new();
            let mut now = 0;
            for (serial, (what, secs, amount)) in steps.into_iter().enumerate() {
                match what {
                    0 | 1 => {
                        let id = timers.set(now, secs, serial);
                        model.push((now + u64::from(secs) * SECOND, serial, id));
                    }
                    2 if !model.is_empty() => {
                        let (_, serial, id) = model.remove(usize::try_from(amount).unwrap() % model.len());
                        prop_assert_eq!(timers.cancel(id), Some(serial));
                    }
                    _ => {
                        now += amount;
                        let mut fired = std::iter::from_fn(|| timers.pop_due(now)).collect::<Vec<_>>();
                        let mut expected = model.iter().filter(|entry| entry.0 <= now).map(|entry| entry.1).collect::<Vec<_>>();
                        model.retain(|entry| entry.0 > now);
                        fired.sort_unstable();
                        expected.sort_unstable();
                        prop_assert_eq!(fired, expected);
                    }
                }
                prop_assert_eq!(timers.next_deadline(), model.iter().map(|entry| entry.0).min());
                prop_assert_eq!(timers.len(), model.len());
                prop_assert_eq!(timers.check(), Ok(()));
            }
        }
    }
}
