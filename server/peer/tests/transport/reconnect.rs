//! Lost connections, failed attempts and reconnection.

use std::time::Duration;

use ticketing_peer::{CallError, Limits, Refusal};
use ticketing_test_support::free_addr;
use tokio::net::TcpListener;
use tokio::time::Instant;

use crate::logs::Logs;
use crate::node::*;
use crate::wire::{Wire, frame};

fn unreachable(result: &ticketing_peer::CallResult) -> &str {
    match result {
        Err(CallError::Unreachable(why)) => why,
        Ok(_) | Err(_) => panic!("{result:?}"),
    }
}

#[tokio::test]
async fn a_missed_deadline_drops_the_connection_and_the_next_call_opens_another() {
    let node = Node::start(config()).await;
    let peer = node.peer(config());
    echo(&peer, "useful").await.unwrap();
    let start = Instant::now();
    // The deadline must leave time to send the call, or the connection would stay open.
    let [late, patient] = [within(1000), soon()].map(|deadline| peer.call(HOLD, "", deadline));
    assert_eq!(settled(late).await, Err(CallError::TimedOut));
    assert!(start.elapsed() >= Duration::from_secs(1), "never early");
    let lost = Err(CallError::Closed("a call timed out".into()));
    assert_eq!(settled(patient).await, lost);
    // There is no backoff after a connection that had a response.
    assert_eq!(echo(&peer, "again").await.unwrap(), "again");
    assert_eq!(node.state.links(), 2);
    until("the old connection to close", || node.state.open() == 1).await;
    // A response on the old connection does not complete a call on the new one.
    let call = peer.call(HOLD, "", soon());
    until("the call to arrive", || node.state.held() == 3).await;
    let held = std::mem::take(&mut *node.state.held.lock().unwrap());
    for (number, reply) in held.into_iter().enumerate() {
        reply.send(number.to_string());
    }
    assert_eq!(settled(call).await.unwrap(), "2");
}

/// The remote side accepts the connection and never responds, as in a network partition.
#[tokio::test]
async fn a_black_holed_connection_is_replaced() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = peer_at(listener.local_addr().unwrap(), config());
    let accept = || Wire::accept(&listener, SECRET, TWO, usize::MAX);
    let call = peer.call(ECHO, vec![0; 8 << 20], within(1000));
    let hole = accept().await;
    assert_eq!(settled(call).await, Err(CallError::TimedOut));
    // A connection without any response is followed by a backoff.
    let call = loop {
        let call = peer.call(ECHO, "x", soon());
        tokio::select! {
            result = call => drop(unreachable(&result)),
            mut wire = accept() => {
                let (_, id, _) = wire.frame().await;
                wire.send(&frame(0, id, b"light"), usize::MAX).await;
                break peer.call(ECHO, "y", soon());
            }
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    drop(hole);
    assert!(matches!(settled(call).await, Err(CallError::Closed(_))));
}

#[tokio::test]
async fn an_already_expired_call_does_not_close_the_connection() {
    let node = Node::start(config()).await;
    let peer = node.peer(config());
    let held = peer.call(HOLD, "", soon());
    until("the call to arrive", || node.state.held() == 1).await;
    assert_eq!(peer.call(ECHO, "late", Instant::now()).await, Err(CallError::TimedOut));
    assert_eq!(echo(&peer, "x").await.unwrap(), "x");
    node.state.held.lock().unwrap().pop().unwrap().send("there");
    assert_eq!(held.await.unwrap(), "there");
    assert_eq!((node.state.links(), node.state.calls()), (1, 2));
}

/// A descheduled process must not blame its peer for the delay.
#[tokio::test]
async fn a_response_that_arrived_during_a_local_pause_is_not_late() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let peer = peer_at(listener.local_addr().unwrap(), config());
    let (progress, observed) = std::sync::mpsc::channel();
    let node = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            listener.set_nonblocking(true).unwrap();
            let listener = TcpListener::from_std(listener).unwrap();
            let mut wire = Wire::accept(&listener, SECRET, TWO, usize::MAX).await;
            let (_, first, _) = wire.frame().await;
            wire.send(&frame(0, first, b""), usize::MAX).await;
            let (_, second, _) = wire.frame().await;
            progress.send("the call is here").unwrap();
            wire.send(&frame(0, second, b"in time"), usize::MAX).await;
            progress.send("the response is sent").unwrap();
            assert!(wire.rest().await.is_empty());
        });
    });
    settled(peer.call(ECHO, "", soon())).await.unwrap();
    let deadline = within(1500);
    let call = peer.call(ECHO, "", deadline);
    until("the call to arrive", || observed.try_recv().is_ok()).await;
    // Nothing runs on this thread until the deadline has passed.
    observed.recv().unwrap();
    while Instant::now() <= deadline + Duration::from_millis(5) {
        std::thread::sleep(Duration::from_millis(5));
    }
    assert_eq!(settled(call).await.unwrap(), "in time");
    drop(peer);
    tokio::task::spawn_blocking(|| node.join().unwrap()).await.unwrap();
}

