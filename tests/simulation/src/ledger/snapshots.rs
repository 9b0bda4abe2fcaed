//! A replica that was restored from a snapshot equals one that applied the log.
//!
//! The table's hash cannot show that: it omits all times, and would omit a field that both it and the snapshot forgot.

use std::collections::BTreeMap;

use ticketing_cluster::observer::Command;
use ticketing_engine::{Epoch, LockRef, Nanos, QueueEntryRef, Replica, Seq, Table, TombstoneRef};

use super::Ledger;
use crate::time::{MILLISECOND, MINUTE, Time};

/// The reference's clock is ahead of true time by this much, because a wait starts before its entry.
const EPOCH_OFFSET: Time = 60 * MINUTE;

/// Each node rounds a hold time to seconds of its own clock.
const HOLD_TOLERANCE_SECS: u32 = 2;

/// The replicas that result from the log alone.
#[derive(Debug, Default)]
pub(super) struct Reference {
    /// When each batch was proposed. Nothing in it starts earlier.
    proposals: BTreeMap<(Epoch, Seq), Time>,
    /// By the number of entries applied.
    replicas: BTreeMap<usize, Replica>,
    /// The replicated state besides the locks, by the index of the entry that may have changed it.
    metadata: BTreeMap<u64, String>,
}

/// Every item of a table without its times, mapped to its start and its hold time.
fn items(table: &Table) -> BTreeMap<String, (Option<Nanos>, u32)> {
    let grants =
        table.locks().map(|held| (held, None)).chain(table.shares().map(|(held, share)| (held, Some(share))));
    let grants = grants.map(|(held, share)| {
        (
            format!("{:?} {share:?}", LockRef { since: 0, held_secs: 0, ..held }),
            (Some(held.since), held.held_secs),
        )
    });
    let tombstones =
        table.tombstones().map(|it| (format!("{:?}", TombstoneRef { since: 0, ..it }), (Some(it.since), 0)));
    let places = (1..).zip(table.places()).map(|(rank, it): (u32, _)| {
        (format!("{rank}: {:?}", QueueEntryRef { since: 0, ..it }), (Some(it.since), 0))
    });
    let timeless = table.values().map(|value| format!("{value:?}")).chain([format!("{table:?}")]);
    grants.chain(tombstones).chain(places).chain(timeless.map(|item| (item, (None, 0)))).collect()
}

impl Ledger {
    /// The leader proposed a batch.
    pub(crate) fn proposed_batch(&mut self, now: Time, epoch: Epoch, seq: Seq) {
        self.reference.proposals.insert((epoch, seq), now);
    }

    /// A node has this membership and registry at `index`, from a snapshot or from an entry other than a batch.
    pub(crate) fn check_metadata(&mut self, (index, slot): (u64, u8), metadata: String) {
        if self.is_new(index) {
            self.reference.metadata.insert(index, metadata);
        } else if let Some((_, expected)) = self.reference.metadata.range(..=index).next_back()
            && *expected != metadata
            && !self.is_closed
        {
            self.fail(
                "Snapshot",
                format!("node {slot} has {metadata} at {index}, but others had {expected}"),
            );
        }
    }

    /// A node installed a snapshot at `index`, when its clock read `local`.
    pub(crate) fn check_snapshot(
        &mut self,
        (now, local): (Time, Nanos),
        (index, slot): (u64, u8),
        replica: &Replica,
    ) {
        let Some(reference) = self.replay(index) else { return };
        let (expected, mut found) = (items(reference.table()), items(replica.table()));
        let mut differences = Vec::new();
        for (item, (since, held_secs)) in expected {
            let Some((found_since, found_secs)) = found.remove(&item) else {
                differences.push(format!("lacks {item}"));
                continue;
            };
            // Time in transit and some downtime are not counted, so an item may be younger, but never older.
            let age = since.map_or(0, |since| now + EPOCH_OFFSET - since);
            let found_age = found_since.map_or(0, |since| local.saturating_sub(since));
            if found_age > age + age / 100 + MILLISECOND {
                differences.push(format!("ages {item} by {} ms", (found_age - age) / MILLISECOND));
            }
            if found_secs.abs_diff(held_secs) > HOLD_TOLERANCE_SECS {
                differences
                    .push(format!("has a hold time of {found_secs} s instead of {held_secs} s for {item}"));
            }
        }
        differences.extend(found.into_keys().map(|item| format!("adds {item}")));
        if reference.progress() != replica.progress() {
            differences.push(format!("has {:?} instead of {:?}", replica.progress(), reference.progress()));
        }
        if !differences.is_empty() && !self.is_closed {
            self.fail(
                "Snapshot",
                format!("the snapshot of {index} on node {slot} {}", differences.join(", ")),
            );
        }
    }

    /// On one clock, a snapshot also preserves every time exactly.
    pub(crate) fn check_round_trip(&mut self, local: Nanos, table: &Table) {
        let (mut bytes, now) = (Vec::new(), local + MINUTE);
        table.write(now, &mut bytes);
        let (expected, found) =
            (Ok(items(table)), Table::read(now, [0; 2], &bytes).map(|table| items(&table)));
        if found != expected {
            self.fail("Snapshot", format!("{expected:?} is restored as {found:?}"));
        }
    }

    /// The replica after the entry at `index`.
    fn replay(&mut self, index: u64) -> Option<Replica> {
        let end = usize::try_from(index).ok()? + 1;
        let Reference { proposals, replicas, .. } = &mut self.reference;
        let earlier = replicas.range(..=end).next_back().map(|(&start, replica)| (start, replica.clone()));
        let (start, mut replica) = earlier.unwrap_or_else(|| (0, Replica::new([0; 2])));
        for (entry, ..) in self.entries.get(start..end)? {
            if let Command::Epoch { epoch, first_token } = entry.command {
                replica.begin(entry.term, epoch, first_token);
            } else if let Command::Batch { epoch, seq, ref record } = entry.command {
                let since = proposals.get(&(epoch, seq)).unwrap_or(&0) + EPOCH_OFFSET;
                replica.apply(since, entry.term, epoch, seq, record).ok()?;
            }
        }
        replicas.insert(end, replica.clone());
        Some(replica)
    }
}
