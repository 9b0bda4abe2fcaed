//! The most recent finished holds of each tenant, and the periods in which they were recorded.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ticketing_engine::{Epoch, HoldChange, HoldEvent, HoldEvents, HoldRecord, Nanos};

use crate::clock::WallClock;
use crate::history::coverage::{Coverage, Gap, ONGOING, Period, Position, Source};
use crate::history::layout::Layout;
use crate::policy::tenant::DEFAULT;

/// Holds are evicted in segments of about this size, which readers share instead of copying.
const SEGMENT_HOLDS: usize = 256;

/// A hold is notable if its wait and hold time add up to this.
pub(crate) const NOTABLE_MS: u64 = 1000;

/// The number of leadership epochs to remember.
const MAX_PERIODS: usize = 32;

/// The tenants share this much memory for holds that are not in the files yet: about 60,000 with short keys.
const MAX_UNSAVED_BYTES: usize = 4 << 20;

/// A node's lock history in memory.
#[derive(Clone, Debug)]
pub(crate) struct Ring {
    /// The number of holds in each tier. It is exceeded by less than two segments per tenant.
    capacity: usize,
    pub(crate) layout: Layout,
    /// One for each tenant. The first is that of the default tenant.
    partitions: Vec<Partition>,
    /// The partition of each prefix of the layout.
    owners: Vec<usize>,
    /// When the holds of a removed tenant were last dropped.
    removed_at: Nanos,
    periods: VecDeque<Period>,
    is_leading: bool,
}

/// One tenant's holds.
#[derive(Clone, Debug, Default)]
struct Partition {
    tenant: String,
    recent: Segments,
    /// Notable holds that were evicted from `recent`. Without this tier, one busy key would erase the
    /// evidence of an incident within seconds.
    notable: Segments,
}

/// The holds that wait to be written to the files, by partition. It ignores all holds unless it is enabled.
#[derive(Debug, Default)]
pub(crate) struct Unsaved {
    pub(crate) is_enabled: bool,
    pub(crate) tenants: Vec<UnsavedHolds>,
}

/// One tenant's part of [`Unsaved`].
#[derive(Debug, Default)]
pub(crate) struct UnsavedHolds {
    pub(crate) tenant: String,
    pub(crate) holds: HoldEvents,
    /// The times of the first and last holds that did not fit.
    pub(crate) dropped: Option<(Nanos, Nanos)>,
}

impl Unsaved {
    fn push(&mut self, tenant: &str, tenants: usize, event: HoldEvent<'_>) {
        if !self.is_enabled {
            return;
        }
        let index = self.tenants.iter().rposition(|it| it.tenant == tenant).unwrap_or_else(|| {
            self.tenants.push(UnsavedHolds { tenant: tenant.into(), ..UnsavedHolds::default() });
            self.tenants.len() - 1
        });
        let Some(UnsavedHolds { holds, dropped, .. }) = self.tenants.get_mut(index) else { return };
        if holds.bytes() < MAX_UNSAVED_BYTES / tenants {
            holds.push(event);
        } else if event.record.change.is_end() {
            *dropped = Some((dropped.map_or(event.record.at, |(first, _)| first), event.record.at));
        }
    }
}

impl Ring {
    pub(crate) fn new(capacity: usize) -> Self {
        let (layout, partitions, owners, periods) = Default::default();
        let mut ring =
            Self { capacity, layout, partitions, owners, removed_at: 0, periods, is_leading: false };
        ring.divide(0);
        ring
    }

    /// Gives each tenant of `layout` a partition.
    pub(crate) fn set_layout(&mut self, layout: &Layout, now: Nanos) {
        if self.layout.update(layout, now) {
            self.divide(now);
        }
    }

    fn divide(&mut self, now: Nanos) {
        let tenants = || self.layout.prefixes.iter().map(|prefix| &*prefix.tenant);
        let others = tenants().filter(|&tenant| tenant != DEFAULT).collect::<BTreeSet<_>>();
        let mut old = std::mem::take(&mut self.partitions);
        for tenant in [DEFAULT].into_iter().chain(others) {
            let mut partition = old.extract_if(.., |it| it.tenant == tenant).next().unwrap_or_default();
            partition.tenant = tenant.into();
            self.partitions.push(partition);
        }
        let index = |tenant| self.partitions.iter().position(|it| it.tenant == tenant).unwrap_or(0);
        self.owners = tenants().map(index).collect();
        if !old.is_empty() {
            self.removed_at = now;
        }
    }