#[tokio::test]
async fn the_peer_reconnects_after_a_restart() {
    let logs = Logs::collect();
    let at = free_addr();
    let peer = peer_at(at, config());
    let why = echo(&peer, "x").await;
    assert!(unreachable(&why).contains("refused"), "{why:?}");
    for round in 1..=2 {
        let node = Node::listen(TWO, config(), TcpListener::bind(at).await.unwrap());
        let limit = soon();
        while let Err(error) = echo(&peer, "x").await {
            assert!(matches!(error, CallError::Unreachable(_)), "{error}");
            assert!(Instant::now() < limit);
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let pending = peer.call(HOLD, "", soon());
        until("the call to arrive", || node.state.held() == 1).await;
        node.stop().await;
        assert!(matches!(pending.await, Err(CallError::Closed(_))), "round {round}");
    }
    assert_eq!(logs.with("cannot connect to peer").len(), 1, "{}", logs.text());
    assert_eq!(logs.with("peer reconnected").len(), 2, "{}", logs.text());
    assert_eq!(logs.with("peer connection lost").len(), 1, "{}", logs.text());
}

/// An outage of any length logs one line when it starts and one when it ends.
#[tokio::test]
#[ignore = "slow: outlasts the 10 s log rate limit"]
async fn a_long_outage_is_logged_once() {
    let logs = Logs::collect();
    let at = free_addr();
    let peer = peer_at(at, config());
    let start = Instant::now();
    // Longer than the rate limit, which would hide a repeated line.
    while start.elapsed() < Duration::from_secs(12) {
        unreachable(&echo(&peer, "x").await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(logs.with("cannot connect to peer").len(), 1, "{}", logs.text());
    let _node = Node::listen(TWO, config(), TcpListener::bind(at).await.unwrap());
    let limit = soon();
    while echo(&peer, "x").await.is_err() {
        assert!(Instant::now() < limit);
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(logs.with("peer=").len(), 2, "{}", logs.text());
    assert_eq!(logs.with("peer reconnected").len(), 1, "{}", logs.text());
}

/// A process that resumes must not execute calls that the dialler has abandoned, because they are
/// older than they appear.
#[test]
fn calls_abandoned_during_a_listener_pause_are_not_delivered() {
    let node_runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let node = node_runtime.block_on(Node::start(config()));
    let (at, state) = (node.at, std::sync::Arc::clone(&node.state));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let peer = {
        let _in = runtime.enter();
        peer_at(at, config())
    };
    // Run both runtimes alternately until the connection is established.
    let (done, first_result) = std::sync::mpsc::channel();
    let first = peer.clone();
    runtime.spawn(async move { done.send(echo(&first, "first").await) });
    let limit = soon();
    while first_result.try_recv().is_err() {
        for turn in [&runtime, &node_runtime] {
            turn.block_on(async { tokio::time::sleep(Duration::from_millis(2)).await });
        }
        assert!(Instant::now() < limit);
    }
    // From here on, the node is paused.
    let abandoned = runtime.block_on(async {
        let calls = [("given up", within(1000)), ("with it", soon())];
        let [one, two] = calls.map(|(body, deadline)| peer.call(ECHO, body, deadline));
        (settled(one).await, settled(two).await)
    });
    assert_eq!(abandoned.0, Err(CallError::TimedOut));
    assert!(matches!(abandoned.1, Err(CallError::Closed(_))), "{:?}", abandoned.1);
    node_runtime.block_on(until("the connection to close", || state.open() == 0));
    assert_eq!(*state.bodies.lock().unwrap(), ["first"]);
}

/// Repeated bursts of 100 calls to a port that closes every connection immediately.
#[tokio::test]
async fn connection_attempts_are_serial_and_back_off() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let peer = peer_at(listener.local_addr().unwrap(), config());
    let start = Instant::now();
    let attempts = std::cell::Cell::new(0);
    let accepting = async {
        loop {
            drop(listener.accept().await.unwrap());
            attempts.set(attempts.get() + 1);
        }
    };
    let calling = async {
        while start.elapsed() < Duration::from_millis(600) || attempts.get() < 2 {
            assert!(start.elapsed() < Duration::from_secs(60), "no second attempt");
            let calls = (0..100).map(|_| peer.call(ECHO, "", soon())).collect::<Vec<_>>();
            for call in calls {
                assert!(unreachable(&settled(call).await).contains("handshake"));
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        () = accepting => unreachable!(),
        () = calling => {}
    }
    // The backoff allows attempts at 0, 20, 60, 140, 300 and 620 ms at the earliest, and then every 500 ms.
    let elapsed = start.elapsed();
    let most = [0, 20, 60, 140, 300, 620].iter().filter(|at| elapsed >= Duration::from_millis(**at)).count();
    let most = most + (elapsed.as_millis().saturating_sub(620) / 500) as usize;
    assert!(attempts.get() <= most, "{} attempts in {elapsed:?}", attempts.get());
}

/// The listener never accepts, as if packets were dropped. The waiting calls and the attempt each
/// time out at their own deadline.
#[tokio::test]
async fn an_attempt_does_not_hang() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let limits = Limits { connect_timeout: Duration::from_secs(2), ..test_limits() };
    let peer = peer_at(listener.local_addr().unwrap(), limited(limits));
    let start = Instant::now();
    let [short, long] = [within(50), soon()].map(|deadline| peer.call(ECHO, "", deadline));
    assert_eq!(settled(short).await, Err(CallError::TimedOut));
    let late = start.elapsed();
    assert!(late >= Duration::from_millis(50), "{late:?}");
    assert!(unreachable(&settled(long).await).contains("timed out after 2s"));
    assert!(start.elapsed() >= Duration::from_secs(2));
}

/// An attempt triggered by a call with a short deadline still serves later calls.
#[tokio::test]
async fn an_attempt_outlives_the_calls_that_wait_for_it() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let limits = Limits { connect_timeout: Duration::from_secs(120), ..test_limits() };
    let peer = peer_at(listener.local_addr().unwrap(), limited(limits));
    assert_eq!(peer.call(ECHO, "", within(30)).await, Err(CallError::TimedOut));
    let call = peer.call(ECHO, "patient", soon());
    let mut wire = Wire::accept(&listener, SECRET, TWO, usize::MAX).await;
    let (_, id, body) = wire.frame().await;
    assert_eq!((id, body), (1, "patient".into()), "the expired call is not sent");
    wire.send(&frame(0, id, b"answer"), usize::MAX).await;
    assert_eq!(settled(call).await.unwrap(), "answer");
}

/// Another node has taken over the address. It must not receive the call.
#[tokio::test]
async fn a_new_node_at_the_same_address_receives_no_calls_for_the_old_one() {
    let old = Node::start(config()).await;
    let peer = old.peer(config());
    echo(&peer, "x").await.unwrap();
    let at = old.at;
    old.stop().await;
    let new = Node::listen(THREE, config(), TcpListener::bind(at).await.unwrap());
    let refused = Err(CallError::Refused(Refusal::Node { meant: 2, answering: 3 }));
    let limit = soon();
    loop {
        let result = echo(&peer, "for two").await;
        if result == refused {
            break;
        }
        assert!(result.is_err() && Instant::now() < limit, "{result:?}");
    }
    // The same error is returned during the backoff.
    assert_eq!(echo(&peer, "for two").await, refused);
    assert_eq!((new.state.links(), new.state.calls()), (0, 0));
}
