//! Replicated queue entries, ordered by entry number. Each takes 20 bytes, and entries share key names.
//!
//! One key can have 100,000 waiters, stored on every node. Entry numbers increase, so insertion
//! normally appends and lookup is a binary search. Groups are copy-on-write, as in
//! [`Shards`](super::shards::Shards).

use std::sync::Arc;

use super::digest;
use crate::invariant::ensure;
use crate::types::Nanos;

/// Entries per group. Copying a full group takes about a microsecond.
const GROUP: usize = 256;

/// A group is compacted once it has lost more than one entry for this many that remain. That bounds
/// both the unused memory per entry and the amortized cost of a removal.
const ENTRIES_PER_REMOVAL: usize = 4;

/// The number of recent key names searched for a match. An older name is stored again.
const RECENT: usize = 16;

/// The bits for an entry's time offset within its group, a range of 18 minutes. An entry outside it
/// starts a new group, which happens only behind an extended wait or after a long time without a leader.
const TIME_BITS: u32 = 40;
const TIMES: u64 = 1 << TIME_BITS;

/// The remaining bits hold the offset of the entry number.
const NUMBERS: u64 = 1 << (u64::BITS - TIME_BITS);

/// No lock has a key with a space.
const DEFERRAL_PREFIX: &str = "deferred ";

/// A replicated queue entry: one waiter for a held key, a [reservation](Self::reserved_token), or a
/// [deferral marker](Self::deferral).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueEntryRef<'a> {
    /// The lock's name.
    pub key: &'a [u8],
    /// Owner of the acquire.
    pub owner: u64,
    /// The entry number, greater than those of all earlier waiters.
    pub place: u64,
    /// The total wait, in seconds. 255 for an acquire with a limit, whose wait a new leader restarts.
    pub wait_secs: u8,
    /// The requested lease, in seconds.
    pub lease_secs: u8,
    /// The waiter's limit, or 0 for a plain acquire.
    pub limit: u16,
    /// The start of the wait, or slightly later.
    pub since: Nanos,
}

#[derive(Clone, Default)]
pub(super) struct QueueEntries {
    /// Non-empty groups in ascending order of entry number.
    groups: Vec<Arc<Group>>,
    len: usize,
}

/// Entries with nearby numbers, in ascending order.
#[derive(Clone, Default)]
struct Group {
    /// The base for entry numbers. No entry has a smaller one.
    first: u64,
    /// The base for times. No entry has an earlier one.
    earliest: Nanos,
    entries: Vec<PackedEntry>,
    names: Names,
    /// Entries removed since the last compaction. Each may have left an unused name.
    removed: usize,
}

#[derive(Clone, Copy)]
#[repr(Rust, packed(4))]
struct PackedEntry {
    owner: u64,
    /// The offset from `first` in the high bits, and the offset from `earliest` in the low bits.
    number_and_since: u64,
    /// The index into the group's names.
    key: u16,
    wait_secs: u8,
    lease_secs: u8,
}

/// Key names, stored back to back. The waiters of a key mostly have the same limit, so it is stored
/// with the name rather than in each entry.
#[derive(Clone, Default)]
struct Names {
    bytes: Vec<u8>,
    /// The end offset and the limit of each name.
    ends: Vec<(u32, u16)>,
}

impl QueueEntryRef<'_> {
    /// If this entry is a reservation and not a waiter, returns the token of the grant that no client has
    /// received. A reservation has the empty key, which no lock has, and the token in place of an owner.
    #[must_use]
    pub const fn reserved_token(&self) -> Option<u64> {
        if self.key.is_empty() { Some(self.owner) } else { None }
    }

    /// If this entry marks a deferred release, returns the token of the grant, and the seconds from the end of its
    /// lease to its release. A marker has a key such as `deferred 3600`, and the token in place of an owner.
    #[must_use]
    pub fn deferral(&self) -> Option<(u64, u64)> {
        let digits = str::from_utf8(self.key.strip_prefix(DEFERRAL_PREFIX.as_bytes())?).ok()?;
        Some((self.owner, digits.parse().ok()?))
    }

    pub(crate) fn deferral_key(further_secs: u64) -> String {
        format!("{DEFERRAL_PREFIX}{further_secs}")
    }

    /// Returns whether this entry is a waiter, and neither a reservation nor a deferral marker.
    #[must_use]
    pub fn is_waiter(&self) -> bool {
        self.reserved_token().is_none() && self.deferral().is_none()
    }

    /// Returns this entry's contribution to the table digest.
    pub(super) fn digest(self) -> u64 {
        digest::of_place(self.key, self.owner, self.place, [self.wait_secs, self.lease_secs], self.limit)
    }
}

impl QueueEntries {
    pub(super) const fn len(&self) -> usize {
        self.len
    }