    /// Adds the ends among `events`, and queues the notable ones in `unsaved`.
    pub(crate) fn record(&mut self, events: &HoldEvents, unsaved: &mut Unsaved) {
        let tenants = self.partitions.len();
        if events.ends() == events.records().len()
            && !events.records().iter().any(is_notable)
            && let Some(index) = self.common_owner(events)
            && let Some(partition) = self.partitions.get_mut(index)
        {
            partition.recent.open.extend(events);
            if partition.recent.seal(self.capacity) {
                self.trim(index);
            }
            return;
        }
        for event in events.iter().filter(|event| event.record.change.is_end()) {
            let index = self.owner(event.key);
            let Some(partition) = self.partitions.get_mut(index) else { continue };
            partition.recent.open.push(event);
            if is_notable(event.record) {
                partition.recent.has_notable = true;
                unsaved.push(&partition.tenant, tenants, event);
            }
            if partition.recent.seal(self.capacity) {
                self.trim(index);
            }
        }
    }

    /// Evicts the holds beyond the capacity. The partition that has just `sealed` a segment reuses their buffers.
    fn trim(&mut self, sealed: usize) {
        let capacity = self.capacity;
        while let Some((Partition { notable, .. }, evicted, has_notable)) = self.evict(|it| &mut it.recent) {
            if has_notable {
                evicted.iter().filter(|it| is_notable(it.record)).for_each(|it| notable.open.push(it));
                if notable.seal(capacity) {
                    while self.evict(|it| &mut it.notable).is_some() {}
                }
            }
            // Otherwise every segment would eventually have the capacity of the largest burst.
            if evicted.ends() <= 4 * SEGMENT_HOLDS
                && let Some(Partition { recent, .. }) = self.partitions.get_mut(sealed)
            {
                recent.open = Arc::into_inner(evicted).unwrap_or_default();
                recent.open.clear();
            }
        }
    }

    /// Removes the oldest segment of the tenant that has most, if the tier stays full and that tenant keeps an
    /// equal share of it. A fixed share would let idle tenants shorten the history of a busy one.
    fn evict(
        &mut self,
        tier: impl Fn(&mut Partition) -> &mut Segments,
    ) -> Option<(&mut Partition, Arc<HoldEvents>, bool)> {
        let (capacity, share) = (self.capacity, (self.capacity / self.partitions.len()).max(1));
        let total = self.partitions.iter_mut().map(|it| tier(it).sealed_holds).sum::<usize>();
        let sizes = self.partitions.iter_mut().map(|it| (tier(it).after_eviction(), it));
        let (remaining, partition) = sizes.max_by_key(|&(remaining, _)| remaining)?;
        let Segments { sealed, sealed_holds, evicted_until, .. } = tier(partition);
        let (oldest, has_notable) =
            sealed.pop_front_if(|(it, _)| remaining >= share && total - it.ends() >= capacity)?;
        *sealed_holds = remaining;
        *evicted_until = oldest.records().last().map_or(*evicted_until, |record| record.at);
        Some((partition, oldest, has_notable))
    }

    /// Queues the start record of a hold that has not ended.
    pub(crate) fn record_start(&self, event: HoldEvent<'_>, unsaved: &mut Unsaved) {
        unsaved.push(self.layout.tenant_of(event.key), self.partitions.len(), event);
    }

    #[inline]
    fn owner(&self, key: &[u8]) -> usize {
        if self.owners.is_empty() {
            return 0;
        }
        self.layout.find(key).and_then(|prefix| self.owners.get(prefix).copied()).unwrap_or(0)
    }

    /// The partition of all `events`, if they obviously have the same. Most batches come from one connection.
    fn common_owner(&self, events: &HoldEvents) -> Option<usize> {
        if self.owners.is_empty() {
            return Some(0);
        }
        let index = self.layout.find(events.iter().next()?.key)?;
        let prefix = self.layout.prefixes.get(index)?.text.as_bytes();
        self.owners.get(index).copied().filter(|_| events.iter().all(|event| event.key.starts_with(prefix)))
    }

    /// Starts a leadership epoch.
    pub(crate) fn begin(&mut self, period: Period) {
        self.periods.push_back(period);
        self.is_leading = true;
        if self.periods.len() > MAX_PERIODS {
            self.periods.pop_front();
        }
    }

    pub(crate) const fn end(&mut self) {
        self.is_leading = false;
    }

