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

#[test]
fn remaining_waiters_do_not_pin_the_memory_of_those_that_left() {
    const ENTRIES: u64 = 1 << 14;
    let _exclusive = exclusive();
    let keys = (0..256).map(|number| format!("{number:0128}")).collect::<Vec<_>>();
    let orders: [fn(u64) -> u64; 3] = [|n| n, |n| ENTRIES - 1 - n, |n| n * 7919 % ENTRIES];
    for (order, place_of) in orders.into_iter().enumerate() {
        for one_in in [2, 3, 16, 256] {
            let mut table = Table::new([1, 2]);
            keys.iter()
                .zip(1..)
                .for_each(|(key, token)| table.apply(0, grant(key.as_bytes(), token)).unwrap());
            let before = ALLOCATED.current_usage();
            let stays = |place: u64| place.is_multiple_of(one_in);
            for (place, key) in (1..=ENTRIES).zip(keys.iter().cycle()) {
                let key = if stays(place) { &keys[0] } else { key }.as_bytes();
                let wait =
                    Effect::Wait { key, owner: place, place, wait_secs: 200, waited_ms: 0, lease_secs: 10 };
                table.apply(0, wait).unwrap();
            }
            for place in (0..ENTRIES).map(|n| place_of(n) + 1).filter(|&place| !stays(place)) {
                table.apply(0, Effect::Leave { place }).unwrap();
            }
            // The allowance covers what the test harness allocates meanwhile.
            let each = used(before).saturating_sub(16 << 10) / usize::try_from(ENTRIES / one_in).unwrap();
            assert!(
                each <= 3 * MAX_QUEUE_ENTRY_BYTES,
                "order {order}, one in {one_in} stays: {each} bytes each"
            );
        }
    }
}