    /// Iterates in ascending order of entry number.
    pub(super) fn iter(&self) -> impl Iterator<Item = QueueEntryRef<'_>> {
        self.groups.iter().flat_map(|group| group.iter())
    }

    /// Inserts an entry. Returns false, and does nothing, if its number already exists.
    pub(super) fn insert(&mut self, queued: QueueEntryRef<'_>) -> bool {
        // A number above all others belongs in the last group.
        let at = self.group_of(queued.place).min(self.groups.len().saturating_sub(1));
        match self.groups.get(at) {
            Some(group) if group.find(queued.place).is_ok() => return false,
            Some(group) if group.entries.len() < GROUP && group.fits(&queued) => {
                Arc::make_mut(&mut self.groups[at]).insert(queued);
            }
            Some(group) if group.last() > queued.place => {
                let (before, after) =
                    group.entries.split_at(group.find(queued.place).unwrap_or_else(|at| at));
                let all = before.iter().map(|place| group.queued(place)).chain([queued]);
                let groups = grouped(all.chain(after.iter().map(|place| group.queued(place))));
                self.groups.splice(at..=at, groups);
            }
            Some(_) | None => self.groups.push(Arc::new(Group::of(queued))),
        }
        self.len += 1;
        true
    }

    /// Removes the entry with this number, if there is one, and passes it to `on_removed`.
    pub(super) fn remove(&mut self, number: u64, on_removed: impl FnOnce(QueueEntryRef<'_>)) {
        let at = self.group_of(number);
        let Some(index) = self.groups.get(at).and_then(|group| group.find(number).ok()) else { return };
        let group = Arc::make_mut(&mut self.groups[at]);
        on_removed(group.queued(&group.entries[index]));
        group.entries.remove(index);
        self.len -= 1;
        group.removed += 1;
        if group.entries.is_empty() {
            self.groups.remove(at);
        } else if group.removed * ENTRIES_PER_REMOVAL > group.entries.len() {
            group.compact();
        } else {
            return;
        }
        self.merge(at);
        if let Some(previous) = at.checked_sub(1) {
            self.merge(previous);
        }
    }

    /// Merges a small group with the next one, so that sparse groups do not waste memory.
    fn merge(&mut self, at: usize) {
        if let Some([group, next]) = self.groups.get_mut(at..at + 2)
            && group.entries.len() + next.entries.len() <= GROUP / 2
            && next.iter().all(|queued| group.fits(&queued))
        {
            let group = Arc::make_mut(group);
            next.iter().for_each(|queued| group.insert(queued));
            self.groups.remove(at + 1);
        }
    }

    /// Returns the index of the first group whose last number is at least `number`.
    fn group_of(&self, number: u64) -> usize {
        self.groups.partition_point(|group| group.last() < number)
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        let is_ascending = self.iter().zip(self.iter().skip(1)).all(|(one, next)| one.place < next.place);
        ensure(is_ascending, "queue entries are sorted by number")?;
        let is_sound = |group: &Arc<Group>| (1..=GROUP).contains(&group.entries.len());
        ensure(self.groups.iter().all(is_sound), "no group of queue entries is empty or too large")?;
        ensure(self.len == self.iter().count(), "the queue entry count is correct")
    }
}

/// Packs sorted entries into half-full groups.
fn grouped<'a>(entries: impl Iterator<Item = QueueEntryRef<'a>>) -> Vec<Arc<Group>> {
    let mut groups = Vec::<Group>::new();
    for queued in entries {
        match groups.last_mut() {
            Some(last) if last.entries.len() <= GROUP / 2 && last.fits(&queued) => last.insert(queued),
            Some(_) | None => groups.push(Group::of(queued)),
        }
    }
    groups.into_iter().map(Arc::new).collect()
}

impl Group {
    /// Creates a group that starts with this entry.
    fn of(queued: QueueEntryRef<'_>) -> Self {
        let earliest = queued.since.saturating_sub(TIMES / 2);
        let mut group = Self { first: queued.place, earliest, ..Self::default() };
        group.insert(queued);
        group
    }

    /// Returns whether the entry's number and time can be encoded as offsets in this group.
    fn fits(&self, queued: &QueueEntryRef<'_>) -> bool {
        let is_within = |value: u64, least, most| value.checked_sub(least).is_some_and(|more| more < most);
        is_within(queued.place, self.first, NUMBERS) && is_within(queued.since, self.earliest, TIMES)
    }

