//! Heap usage of the replicated lock table.

use ticketing_engine::{Effect, Table};

use crate::{ALLOCATED, exclusive};

const COUNT: u64 = 1_000_000;
/// The byte budget for one held lock with an 8-byte key.
const MAX_LOCK_BYTES: usize = 200;
/// The byte budget for one replicated queue entry.
const MAX_QUEUE_ENTRY_BYTES: usize = 32;
/// The memory that an empty table may retain for reuse.
const MAX_RETAINED: usize = 1 << 18;

fn used(before: usize) -> usize {
    ALLOCATED.current_usage().saturating_sub(before)
}

fn grant(key: &[u8], token: u64) -> Effect<'_> {
    Effect::Grant { key, owner: token, token, lease_secs: 10 }
}

#[test]
fn entries_are_compact_clones_are_shared_and_memory_is_freed() {
    let _exclusive = exclusive();
    let before = ALLOCATED.current_usage();
    let mut table = Table::new([1, 2]);
    assert!(used(before) < MAX_RETAINED, "an empty table uses {} bytes", used(before));
    ALLOCATED.reset_peak_usage();

    for token in 1..=COUNT {
        table.apply(0, grant(&token.to_be_bytes(), token)).unwrap();
        if token % 50_000 == 0 {
            let each = used(before) / usize::try_from(token).unwrap();
            assert!(each <= MAX_LOCK_BYTES, "{each} bytes for each of {token} locks");
            assert!(each >= 60, "{each} bytes for each of {token} locks: the measurement is broken");
        }
    }

    let full = used(before);
    let copy = table.clone();
    assert!(used(before) - full < MAX_RETAINED, "a copy uses {} bytes", used(before) - full);
    table.apply(0, Effect::Release { key: &1u64.to_be_bytes(), token: 1 }).unwrap();
    let one_write = used(before) - full;
    assert!(one_write < full / 100, "a copy and one write use {one_write} bytes, the table {full}");
    drop(copy);

    for token in 2..=COUNT {
        table.apply(0, Effect::AddTombstone { key: &token.to_be_bytes(), owner: 0 }).unwrap();
        table.apply(0, Effect::Release { key: &token.to_be_bytes(), token }).unwrap();
        table.apply(0, Effect::RemoveTombstone { key: &token.to_be_bytes(), owner: 0 }).unwrap();
    }
    let token = COUNT + 1;
    table.apply(0, grant(b"payroll", token)).unwrap();
    for place in 1..=COUNT {
        let owner = place;
        let wait =
            Effect::Wait { key: b"payroll", owner, place, wait_secs: 200, waited_ms: 0, lease_secs: 10 };
        table.apply(0, wait).unwrap();
        if place % 50_000 == 0 {
            let each = used(before) / usize::try_from(place).unwrap();
            assert!(
                (20..=MAX_QUEUE_ENTRY_BYTES).contains(&each),
                "{each} bytes for each of {place} queue entries"
            );
        }
    }
    (1..=COUNT).for_each(|place| table.apply(0, Effect::Leave { place }).unwrap());
    table.apply(0, Effect::Release { key: b"payroll", token }).unwrap();
    assert_eq!((table.held(), table.tombstone_count(), table.queued()), (0, 0, 0));
    assert!(used(before) < MAX_RETAINED, "{} bytes remain of {full}", used(before));
}
