//! Graceful shutdown.

use std::net::TcpListener;
use std::process::{Command, Stdio};

use rustix::process::{Pid, kill_process};
use ticketing_test_support::{PEER_SECRET, Raw, Reply, Server, Signal, TIMEOUT, binary, wait_until, wire};

#[test]
fn idle_server_stops_on_sigterm_and_sigint() {
    for signal in [Signal::TERM, Signal::INT] {
        let mut server = Server::start(&[]);
        server.signal(signal);
        assert!(server.wait_exit().success(), "{}", server.log());
        server.wait_log("stopped");
    }
}

#[test]
fn draining_server_rejects_acquires_and_serves_releases() {
    let mut server = Server::builder().admin().start();
    let [mut holder, mut waiter, mut idle] = [(); 3].map(|()| Raw::open(server.addr()));
    let [token, other] = ["k", "other"].map(|key| holder.take(key, 1, 60));
    waiter.acquire("k", 2, 60, 10);
    waiter.acquire("k", 3, 60, 10);
    wait_until("two waiters", TIMEOUT, || server.metric("ticketing_waiters") == Some(2.0));
    server.signal(Signal::TERM);
    let mut rejected = [waiter.read(), waiter.read()];
    rejected.sort();
    assert_eq!(rejected, [Reply::busy(2, "k"), Reply::busy(3, "k")]);
    for key in ["free", "k"] {
        holder.acquire(key, 4, 60, 10);
        holder.expect(&Reply::busy(4, key));
    }
    assert_eq!(server.admin_get("/readyz").0, 503);
    assert_eq!(server.admin_get("/healthz").0, 200);
    Raw::connect(server.addr()).expect_error("shutting_down");
    holder.release("other", other + 1);
    holder.expect(&Reply::not_held(other + 1, "other"));
    holder.release_held("k", token);
    holder.release_held("other", other);
    for raw in [&mut holder, &mut waiter, &mut idle] {
        raw.expect_error("shutting_down");
    }
    drop((holder, waiter, idle));
    assert!(server.wait_exit().success(), "{}", server.log());
}

#[test]
fn durable_server_rejects_only_the_clients_that_cannot_reattach() {
    let directory = tempfile::tempdir().unwrap();
    let builder = Server::builder().admin().data_dir(directory.path()).args(["--place-grace", "30"]);
    let mut server = builder.start();
    let (mut plain, mut client) = (Raw::open(server.addr()), Raw::open_keeping_places(server.addr()));
    let token = plain.take("k", 1, 250);
    plain.acquire("k", 2, 60, 10);
    client.acquire("k", 3, 60, 10);
    wait_until("two waiters", TIMEOUT, || server.metric("ticketing_waiters") == Some(2.0));
    server.signal(Signal::TERM);
    plain.expect(&Reply::busy(2, "k"));
    plain.acquire("free", 4, 60, 10);
    client.acquire("free", 5, 60, 10);
    client.acquire("k", 6, 60, 10);
    plain.expect(&Reply::busy(4, "free"));
    client.expect_granted_until("free", 5);
    assert_eq!(client.read_to_end(), [Reply::Leader(String::new()), Reply::error("shutting_down")]);
    assert_eq!(plain.read_to_end(), [Reply::error("shutting_down")]);
    drop((plain, client));
    assert!(server.wait_exit().success(), "{}", server.log());

    let server = builder.start();
    let mut client = Raw::open_keeping_places(server.addr());
    client.send([wire::attach("k", 3, 10), wire::attach("k", 6, 10), wire::place("k", 6)].concat());
    client.expect(&Reply::place(6, 2, 2, "k"));
    Raw::open(server.addr()).release_held("k", token);
    client.expect_granted_until("k", 3);
}

#[test]
fn shutdown_does_not_wait_for_a_long_lease() {
    let mut server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    holder.take("k", 1, 250);
    server.signal(Signal::TERM);
    holder.expect_error("shutting_down");
    // This client neither reads further nor closes.
    assert!(server.wait_exit().success());
    assert!(!server.log().contains("drain skipped"), "{}", server.log());
}

#[test]
fn second_signal_skips_the_drain() {
    let mut server = Server::start(&[]);
    let mut holder = Raw::open(server.addr());
    holder.take("k", 1, 250);
    // Distinct signals do not coalesce, and both are pending when the process resumes.
    for signal in [Signal::STOP, Signal::TERM, Signal::INT, Signal::CONT] {
        server.signal(signal);
    }
    holder.expect_error("shutting_down");
    drop(holder);
    assert!(server.wait_exit().success());
    server.wait_log("drain skipped");
}

#[test]
#[ignore = "requires root and Linux"]
fn a_signal_stops_a_command_that_is_pid_1() {
    let commands = ["init --cluster", "status --admin", "transfer --admin", "replace b --admin"];
    for (command, signal) in commands.into_iter().flat_map(|it| [(it, Signal::TERM), (it, Signal::INT)]) {
        // These never respond, so the command keeps waiting.
        let listeners = [(); 6].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [a, b, c, d, e, f] = listeners.each_ref().map(|it| it.local_addr().unwrap());
        let is_init = command.starts_with("init");
        let target = if is_init { format!("a={a}@{b},b={c}@{d},c={e}@{f}") } else { a.to_string() };
        let mut unshare = Command::new("unshare");
        unshare.args(["--pid", "--kill-child"]).arg(binary("ticketing-server", "ticketing-server"));
        unshare.args(command.split(' ')).arg(target).env("TICKETING_PEER_SECRET", PEER_SECRET);
        let container = unshare.stderr(Stdio::piped()).spawn().unwrap();

        let mut connection = None;
        listeners.iter().for_each(|it| it.set_nonblocking(true).unwrap());
        wait_until("a connection", TIMEOUT, || {
            connection = listeners.iter().find_map(|it| it.accept().ok());
            connection.is_some()
        });
        let child = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", container.id())).unwrap();
        kill_process(Pid::from_raw(child.trim().parse().unwrap()).unwrap(), signal).unwrap();

        let output = container.wait_with_output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(text.contains("interrupted by a signal"), "{command}, {signal:?}: {text}");
        assert_eq!(output.status.code(), Some(1));
    }
}
