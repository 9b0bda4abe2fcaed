//! Tests of a real server process over raw sockets, without the product's client.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::wildcard_enum_match_arm)]
#![allow(clippy::cast_possible_truncation)] // The tests use only small numbers.

mod authentication;
mod bounds;
mod bulk;
mod closing;
mod exhaustion;
mod expiry;
mod extension;
mod fairness;
mod flood;
mod framing;
mod histories;
mod keys;
mod matrix;
mod races;
mod reattach;
mod renewals;
mod restart;
mod stalls;
mod tls;

use std::thread;
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use ticketing_test_support::{Raw, Reply, Server, TIMEOUT};

/// Runs `attack` and returns its result and duration.
fn timed<T>(attack: impl FnOnce() -> T) -> (T, Duration) {
    let start = Instant::now();
    (attack(), start.elapsed())
}

/// Runs `attack` concurrently against an in-memory server and a durable one, whose responses wait for the
/// WAL.
fn in_every_mode(attack: impl Fn(&Server) + Sync) {
    in_every_mode_with(&[], attack);
}

/// Like [`in_every_mode`], with additional server arguments.
fn in_every_mode_with(args: &[&str], attack: impl Fn(&Server) + Sync) {
    let dir = tempfile::tempdir().unwrap();
    concurrently([
        Box::new(|| attack(&Server::start(args))),
        Box::new(|| attack(&Server::builder().args(args).data_dir(dir.path()).start())),
    ]);
}

/// Sends one byte every 300 ms, first from `prefix` and then `x`, until the server sends a frame. A timeout
/// that restarted with every byte would never fire.
#[track_caller]
fn trickle(raw: &mut Raw, prefix: &[u8]) -> Reply {
    let start = Instant::now();
    let mut bytes = prefix.iter().copied();
    loop {
        raw.send([bytes.next().unwrap_or(b'x')]);
        if let Some(reply) = raw.read_within(Duration::from_millis(300)) {
            return reply;
        }
        assert!(start.elapsed() < TIMEOUT, "the server did not time out");
    }
}

/// Raises the soft limit of open files, which is often 1,024, for tests with thousands of connections.
fn raise_descriptor_limit() {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
}

/// Runs scenarios concurrently, because they spend most of their time waiting.
fn concurrently<const N: usize>(attacks: [Box<dyn FnOnce() + Send + '_>; N]) {
    thread::scope(|scope| {
        for attack in attacks {
            scope.spawn(attack);
        }
    });
}
