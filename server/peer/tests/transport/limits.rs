//! Resource limits and timeouts hold regardless of the remote side's behaviour.

use std::time::Duration;

use ticketing_peer::{CallError, Limits};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep, timeout};

use crate::logs::Logs;
use crate::node::*;
use crate::wire::{Wire, frame};

#[tokio::test]
async fn calls_in_flight_are_limited() {
    let node = Node::start(config()).await;
    let peer = node.peer(limited(Limits { calls: 3, ..test_limits() }));
    let mut calls = (0..3).map(|_| peer.call(HOLD, "", soon())).collect::<Vec<_>>();
    assert_eq!(echo(&peer, "one more").await, Err(CallError::Overloaded));
    until("the calls to arrive", || node.state.held() == 3).await;
    node.state.held.lock().unwrap().remove(0).send("done");
    assert_eq!(calls.remove(0).await.unwrap(), "done");
    assert_eq!(echo(&peer, "now").await.unwrap(), "now");
    assert_eq!(node.state.calls(), 4);
}

#[tokio::test]
async fn bytes_in_flight_are_limited() {
    let node = Node::start(config()).await;
    let peer = node.peer(limited(Limits { max_body: 1000, call_bytes: 2000, ..test_limits() }));
    let [first, _second] = [0, 1].map(|_| peer.call(HOLD, vec![0; 1000], soon()));
    assert_eq!(peer.call(HOLD, "x", soon()).await, Err(CallError::Overloaded));
    until("the calls to arrive", || node.state.held() == 2).await;
    node.state.held.lock().unwrap().remove(0).send("");
    first.await.unwrap();
    assert!(peer.call(ECHO, vec![0; 1000], soon()).await.is_ok());
}

/// At the limit the listener stops reading, and after the stall timeout it closes the connection.
#[tokio::test]
async fn the_listener_limits_pending_calls_per_connection() {
    let logs = Logs::collect();
    let stall_timeout = Duration::from_secs(2);
    let node = Node::start(limited(Limits { calls: 3, stall_timeout, ..test_limits() })).await;
    let mut wire = Wire::admitted(node.at, SECRET, ONE, TWO).await;
    let calls = (0..10).flat_map(|id| frame(HOLD, id, b"")).collect::<Vec<_>>();
    wire.send(&calls, usize::MAX).await;
    until("three calls to arrive", || node.state.held() == 3).await;
    node.state.held.lock().unwrap().remove(0).send("first");
    assert_eq!(wire.frame().await, (0, 0, "first".into()));
    until("a fourth call to arrive", || node.state.calls() == 4).await;
    assert!(wire.rest().await.is_empty());
    assert_eq!(node.state.calls(), 4);
    until("the connection to close", || node.state.open() == 0).await;
    let lines = logs.with("closed an inbound peer connection");
    assert!(lines.len() == 1 && lines[0].contains("stalled for 2s"), "{lines:?}");
}

/// A dialler requests 64 MiB of responses and reads none of them.
#[tokio::test]
async fn the_listener_stops_reading_from_a_dialler_that_does_not_read() {
    let stall_timeout = Duration::from_millis(500);
    let node = Node::start(limited(Limits { stall_timeout, ..test_limits() })).await;
    let mut wire = Wire::admitted(node.at, SECRET, ONE, TWO).await;
    let size = 64 * 1024_u32;
    let calls = (0..1024).flat_map(|id| frame(SIZED, id, &size.to_le_bytes())).collect::<Vec<_>>();
    wire.send(&calls, usize::MAX).await;
    // Other connections are still served.
    let peer = node.peer(config());
    assert_eq!(echo(&peer, "x").await.unwrap(), "x");
    until("the connection to close", || node.state.open() == 1).await;
    // Only enough responses to fill the socket buffers and the 1 MiB outbox are produced.
    let calls = node.state.calls();
    assert!(calls < 400, "{calls} unread responses of 64 KiB were produced");
    assert_eq!(echo(&peer, "y").await.unwrap(), "y");
}