    fn iter(&self) -> impl Iterator<Item = QueueEntryRef<'_>> {
        self.entries.iter().map(|place| self.queued(place))
    }

    fn queued(&self, place: &PackedEntry) -> QueueEntryRef<'_> {
        let PackedEntry { owner, number_and_since, key, wait_secs, lease_secs } = *place;
        let since = self.earliest + number_and_since % TIMES;
        let (key, limit) = self.names.get(key);
        QueueEntryRef { key, owner, place: self.number(place), wait_secs, lease_secs, limit, since }
    }

    const fn number(&self, place: &PackedEntry) -> u64 {
        self.first + place.number_and_since / TIMES
    }

    /// Returns the index of a number, or the index at which it would be inserted.
    fn find(&self, number: u64) -> Result<usize, usize> {
        self.entries.binary_search_by_key(&number, |place| self.number(place))
    }

    fn last(&self) -> u64 {
        self.entries.last().map_or(0, |place| self.number(place))
    }

    /// Inserts an entry that fits this group and whose number is not present.
    fn insert(&mut self, queued: QueueEntryRef<'_>) {
        let QueueEntryRef { key, owner, place: number, wait_secs, lease_secs, limit, since } = queued;
        let (Ok(index) | Err(index)) = self.find(number);
        if self.entries.len() == self.entries.capacity() {
            // Doubles, but never beyond `GROUP`.
            let len = self.entries.len();
            self.entries.reserve_exact(len.max(1).min(GROUP - len));
        }
        let number_and_since = (number - self.first) * TIMES + (since - self.earliest);
        let key = self.names.number((key, limit));
        self.entries.insert(index, PackedEntry { owner, number_and_since, key, wait_secs, lease_secs });
    }

    /// Frees spare capacity and the key names that no entry refers to.
    fn compact(&mut self) {
        let before = std::mem::take(&mut self.names);
        for place in &mut self.entries {
            place.key = self.names.number(before.get(place.key));
        }
        self.names.bytes.shrink_to_fit();
        self.entries.shrink_to_fit();
        self.removed = 0;
    }
}

impl Names {
    fn get(&self, number: u16) -> (&[u8], u16) {
        let number = usize::from(number);
        let start = number.checked_sub(1).map_or(0, |before| self.ends[before].0);
        let (end, limit) = self.ends[number];
        (&self.bytes[start as usize..end as usize], limit)
    }

    /// Returns the index of a name and limit, appending it unless it is among the recent ones.
    #[allow(clippy::cast_possible_truncation)] // There are fewer than `2 * GROUP`, and keys are short.
    fn number(&mut self, (name, limit): (&[u8], u16)) -> u16 {
        let len = self.ends.len() as u16;
        let recent = len.saturating_sub(RECENT as u16)..len;
        recent.rev().find(|&number| self.get(number) == (name, limit)).unwrap_or_else(|| {
            self.bytes.extend_from_slice(name);
            self.ends.push((self.bytes.len() as u32, limit));
            len
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    fn queued(key: &[u8], place: u64) -> QueueEntryRef<'_> {
        QueueEntryRef {
            key,
            owner: place * 3,
            place,
            wait_secs: 9,
            lease_secs: 7,
            limit: 0,
            since: place + 1,
        }
    }

    /// Gives about one entry in a thousand a much later or earlier time, and varies the limits.
    fn scattered(key: &[u8], place: u64) -> QueueEntryRef<'_> {
        let since = place % 1_009 / 1_000 * (place % 7) * TIMES / 3 + place;
        QueueEntryRef { since, limit: u16::from(place.is_multiple_of(5)), ..queued(key, place) }
    }

    #[test]
    fn entry_takes_about_20_bytes() {
        assert_eq!(size_of::<PackedEntry>(), 20);
        let mut entries = QueueEntries::default();
        (0..100_000).for_each(|number| assert!(entries.insert(queued(b"payroll", number))));
        let taken = entries.groups.iter().map(|group| {
            group.entries.capacity() * size_of::<PackedEntry>()
                + group.names.bytes.capacity()
                + size_of::<Group>()
        });
        assert!(taken.sum::<usize>() <= 21 * 100_000);
    }

    proptest! {
        /// Inserts and removes runs of numbers in any order. Some are far from the others in number
        /// or in time.
        #[test]
        fn matches_a_btree_map(
            steps in prop::collection::vec((any::<bool>(), 0u64..3000, 1u64..600, 1u64..700), 1..20),
        ) {
            let mut entries = QueueEntries::default();
            let mut model = BTreeMap::new();
            for (joins, from, many, keys) in steps {
                let copy = entries.clone();
                let before = model.clone();
                for number in (from..from + many).map(|number| number + number / 700 * NUMBERS) {
                    if joins {
                        let key = (number % keys).to_le_bytes();
                        let is_new = !model.contains_key(&number);
                        prop_assert_eq!(entries.insert(scattered(&key, number)), is_new);
                        model.entry(number).or_insert(key);
                    } else {
                        let mut on_removed = None;
                        entries.remove(number, |queued| on_removed = Some(queued.key.to_vec()));
                        prop_assert_eq!(on_removed, model.remove(&number).map(|key| key.to_vec()));
                    }
                }
                prop_assert_eq!(entries.check(), Ok(()));
                prop_assert_eq!(entries.len(), model.len());
                prop_assert!(entries.iter().eq(model.iter().map(|(&number, key)| scattered(key, number))));
                prop_assert!(copy.iter().eq(before.iter().map(|(&number, key)| scattered(key, number))));
            }
        }
    }
}