    /// Notes that the holds of a batch, which was proposed at `at`, and of all earlier ones are recorded.
    pub(crate) fn confirm(&mut self, Epoch { term, run }: Epoch, batches: u64, at: Nanos) {
        for period in self.periods.iter_mut().rev() {
            if let Some(Position { epoch, batches: reached }) = &mut period.reached
                && (epoch.0, epoch.1) == (term, run)
            {
                (*reached, period.to) = (batches.max(*reached), at.max(period.to));
                return;
            }
        }
    }

    /// The leadership epochs, oldest first. The current one ends at its last commit.
    pub(crate) fn periods(&self) -> Vec<Period> {
        self.periods.iter().copied().collect()
    }

    /// All holds. Those of one tenant are in the order in which they ended.
    pub(crate) fn holds(&self) -> impl Iterator<Item = HoldEvent<'_>> {
        self.partitions.iter().flat_map(|partition| partition.notable.iter().chain(partition.recent.iter()))
    }

    /// The coverage of `keys`. A leader without a quorum may have been deposed, so its epoch is not ongoing.
    pub(crate) fn source(&self, keys: &[&[u8]], has_quorum: bool, wall: WallClock) -> Source {
        let mut periods = self.periods.iter().map(|&period| in_wall_time(period, wall)).collect::<Vec<_>>();
        if let Some(current) = periods.last_mut().filter(|_| self.is_leading && has_quorum) {
            current.to = ONGOING;
        }
        let tiers = self.partitions.iter().flat_map(|Partition { tenant, recent, notable }| {
            [
                (&**tenant, recent.evicted_until, Coverage::Notable),
                (tenant, notable.evicted_until, Coverage::Evicted),
            ]
        });
        let loss = |(tenant, until, coverage): (&str, Nanos, _)| {
            let until = keys.iter().map(|key| self.layout.counted_until(key, tenant)).max()?.min(until);
            (until > 0).then(|| Gap { coverage, ..Gap::lost(0, wall.unix_ms(until)) })
        };
        Source {
            periods,
            losses: tiers.chain([("", self.removed_at, Coverage::Evicted)]).filter_map(loss).collect(),
        }
    }
}

/// Converts the times of a period of the ring.
pub(crate) const fn in_wall_time(period: Period, wall: WallClock) -> Period {
    Period { from: wall.unix_ms(period.from), to: wall.unix_ms(period.to), ..period }
}

fn is_notable(record: &HoldRecord) -> bool {
    record.change != HoldChange::Released
        || record.wait_ms().is_none_or(|wait_ms| wait_ms + record.held_ms() >= NOTABLE_MS)
}

/// One tier of a partition.
#[derive(Clone, Debug, Default)]
struct Segments {
    /// Each with the value of `has_notable` when it was sealed.
    sealed: VecDeque<(Arc<HoldEvents>, bool)>,
    sealed_holds: usize,
    open: HoldEvents,
    has_notable: bool,
    /// The end of the last hold that was evicted, or 0.
    evicted_until: Nanos,
}

impl Segments {
    /// Seals the open segment if it is full. Returns whether it was.
    #[inline]
    fn seal(&mut self, capacity: usize) -> bool {
        let is_full = self.open.ends() >= SEGMENT_HOLDS.min(capacity);
        if is_full {
            self.sealed_holds += self.open.ends();
            let segment = Arc::new(std::mem::take(&mut self.open));
            self.sealed.push_back((segment, std::mem::take(&mut self.has_notable)));
        }
        is_full
    }

    /// The number of sealed holds without the oldest segment.
    fn after_eviction(&self) -> usize {
        self.sealed_holds - self.sealed.front().map_or(0, |(oldest, _)| oldest.ends())
    }

    fn iter(&self) -> impl Iterator<Item = HoldEvent<'_>> {
        self.sealed.iter().flat_map(|(segment, _)| segment.iter()).chain(self.open.iter())
    }
}

#[cfg(test)]
mod tests {
    use ticketing_engine::SECOND;

    use super::*;
    use crate::clock::Clock;
    use crate::history::coverage::gaps;
    use crate::history::testing::hold;

    const START: Period = Period { from: 0, to: 0, follows: None, reached: None };

    /// The gaps of `key` after the start, each with its length in seconds.
    fn gaps_of(ring: &Ring, key: &str) -> Vec<(u64, Coverage)> {
        let gaps = gaps(&[ring.source(&[key.as_bytes()], true, Clock::SYSTEM.wall())]);
        gaps.iter().skip(1).map(|gap| ((gap.to - gap.from) / 1000, gap.coverage)).collect()
    }