/// An authenticated dialler announces an oversized frame. The listener does not wait for its body.
#[tokio::test]
async fn an_oversized_call_closes_the_connection() {
    for announced in [1001, 1 << 31, u32::MAX] {
        let logs = Logs::collect();
        let node = Node::start(limited(Limits { max_body: 1000, ..test_limits() })).await;
        let mut wire = Wire::admitted(node.at, SECRET, ONE, TWO).await;
        wire.send(&frame(ECHO, 1, &[7; 1000]), usize::MAX).await;
        assert_eq!(wire.frame().await.2.len(), 1000);
        wire.send(&u32::to_le_bytes(announced), usize::MAX).await;
        assert!(wire.rest().await.is_empty());
        until("the connection to close", || node.state.open() == 0).await;
        let lines = logs.with("closed an inbound peer connection");
        let reason = format!("a frame announces a body of {announced} bytes; the limit is 1000");
        assert!(lines.len() == 1 && lines[0].contains(&reason), "{lines:?}");
    }
}

#[tokio::test]
async fn an_oversized_response_closes_the_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = peer_at(listener.local_addr().unwrap(), config());
    let call = peer.call(9, "", soon());
    let mut wire = Wire::accept(&listener, SECRET, TWO, usize::MAX).await;
    wire.frame().await;
    wire.send(&u32::MAX.to_le_bytes(), usize::MAX).await;
    let Err(CallError::Closed(why)) = call.await else { panic!("not closed") };
    assert!(why.contains("announces a body of 4294967295 bytes"), "{why}");
}

/// 300 connections that send nothing or an incomplete hello.
#[tokio::test]
async fn unauthenticated_connections_are_bounded_and_do_not_block_peers() {
    let logs = Logs::collect();
    let limits = Limits { handshake_timeout: Duration::from_secs(3_600), ..test_limits() };
    let node = Node::start(limited(limits)).await;
    let mut unauthenticated = Vec::new();
    for number in 0..300_usize {
        let mut wire = Wire::connect(node.at).await;
        let hello = crate::wire::hello(ONE, TWO);
        wire.send(hello.get(..number % 90).unwrap(), usize::MAX).await;
        unauthenticated.push(wire);
    }
    assert_eq!(echo(&node.peer(config()), "x").await.unwrap(), "x");
    // Only the newest 16 remained, and the real peer then evicted one more.
    let mut left = 0;
    for (number, wire) in unauthenticated.iter_mut().enumerate() {
        let max_wait = if number < 300 - 15 { Duration::from_secs(60) } else { Duration::from_millis(20) };
        match timeout(max_wait, wire.rest()).await {
            Ok(rest) => assert!(rest.is_empty()),
            Err(_) if number < 300 - 15 => panic!("connection {number} is still open"),
            Err(_) => left += 1,
        }
    }
    assert_eq!(left, 15);
    assert_eq!(logs.with("too many unauthenticated").len(), 1);
    assert_eq!(node.state.open(), 0, "the peer was dropped, and no other connection authenticated");
}

/// Sending one byte at a time does not extend the deadline.
#[tokio::test]
async fn the_deadline_covers_the_whole_handshake() {
    let logs = Logs::collect();
    let limits = Limits { handshake_timeout: Duration::from_millis(400), ..test_limits() };
    let node = Node::start(limited(limits)).await;
    let start = Instant::now();
    let mut wire = Wire::connect(node.at).await;
    for byte in crate::wire::hello(ONE, TWO) {
        if wire.0.write_u8(byte).await.is_err() {
            break;
        }
        sleep(Duration::from_millis(20)).await;
    }
    assert!(wire.rest().await.is_empty());
    let took = start.elapsed();
    assert!(took >= Duration::from_millis(400), "{took:?}");
    assert_eq!(logs.with("peer handshake timed out").len(), 1);
}
