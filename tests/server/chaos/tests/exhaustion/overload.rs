//! Clients that take as much of a server as it allows. `None` means that the server stopped serving them:
//! it has crashed or lost its leadership.

use std::io::Write as _;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use ticketing_test_support::{Raw, Reply, wire};

use crate::TIMEOUT;

/// Requests that are sent before their responses are read.
const BATCH: u64 = 400;

/// An upper bound on the locks, waiters or tombstones that fit in the memory of these tests.
const TOO_MANY: u64 = 1_000_000;

/// The test ends only after these leases have expired.
const LEASE_SECS: u8 = 15;

/// A key of the maximum length, padded with a character that takes six bytes in JSON.
fn key(kind: char, number: u64) -> String {
    format!("{kind}{number:\u{1}>127}")
}

/// The first number of each batch.
fn batch_starts() -> impl Iterator<Item = u64> {
    (0..TOO_MANY / BATCH).map(|batch| batch * BATCH)
}

/// Sends the requests, and returns the responses that do not have to wait for a lock.
fn exchange(session: &mut Raw, requests: impl Iterator<Item = Vec<u8>>) -> Option<Vec<Reply>> {
    session.try_send(requests.chain([wire::release("end", 0)]).collect::<Vec<_>>().concat()).ok()?;
    let mut replies = Vec::new();
    loop {
        match session.read_within(TIMEOUT)? {
            Reply::Moved(_) | Reply::Leader(_) | Reply::Error(_) => return None,
            reply if reply == Reply::not_held(0, "end") => return Some(replies),
            reply => replies.push(reply),
        }
    }
}

fn is_busy(replies: &[Reply]) -> bool {
    replies.iter().any(|reply| matches!(reply, Reply::Busy { .. }))
}

fn acquire(session: &mut Raw, kind: char, first: u64) -> Option<Vec<Reply>> {
    exchange(session, (first..first + BATCH).map(|number| wire::acquire(key(kind, number), 1, 0, LEASE_SECS)))
}

fn release(session: &mut Raw, replies: &[Reply]) -> Option<()> {
    let releases = replies.iter().filter_map(|reply| {
        if let Reply::Granted { token, key, .. } = reply { Some(wire::release(key, *token)) } else { None }
    });
    exchange(session, releases).map(drop)
}

/// Appends about `bytes` to the log, and holds no lock afterwards.
pub(super) fn churn(session: &mut Raw, bytes: u64) -> Option<()> {
    (0..bytes / (2 * 128 * BATCH)).try_for_each(|_| {
        let granted = acquire(session, 'c', 0)?;
        release(session, &granted)
    })
}

/// Fills the server with tombstones, waiters and locks until it rejects each, then appends `log_bytes` to
/// its log. Returns the connections of the waiters.
pub(super) fn fill(server: SocketAddr, log_bytes: u64) -> Option<Vec<Raw>> {
    let mut batches = batch_starts();
    // Each connection is closed when it has used a quarter of the remaining tombstones.
    for _ in 0..12 {
        let mut session = Raw::try_connect(server).ok()?;
        session.greet(b"", true).ok()?;
        let verify = |first| (first..first + BATCH).map(|owner| wire::verify(key('t', owner), owner));
        batches.find(|&first| exchange(&mut session, verify(first)).is_none()).expect("a tombstone limit");
    }

    let mut session = Raw::try_open(server)?;
    exchange(&mut session, (0..20).map(|number| wire::acquire(key('w', number), 0, 0, 250)))?;
    let (mut waiters, mut batches) = (Vec::new(), batch_starts());
    loop {
        // Busy on a new connection cannot be its limit of requests in flight.
        let mut waiter = Raw::try_open(server)?;
        let mut wait = || {
            let first = batches.next().expect("a waiter limit");
            let requests = (first..first + BATCH).map(|it| wire::acquire(key('w', it % 20), it + 1, 250, 1));
            exchange(&mut waiter, requests).map(|replies| is_busy(&replies))
        };
        if wait()? {
            break;
        }
        while !wait()? {}
        waiters.push(waiter);
    }

    let spare = acquire(&mut session, 'c', 0)?;
    let mut batches = batch_starts();
    while !is_busy(&acquire(&mut session, 'h', batches.next().expect("a limit of held locks"))?) {}
    release(&mut session, &spare)?;
    churn(&mut session, log_bytes)?;
    Some(waiters)
}

/// Opens sessions until the server rejects one.
pub(super) fn connect_all(server: SocketAddr) -> Vec<Raw> {
    std::iter::from_fn(|| Raw::try_open(server)).take(300).collect()
}

/// Takes every connection of the servers, and sends requests on all of them without reading a response.
pub(super) fn pipeline_without_reading(servers: &[SocketAddr]) -> Vec<Raw> {
    // Short requests cost the most for each byte read, and long ones have the largest responses.
    let requests =
        [wire::release("k", 0), wire::release(key('r', 0), 0), wire::acquire(key('w', 0), 1, 0, 1)];
    let requests = requests.concat().repeat(200);
    let sessions: Vec<Raw> = servers.iter().flat_map(|&server| connect_all(server)).collect();
    sessions.iter().for_each(|session| session.tcp().set_nonblocking(true).unwrap());
    let (mut sent, start) = (vec![0; sessions.len()], Instant::now());
    while start.elapsed() < Duration::from_secs(5) {
        for (session, sent) in sessions.iter().zip(&mut sent) {
            // A server may stop reading or close the connection.
            *sent += session.tcp().write(&requests[*sent % requests.len()..]).unwrap_or(0);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    sessions
}

/// Takes every admin connection twice: with requests that never end, then with large responses that are
/// never read.
pub(super) fn stall_admin(admin: SocketAddr) -> Vec<TcpStream> {
    let endless = format!("GET /healthz HTTP/1.1\r\nhost: {}", "x".repeat(400_000));
    let lists = "GET /locks?limit=1000 HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n".repeat(20);
    let send = |request: &str| {
        let mut tcp = TcpStream::connect(admin).ok()?;
        tcp.set_write_timeout(Some(TIMEOUT)).unwrap();
        tcp.set_read_timeout(Some(TIMEOUT)).unwrap();
        // The server may close the connection.
        let _ = tcp.write_all(request.as_bytes());
        Some(tcp)
    };
    let endless: Vec<_> = (0..64).filter_map(|_| send(&endless)).collect();
    drop(endless);
    let unread: Vec<_> = (0..64).filter_map(|_| send(&lists)).collect();
    // Waits until each has a response, or is closed.
    unread.iter().for_each(|tcp| drop(tcp.peek(&mut [0])));
    unread
}
