//! Holder reports (extension 11), and closed connections in the admin API.

use std::time::Duration;

use serde_json::Value;
use ticketing_test_support::{Raw, Reply, Server, TIMEOUT, wait_until, wire};

const CLOSED: u8 = 1;
const FINISHED: u8 = 2;

/// Opens a session of the client with this owner prefix and name.
fn open(server: &Server, prefix: u32, name: &str) -> Raw {
    let fields = format!(";ext=1;ext=4;ext=8;ext=11;own={prefix:08x};name={name}");
    Raw::try_open_with(server.addr(), b"", &fields).unwrap()
}

/// Expects a report for this owner, and returns its holders, waiters, state and name.
#[track_caller]
fn expect_report(raw: &mut Raw, expected_owner: u64) -> (u32, u32, u8, String) {
    let reply = raw.read();
    let Reply::Holder { owner, holders, waiters, state, name, .. } = reply else { panic!("{reply:?}") };
    assert_eq!(owner, expected_owner);
    (holders, waiters, state, name)
}

#[track_caller]
fn skip(raw: &mut Raw, key: &str) -> (u32, u32, u8, String) {
    raw.acquire(key, 9, 0, 60);
    let report = expect_report(raw, 9);
    raw.expect(&Reply::timed_out(9, key));
    report
}

/// Whether the admin API reports the holder of `key` as closed.
fn is_closed(server: &Server, key: &str) -> bool {
    let lock: Value = serde_json::from_str(&server.admin_get(&format!("/locks/{key}")).1).unwrap();
    let is_closed = lock["connection_closed_seconds"].is_u64();
    assert_eq!(lock["holders"][0]["connection_closed_seconds"].is_u64(), is_closed, "{lock}");
    is_closed
}

#[test]
fn a_holder_is_reported_as_closed_until_it_reconnects_unless_it_has_finished() {
    let server = Server::builder().admin().start();
    let (mut holder, mut other) = (open(&server, 1, "payroll"), open(&server, 2, "other"));
    holder.acquire("running", 2, 0, 250);
    holder.expect_granted_until("running", 2);
    holder.take_and_defer("finished", Duration::from_mins(5));
    assert_eq!(skip(&mut other, "running"), (1, 0, 0, "payroll".into()));
    assert!(!is_closed(&server, "running"));

    drop(holder);
    wait_until("the holder is closed", TIMEOUT, || skip(&mut other, "running").2 == CLOSED);
    assert_eq!(skip(&mut other, "finished"), (1, 0, FINISHED, "payroll".into()));
    assert_eq!(["running", "finished"].map(|key| is_closed(&server, key)), [true, false]);

    let _reconnected = open(&server, 1, "payroll");
    assert_eq!(skip(&mut other, "running"), (1, 0, 0, "payroll".into()));
    assert!(!is_closed(&server, "running"));
}

#[test]
fn each_timeout_and_withdrawal_gets_the_report_on_its_own_key() {
    let server = Server::start(&[]);
    let mut holders = [(1, "first"), (2, "second")].map(|(prefix, name)| open(&server, prefix, name));
    for (holder, owner) in holders.iter_mut().zip(1..) {
        holder.send(wire::acquire_with_limit("shared", owner, 0, 250, 2));
        assert!(matches!(holder.read(), Reply::ShareGranted { .. }));
    }
    holders[1].acquire("k", 3, 0, 250);
    holders[1].expect_granted_until("k", 3);

    let mut waiter = open(&server, 3, "waiter");
    waiter.send([wire::acquire("shared", 4, 250, 60), wire::acquire("shared", 5, 1, 60)].concat());
    assert_eq!(expect_report(&mut waiter, 5), (2, 1, 0, "first".into()));
    waiter.expect(&Reply::timed_out(5, "shared"));
    waiter.send(
        [wire::cancel("shared", 4), wire::acquire("k", 6, 0, 60), wire::acquire("k", 7, 0, 60)].concat(),
    );
    assert_eq!(expect_report(&mut waiter, 4), (2, 0, 0, "first".into()));
    waiter.expect(&Reply::busy(4, "shared"));
    for owner in [6, 7] {
        assert_eq!(expect_report(&mut waiter, owner), (1, 0, 0, "second".into()));
        waiter.expect(&Reply::timed_out(owner, "k"));
    }

    let mut without_extension = Raw::open_with_all_extensions(server.addr());
    without_extension.acquire("k", 8, 0, 60);
    without_extension.expect(&Reply::timed_out(8, "k"));
}
