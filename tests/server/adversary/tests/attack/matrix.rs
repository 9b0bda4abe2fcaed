//! Every request against every key state, and the semantics of tokens and owner IDs.

use std::thread;

use ticketing_test_support::{MATRIX_ARGS, Raw, Reply, Server, play_matrix, wire};

#[test]
fn full_matrix_of_base_version_1() {
    let server = Server::start(&MATRIX_ARGS);
    play_matrix(server.addr(), false, "base");
}

#[test]
fn full_matrix_with_extension_1() {
    let server = Server::start(&MATRIX_ARGS);
    play_matrix(server.addr(), true, "extended");
}

#[test]
fn a_release_succeeds_once() {
    let server = Server::start(&[]);
    let mut raws = [Raw::open(server.addr()), Raw::open(server.addr())];
    let keys: Vec<String> = (0..400).map(|number| format!("k-{number}")).collect();
    let tokens: Vec<u64> = keys.iter().map(|key| raws[0].take(key, 1, 60)).collect();
    let releases: Vec<Vec<u8>> =
        keys.iter().zip(&tokens).map(|(key, token)| wire::release(key, *token).repeat(3)).collect();
    thread::scope(|scope| {
        for raw in &mut raws {
            let stream = releases.concat();
            scope.spawn(move || raw.send(stream));
        }
    });
    let mut confirmed = vec![0; keys.len()];
    for raw in &mut raws {
        for (number, (key, token)) in keys.iter().zip(&tokens).enumerate() {
            for _ in 0..3 {
                match raw.read() {
                    reply if reply == Reply::released(*token, key) => confirmed[number] += 1,
                    reply => assert_eq!(reply, Reply::not_held(*token, key)),
                }
            }
        }
    }
    assert_eq!(confirmed, vec![1; keys.len()]);
}

#[test]
fn a_stale_release_does_not_affect_the_new_holder() {
    let server = Server::start(&[]);
    let mut old = Raw::open(server.addr());
    let mut new = Raw::open(server.addr());
    let stale = old.take("k", 1, 1);
    new.acquire("k", 2, 10, 60);
    let token = new.expect_granted("k", 2);
    for _ in 0..3 {
        old.release("k", stale);
        old.expect(&Reply::not_held(stale, "k"));
    }
    // A valid token does not release another key.
    old.release("other", token);
    old.expect(&Reply::not_held(token, "other"));
    old.acquire("k", 3, 0, 10);
    old.expect(&Reply::timed_out(3, "k"));
    new.release_held("k", token);
}

#[test]
fn an_owner_id_is_not_a_client_identity() {
    let server = Server::start(&[]);
    let mut first = Raw::open(server.addr());
    let mut second = Raw::open(server.addr());
    let token = first.take("k", 7, 60);
    // Locks are not reentrant, on the same connection or on another.
    for raw in [&mut first, &mut second] {
        raw.acquire("k", 7, 0, 60);
        raw.expect(&Reply::timed_out(7, "k"));
    }
    // An owner ID that is queued three times counts as three waiters, and is independent on other keys.
    first.acquire("k", 7, 60, 60);
    first.acquire("k", 7, 60, 60);
    first.take("elsewhere", 7, 60);
    second.acquire("k", 7, 60, 60);
    second.take("elsewhere-too", 7, 60);
    let mut last = token;
    first.release_held("k", token);
    for raw in [0, 0, 1] {
        let raw = if raw == 0 { &mut first } else { &mut second };
        let next = raw.expect_granted("k", 7);
        assert!(next > last);
        last = next;
        raw.release_held("k", next);
    }
    let _ = second.take("k", 7, 60);
}
