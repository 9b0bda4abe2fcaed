//! Decisions accumulate while nothing commits. However large the backlog, each log entry must stay
//! small enough to replicate, and every client must get exactly one correct response.

use ticketing_engine::{
    Answer, Batch, Config, ConnId, Engine, EngineLimits, Input, Request, SECOND, Table, record,
};

/// A peer message is limited to 16 MiB.
const MAX_ENTRY_BYTES: usize = 2 << 20;

const CLIENT: ConnId = ConnId(1);
const LOCKS: u64 = 40_000;
const LEASE_SECS: u8 = 10;

/// Returns a key of the maximum length.
fn key(number: u64) -> Vec<u8> {
    format!("{number:0128}").into_bytes()
}

/// Returns an engine with many grants, none of which is in the log yet.
fn with_backlog() -> Engine {
    let limits = EngineLimits {
        in_flight_per_connection: u32::MAX,
        timers_per_tick: u32::MAX,
        ..EngineLimits::default()
    };
    let mut engine = Engine::new(Config { limits, ..Config::default() });
    for owner in 0..LOCKS {
        let key = key(owner);
        let acquire = Request::Acquire {
            wait_secs: 0,
            lease_secs: LEASE_SECS,
            owner,
            key: &key,
            received: SECOND,
            keeps_place: false,
        };
        engine.handle(SECOND, Input::Request(CLIENT, acquire));
    }
    engine
}

/// Seals all batches, checks their encoded size, and applies them.
fn replicate(engine: &mut Engine, table: &mut Table) -> Vec<Batch> {
    let batches = std::iter::from_fn(|| engine.seal()).collect::<Vec<_>>();
    for batch in &batches {
        let mut bytes = Vec::new();
        record::encode(batch.effects(), &mut bytes);
        assert!(bytes.len() <= MAX_ENTRY_BYTES, "an entry of {} bytes", bytes.len());
        table.apply_batch(SECOND, batch.effects()).unwrap();
    }
    assert!(batches.len() > 2, "only {} batches", batches.len());
    engine.check().unwrap();
    batches
}

fn commit(engine: &mut Engine, batches: Vec<Batch>) {
    for batch in batches {
        engine.handle(SECOND, Input::Committed(batch.seq()));
        engine.recycle(batch);
    }
    engine.check().unwrap();
}

/// Drains the responses and returns their owners in order.
fn drain_owners(engine: &mut Engine, wanted: impl Fn(&Answer<'_>) -> Option<u64>) -> Vec<u64> {
    let mut owners = Vec::new();
    engine.drain(|_, answer| owners.push(wanted(&answer).unwrap_or_else(|| panic!("{answer:?}"))));
    owners
}

fn granted(answer: &Answer<'_>) -> Option<u64> {
    match answer {
        Answer::Granted { owner, .. } => Some(*owner),
        _ => None,
    }
}

#[test]
fn grant_backlog_is_split_into_bounded_entries() {
    let (mut engine, mut table) = (with_backlog(), Table::new([0; 2]));
    let batches = replicate(&mut engine, &mut table);
    assert_eq!(table.held() as u64, LOCKS);
    assert!(drain_owners(&mut engine, granted).is_empty(), "nothing has committed");
    commit(&mut engine, batches);
    assert!(drain_owners(&mut engine, granted).into_iter().eq(0..LOCKS));
}

#[test]
fn mass_expiry_is_split_into_bounded_entries() {
    let (mut engine, mut table) = (with_backlog(), Table::new([0; 2]));
    let batches = replicate(&mut engine, &mut table);
    commit(&mut engine, batches);
    drain_owners(&mut engine, granted);
    engine.handle(SECOND * (2 + u64::from(LEASE_SECS)), Input::Tick);
    replicate(&mut engine, &mut table);
    assert_eq!(table.held(), 0);
}

#[test]
fn mass_revocation_is_split_into_bounded_entries() {
    let (mut engine, mut table) = (with_backlog(), Table::new([0; 2]));
    engine.handle(SECOND, Input::Closed(CLIENT));
    let batches = replicate(&mut engine, &mut table);
    assert_eq!(table.held() as u64, LOCKS);
    commit(&mut engine, batches);
    replicate(&mut engine, &mut table);
    assert_eq!(table.held(), 0);
}

/// The epoch ends before these batches are proposed, so they were never in the log.
#[test]
fn unproposed_grants_are_rejected_once() {
    let mut engine = with_backlog();
    let first = engine.seal().unwrap();
    let proposed = first.effects().count() as u64;
    engine.handle(SECOND, Input::Retire);
    assert!(engine.seal().is_none());
    let busy = |answer: &Answer<'_>| match answer {
        Answer::Busy { owner, .. } => Some(*owner),
        _ => None,
    };
    assert!(drain_owners(&mut engine, busy).into_iter().eq(proposed..LOCKS));
    assert!(!engine.is_idle(), "the first batch has no outcome yet");
    commit(&mut engine, vec![first]);
    assert!(drain_owners(&mut engine, granted).into_iter().eq(0..proposed));
    assert!(engine.is_idle());
}
