//! Tests every request in every key state against the table in `matrix.txt`.

use ticketing_engine::{Engine, Input, Request, SECOND};

use crate::fixture::{Fixture, K, LEASE_SECS, NOTHING, high_limits};
use crate::model::{Key, Model};
use crate::state_machine::StateMachine;

const OTHER_KEY: Key = b"z";
const LONG_WAIT_SECS: u8 = 30;

#[test]
fn engine_matches_the_table() {
    check::<Engine>();
}

#[test]
fn model_matches_the_table() {
    check::<Model>();
}

fn check<M: StateMachine>() {
    let mut request = "";
    let mut cells = 0;
    let mut wrong = String::new();
    for line in include_str!("matrix.txt").lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        if !line.starts_with(' ') {
            request = line;
            continue;
        }
        let columns = line.split('|').map(str::trim).collect::<Vec<_>>();
        let (state, expected) = (columns[0], &columns[1..]);
        let actual = cell::<M>(state, request);
        cells += 1;
        if actual != expected {
            wrong += &format!("{request}: {state}\n  expected {expected:?}\n  actual {actual:?}\n");
        }
    }
    assert_eq!(cells, 11 * 8, "11 requests in 8 states");
    assert!(wrong.is_empty(), "\n{wrong}");
}

/// Runs one case and returns its columns.
fn cell<M: StateMachine>(state: &str, request: &str) -> [String; 4] {
    let mut fixture = in_state::<M>(state);
    make(&mut fixture, request);
    let replicated = fixture.seal();
    let at_once = fixture.responses();
    fixture.commit();
    let committed = fixture.responses();
    fixture.send(8, Request::Place { owner: 1, key: K });
    let place = fixture.responses().replace("c8: place ", "").replace(" in k for 1", "");
    assert_eq!(fixture.seal(), NOTHING, "one batch is enough");
    [replicated, at_once, committed, place]
}

fn in_state<M: StateMachine>(state: &str) -> Fixture<M> {
    let mut config = high_limits();
    if state == "queue full" {
        config.limits.waiters_per_key = 2;
    }
    let mut fixture = Fixture::<M>::new(&config);

    let stale_of = if state == "free" { OTHER_KEY } else { K };
    fixture.acquire(3, stale_of, 3, 0);
    fixture.settle();
    fixture.release(3, stale_of, 1);
    fixture.settle();

    let (holder, queue): (Option<u64>, &[u64]) = match state {
        "free" => (None, &[]),
        "held by me" | "just expired" | "just released" => (Some(1), &[]),
        "held by other" => (Some(2), &[]),
        "held by me, queue" => (Some(1), &[2, 3]),
        "held, I am in queue" => (Some(2), &[3, 1]),
        "queue full" => (Some(2), &[3, 4]),
        _ => panic!("no such state: {state}"),
    };
    for &id in holder.iter().chain(queue) {
        fixture.acquire(id, K, id, LONG_WAIT_SECS);
    }
    fixture.settle();
    match state {
        "just expired" => {
            fixture.advance(u64::from(LEASE_SECS) * SECOND);
            fixture.tick();
            assert_eq!(fixture.seal(), "expire k 2");
        }
        "just released" => {
            fixture.release(1, K, 2);
            assert_eq!(fixture.seal(), "release k 2");
        }
        _ => fixture.advance(SECOND),
    }
    fixture
}

fn make<M: StateMachine>(fixture: &mut Fixture<M>, request: &str) {
    match request {
        "acquire, wait 0" => fixture.acquire(1, K, 1, 0),
        "acquire, wait 5" => fixture.acquire(1, K, 1, 5),
        "release, right token" => fixture.release(1, K, 2),
        "release, wrong token" => fixture.release(1, K, 99),
        "release, stale token" => fixture.release(1, K, 1),
        "the lease ends" => {
            fixture.advance(u64::from(LEASE_SECS - 1) * SECOND);
            fixture.tick();
        }
        "cancel" => fixture.send(1, Request::Cancel { owner: 1, key: K }),
        "connection gone" => fixture.close(1),
        "the grant was not delivered" => fixture.handle(Input::Undelivered { token: 2, key: K }),
        "place" => fixture.send(1, Request::Place { owner: 1, key: K }),
        "verify" => fixture.verify(9, K, 1),
        _ => panic!("no such request: {request}"),
    }
}
