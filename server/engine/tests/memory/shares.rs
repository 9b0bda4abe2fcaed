//! Heap usage of keys with few shares, such as one read lock per row.

use ticketing_engine::{Config, Effect, Engine, Table};

use crate::{ALLOCATED, exclusive};

const SHARES: u16 = 7_000;

/// The server derives its default `--max-held` from 512 bytes per grant for the engine. With a log it allows
/// 2 KiB, for the engine and up to three copies of the table.
const MAX_BYTES: usize = 512;

#[test]
fn a_share_fits_the_memory_budget_of_a_grant() {
    let _exclusive = exclusive();
    for per_key in [1, 2, 10, 100] {
        let before = ALLOCATED.current_usage();
        let mut table = Table::new([1, 2]);
        for number in 0..SHARES {
            let (token, slot) = (u64::from(number) + 1, number % per_key);
            let (generation, mut key) = (token - u64::from(slot), [b'k'; 128]);
            key[..8].copy_from_slice(&generation.to_be_bytes());
            let share = Effect::Share {
                key: &key,
                owner: token,
                token,
                lease_secs: 10,
                generation,
                slot,
                limit: 100,
            };
            table.apply(0, share).unwrap();
        }
        let with_table = ALLOCATED.current_usage();
        let _engine = Engine::restore(0, Config::default(), &table);
        let each =
            [with_table - before, ALLOCATED.current_usage() - with_table].map(|it| it / usize::from(SHARES));
        assert!(
            each.iter().all(|it| (50..=MAX_BYTES).contains(it)),
            "{per_key} per key: {each:?} bytes each"
        );
    }
}
