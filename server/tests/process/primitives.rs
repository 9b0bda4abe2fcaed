//! Shares, long waits, elections and revocation notices, against real servers.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::{Value, json};
use ticketing_test_support::{Cluster, Raw, Reply, Server, TIMEOUT, wait_until, wire};

fn open(server: &Server) -> Raw {
    Raw::open_with_all_extensions(server.addr())
}

/// The next frame, skipping leader notices.
fn response(raw: &mut Raw) -> Reply {
    std::iter::repeat_with(|| raw.read()).find(|reply| !matches!(reply, Reply::Leader(_))).unwrap()
}

/// Expects a share for this owner, and returns its token, generation and slot.
#[track_caller]
fn expect_share(raw: &mut Raw, expected_owner: u64) -> (u64, u64, u16) {
    let reply = response(raw);
    let Reply::ShareGranted { token, owner, generation, slot, .. } = reply else { panic!("{reply:?}") };
    assert_eq!(owner, expected_owner);
    (token, generation, slot)
}

#[track_caller]
fn take_share(raw: &mut Raw, key: &str, owner: u64, limit: u16) -> (u64, u64, u16) {
    raw.send(wire::acquire_with_limit(key, owner, 0, 250, limit));
    expect_share(raw, owner)
}

/// Acquires a free key, declares the value, and returns the token.
#[track_caller]
fn become_leader(raw: &mut Raw, key: &str, owner: u64, value: &str) -> u64 {
    raw.send(wire::acquire_with_limit(key, owner, 0, 250, 1));
    let (token, _) = raw.expect_granted_until(key, owner);
    raw.send(wire::declare(key, token, value));
    raw.expect(&Reply::Declared { token, key: key.into() });
    token
}

/// The observation of a key without waiters. `leader` is the token and the value.
fn observed(id: u64, key: &str, holders: u32, leader: Option<(u64, &str)>) -> Reply {
    let (token, value) = leader.map_or((0, None), |(token, value)| (token, Some(value.to_owned())));
    Reply::Observed { id, token, holders, waiters: 0, key: key.into(), value }
}

fn details(server: &Server, key: &str) -> Value {
    serde_json::from_str(&server.admin_get(&format!("/locks/{key}")).1).unwrap()
}