    fn end(key: &str, from: Nanos, to: Nanos) -> HoldEvents {
        let mut end = HoldEvents::default();
        hold(key, from, to).iter().skip(1).for_each(|event| end.push(event));
        end
    }

    #[test]
    fn a_busy_key_evicts_only_short_holds_and_both_tiers_are_bounded() {
        let (mut ring, unsaved) = (Ring::new(2), &mut Unsaved::default());
        ring.begin(START);
        for key in ["a", "b", "c", "d"] {
            ring.record(&hold(key, 0, SECOND), unsaved);
        }
        (1..=10).for_each(|at| ring.record(&end("busy", at * SECOND, at * SECOND), unsaved));
        let keys = ring.holds().map(|hold| hold.key).collect::<Vec<_>>();
        assert_eq!(keys, ["c", "d", "busy", "busy"].map(str::as_bytes));
        assert_eq!(gaps_of(&ring, "a"), [(1, Coverage::Evicted), (7, Coverage::Notable)]);
    }

    #[test]
    fn a_busy_tenant_evicts_and_drops_only_its_own_holds() {
        let (mut ring, unsaved) = (Ring::new(6), &mut Unsaved { is_enabled: true, tenants: Vec::new() });
        ring.set_layout(&Layout::new([("busy/", "busy"), ("quiet/", "quiet")]), 0);
        ring.begin(START);
        let mut mixed = end("busy/k", 0, 1);
        ["quiet/short", "other"].iter().for_each(|key| mixed.extend(&end(key, 0, 1)));
        ring.record(&mixed, unsaved);
        let (long, short) = (end("busy/k", 0, SECOND), end("busy/k", SECOND, SECOND));
        for _ in 0..=MAX_UNSAVED_BYTES / 3 / long.bytes() + 1 {
            ring.record(&long, unsaved);
            ring.record(&short, unsaved);
        }
        ring.record(&end("quiet/long", 0, SECOND), unsaved);

        let keys = ring.holds().map(|hold| hold.key).filter(|key| !key.starts_with(b"busy/"));
        assert!(keys.eq(["other", "quiet/short", "quiet/long"].map(str::as_bytes)));
        assert_eq!(["quiet/k", "other", "busy/k"].map(|key| gaps_of(&ring, key).len()), [0, 0, 1]);
        let [busy, quiet] = &unsaved.tenants[..] else { panic!("{unsaved:?}") };
        assert_eq!((busy.dropped, quiet.dropped, quiet.holds.ends()), (Some((SECOND, SECOND)), None, 1));

        ring.set_layout(&Layout::new([("busy/", "busy")]), 5 * SECOND);
        assert_eq!(gaps_of(&ring, "quiet/k"), [(5, Coverage::Evicted)]);
    }

    #[test]
    fn idle_tenants_leave_their_share_to_the_others() {
        let (capacity, unsaved) = (8 * SEGMENT_HOLDS, &mut Unsaved::default());
        // Short holds fill one tier, and notable ones both.
        for (held, tiers) in [(1, 1), (SECOND, 2)] {
            let mut ring = Ring::new(capacity);
            ring.set_layout(&Layout::new([("a/", "a"), ("b/", "b"), ("c/", "c")]), 0);
            for (key, expected) in [("a/k", [8, 0]), ("b/k", [4, 4])] {
                let hold = end(key, 0, held);
                (0..4 * capacity).for_each(|_| ring.record(&hold, unsaved));
                let count = |key: &[u8; 3]| ring.holds().filter(|hold| hold.key == key).count();
                assert_eq!([b"a/k", b"b/k"].map(count), expected.map(|it| it * tiers * SEGMENT_HOLDS));
            }
        }
    }

    #[test]
    fn gaps_cover_all_time_without_leadership() {
        let mut ring = Ring::new(2);
        for at in 1..=100 {
            ring.begin(Period { from: 3 * at * SECOND, to: (3 * at + 1) * SECOND, ..START });
            ring.end();
        }
        let gaps = gaps_of(&ring, "k");
        assert_eq!(gaps[..MAX_PERIODS - 1], [(2, Coverage::NotLeader); MAX_PERIODS - 1]);
        assert!(matches!(gaps[MAX_PERIODS - 1..], [(1_000_000.., Coverage::NotLeader)]));
    }
}