/// Returns the HTTP status.
pub(crate) fn force_release(server: &Server, key: &str, token: u64) -> u16 {
    let mut stream = TcpStream::connect(server.admin_addr()).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    let request =
        format!("DELETE /locks/{key}?token={token}&reason=test HTTP/1.0\r\nticketing-operator: 1\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text.split(' ').nth(1).unwrap().parse().unwrap()
}

#[track_caller]
fn wait_for_metric(server: &Server, name: &str, value: f64) {
    wait_until(name, TIMEOUT, || server.metric(name) == Some(value));
}

#[test]
fn a_semaphore_admits_up_to_its_limit_and_the_admin_api_lists_its_holders() {
    let server = Server::builder().admin().start();
    let (mut holder, mut waiter) = (open(&server), open(&server));
    let (first, ..) = take_share(&mut holder, "builds", 1, 2);
    let (second, generation, slot) = take_share(&mut holder, "builds", 2, 3);
    assert_eq!((generation, slot), (first, 1));
    waiter.send(wire::acquire_with_limit("builds", 3, 250, 250, 5));
    wait_for_metric(&server, "ticketing_waiters", 1.0);
    for (name, value) in [("held_locks", 1.0), ("holders", 2.0), ("shares", 2.0)] {
        wait_for_metric(&server, &format!("ticketing_{name}"), value);
    }

    let lock = details(&server, "builds");
    let select =
        |object: &Value, names: &[&str]| names.iter().map(|&name| object[name].clone()).collect::<Value>();
    assert_eq!(
        select(&lock, &["token", "holder_count", "limit", "value"]),
        json!([first.to_string(), 2, 2, null])
    );
    assert_eq!(
        select(&lock["holders"][1], &["token", "owner", "generation", "slot", "limit"]),
        json!([second.to_string(), "2", first.to_string(), 1, 3])
    );
    assert_eq!(lock["queue"][0]["limit"], 5);

    holder.release_held("builds", first);
    let (_, generation, slot) = expect_share(&mut waiter, 3);
    assert_eq!((generation, slot), (first, 0));
    wait_for_metric(&server, "ticketing_grant_duration_seconds_count", 2.0);
    wait_for_metric(&server, "ticketing_queue_duration_seconds_count", 1.0);
}

#[test]
fn an_extended_wait_outlasts_its_first_deadline() {
    let server = Server::start(&[]);
    let mut raw = open(&server);
    raw.acquire("k", 1, 0, 250);
    let (token, _) = raw.expect_granted_until("k", 1);
    let acquire = |owner| wire::acquire_with_limit("k", owner, 1, 60, 1);
    raw.send([acquire(2), acquire(3), wire::extend_wait("k", 2, 255, 0)].concat());
    raw.expect(&Reply::WaitExtended { owner: 2, place: 1, waiters: 2, key: "k".into() });
    // The later acquire has the same first deadline, and was not extended.
    raw.expect(&Reply::timed_out(3, "k"));
    open(&server).release_held("k", token);
    raw.expect_granted_until("k", 2);
}

#[test]
fn an_observer_follows_an_election_and_observers_are_limited() {
    let server = Server::builder().args(["--max-observers", "1"]).admin().start();
    let (mut leader, mut observer) = (open(&server), open(&server));
    observer.send([wire::observe("cron", 1, 255, 0), wire::observe("cron", 2, 255, 0)].concat());
    observer.expect(&Reply::busy(2, "cron"));
    wait_for_metric(&server, "ticketing_observers_rejected_total", 1.0);
    wait_for_metric(&server, "ticketing_observers", 1.0);

    let value = "<b>\"host a\"</b>\u{1b}";
    let token = become_leader(&mut leader, "cron", 1, value);
    observer.expect(&observed(1, "cron", 1, Some((token, value))));
    assert_eq!(details(&server, "cron")["value"], value);
    leader.send(wire::declare("cron", token, "another value"));
    leader.expect(&Reply::Rejected { op: 'D', code: 2, id: token, key: "cron".into() });

    observer.send(wire::observe("cron", 3, 255, token));
    wait_for_metric(&server, "ticketing_observers", 1.0);
    leader.release_held("cron", token);
    observer.expect(&observed(3, "cron", 0, None));

    observer.send(wire::observe("cron", 4, 255, 0));
    wait_for_metric(&server, "ticketing_observers", 1.0);
    drop(observer);
    wait_for_metric(&server, "ticketing_observers", 0.0);
}

#[test]
fn a_forced_release_ends_one_share_and_is_announced_to_every_session_with_the_extension() {
    let server = Server::builder().admin().start();
    let (mut kept, mut revoked, mut older) =
        (open(&server), open(&server), Raw::open_renewing(server.addr()));
    let (first, ..) = take_share(&mut kept, "k", 1, 2);
    let (token, ..) = take_share(&mut revoked, "k", 2, 2);
    assert_eq!(force_release(&server, "k", token + 1), 404);
    assert_eq!(force_release(&server, "k", token), 200);
    for session in [&mut kept, &mut revoked] {
        session.expect(&Reply::Revoked { token });
    }
    let audit: Value = serde_json::from_str(&server.admin_get("/forced-releases").1).unwrap();
    assert_eq!(audit["forced_releases"][0]["client"], revoked.tcp().local_addr().unwrap().to_string());
    // The next frame of this session is its response, not a notice.
    older.release_held("k", first);
}

#[test]
fn invalid_limits_and_values_close_only_their_connection() {
    let server = Server::builder().admin().start();
    let mut leader = open(&server);
    let token = become_leader(&mut leader, "k", 1, "v");
    for (frame, reason) in [
        (wire::acquire_with_limit("k", 2, 0, 60, 0), "bad_limit"),
        (wire::extend_wait("k", 2, 60, 1), "bad_limit"),
        (wire::declare("k", token, ""), "bad_value"),
        (wire::declare("k", token, "v".repeat(160)), "bad_value"),
        (wire::declare("k", token, b"\xff"), "bad_value"),
        (wire::declare("k", token, "v".repeat(1000)), "line_too_long"),
    ] {
        let mut raw = open(&server);
        raw.send(frame);
        raw.expect_error(reason);
    }
    let mut older = Raw::open_renewing(server.addr());
    older.send(wire::acquire_with_limit("k", 2, 0, 60, 2));
    older.expect_error("bad_op");
    wait_for_metric(&server, "ticketing_errors_total{reason=\"bad_limit\"}", 2.0);
    wait_for_metric(&server, "ticketing_errors_total{reason=\"bad_value\"}", 3.0);
    leader.send(wire::observe("k", 2, 0, 0));
    leader.expect(&observed(2, "k", 1, Some((token, "v"))));
}

#[test]
fn settings_remove_only_the_extensions_that_depend_on_them() {
    for (setting, offered) in [
        ("--max-hold", ";ext=1;ext=2;ext=4;ext=6;ext=8;ext=10;ext=11;"),
        ("--place-grace", ";ext=1;ext=3;ext=4;ext=5;ext=6;ext=8;ext=9;ext=10;ext=11;"),
    ] {
        let raw = open(&Server::start(&[setting, "0"]));
        assert!(raw.greeting().contains(offered), "{}", raw.greeting());
    }
}

#[test]
fn a_data_directory_preserves_shares_and_values() {
    let directory = tempfile::tempdir().unwrap();
    let builder = Server::builder().data_dir(directory.path());
    let server = builder.start();
    let mut raw = open(&server);
    let (first, ..) = take_share(&mut raw, "shared", 1, 2);
    let token = become_leader(&mut raw, "cron", 2, "host a");
    server.kill();

    let server = builder.start();
    let mut raw = open(&server);
    let (_, generation, slot) = take_share(&mut raw, "shared", 3, 2);
    assert_eq!((generation, slot), (first, 1));
    raw.send(wire::observe("cron", 4, 0, 0));
    raw.expect(&observed(4, "cron", 1, Some((token, "host a"))));
}

#[test]
fn a_new_cluster_serves_shares_at_once_and_a_failover_preserves_them() {
    let mut cluster = Cluster::steady(3, false);
    let old = cluster.leader();
    let mut raw = open(cluster.node(old));
    let (first, ..) = take_share(&mut raw, "k", 1, 2);
    take_share(&mut raw, "k", 2, 2);
    let token = become_leader(&mut raw, "cron", 3, "host a");
    raw.send(wire::acquire_with_limit("k", 4, 255, 250, 2));
    wait_for_metric(cluster.node(old), "ticketing_places", 1.0);
    // This read commits behind the queue entry.
    raw.send(wire::observe("cron", 5, 0, 0));
    raw.expect(&observed(5, "cron", 1, Some((token, "host a"))));

    let follower = cluster.node((old + 1) % 3);
    wait_until("the follower is ready", TIMEOUT, || follower.admin_get("/readyz").0 == 200);
    let mut raw = open(follower);
    raw.send(wire::observe("cron", 6, 0, 0));
    assert_eq!(response(&mut raw), Reply::Rejected { op: 'O', code: 5, id: 6, key: "cron".into() });
    assert!(matches!(response(&mut raw), Reply::Moved(_)));

    cluster.kill(old);
    let leader = cluster.node(cluster.leader());
    wait_for_metric(leader, "ticketing_leading", 1.0);
    let mut raw = open(leader);
    raw.send([wire::attach("k", 4, 250), wire::observe("cron", 7, 0, 0)].concat());
    assert_eq!(response(&mut raw), observed(7, "cron", 1, Some((token, "host a"))));
    open(leader).release_held("k", first);
    let (_, generation, slot) = expect_share(&mut raw, 4);
    assert_eq!((generation, slot), (first, 0));
}
