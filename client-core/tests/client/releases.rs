//! The difference between an explicit release and the end of a block, and scopes that share a ticket.

use ticketing::bridge::{AcquireArgs, Client, Ending, ErrorCode, Handle, Request as Call};
use ticketing::{Block, ErrorKind, HoldOptions, LossReason};
use tokio::time::sleep;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::{Intro, Peer, Request, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, builder, connect, timed};
use crate::common::{millis, secs, wait_until};
use crate::event_loops::granted;

/// A client that holds the key `k` with the token 7.
async fn holding(is_hold: bool, min_hold: f64) -> (Client, Peer, Handle) {
    let server = Scripted::listen();
    let client = Client::simulated(builder().addresses([&server.address, UNREACHABLE])).unwrap();
    let mut peer = server.accept(&Intro::complete(&server.address)).await;
    let mut args = AcquireArgs::default();
    (args.hold, args.hold_at_least) = (is_hold, min_hold);
    let acquire = client.acquire("k".into(), args).submit();
    let owner = peer.next_acquire().await;
    peer.grant(owner, 7, 30_000, "k").await;
    let handle = granted(&acquire).await;
    (client, peer, handle)
}

/// Starts the request, and returns the future of its error.
fn error(request: Call) -> impl Future<Output = Option<ErrorCode>> {
    let call = request.submit();
    async move {
        call.completed().await;
        call.claim().err().map(|error| error.code())
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_response_a_release_fails_and_the_end_of_a_block_succeeds() {
    // A hold of 100 ms or more starts its end with a confirmation.
    for (is_hold, min_hold, work) in [
        (false, 0.0, 0),
        (false, 20.0, 0),
        (true, 0.0, 0),
        (true, 0.0, 200),
        (true, 20.0, 200),
        (true, 1.0, 200),
    ] {
        for is_explicit in [true, false] {
            let (_client, peer, handle) = holding(is_hold, min_hold).await;
            handle.enter().unwrap();
            sleep(millis(work)).await;
            drop(peer);
            let end = if is_explicit { handle.release() } else { handle.end(Ending::Returned) };
            let (error, took) = timed(error(end)).await;
            let expected = is_explicit.then_some(ErrorCode::Kind(ErrorKind::ReleaseUnconfirmed));
            assert_eq!(error, expected, "{is_hold} {min_hold} {work}");
            assert_took(took, secs(5));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_one_lock_takes_precedence_over_an_unconfirmed_release() {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let mut peer = server.accept(&Intro::complete(&server.address)).await;
    let script = async move {
        let owner = peer.next_acquire().await;
        peer.grant(owner, 7, 30_000, "a").await;
        peer.grant(peer.links[0], 8, 30_000, "b").await;
        assert_eq!([peer.next_release().await, peer.next_release().await], [7, 8]);
        peer.not_held(8, "b").await;
    };
    let hold =
        async { broker.hold_guard_all(["a", "b"], HoldOptions::default()).await.unwrap().release().await };
    let error = tokio::join!(hold, script).0.unwrap_err();
    assert_eq!((error.key(), error.loss_reason()), (Some("b"), Some(LossReason::NotHeld)));
    assert!(error.others().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_guard_whose_block_is_still_in_use_does_not_report_a_release() {
    let server = LockServer::simulated(Behaviour::default());
    let guard = connect([&server.address]).hold_guard("k").await.unwrap();
    let worker = Block::clone(&guard);
    assert!(guard.release().await.unwrap_err().is_release_unconfirmed());
    assert!(worker.should_stop() && server.counts().held == 1);
    drop(worker);
    wait_until("the release", || server.counts().released == 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_release_decides_the_outcome_of_a_scope_whose_confirmation_it_has_overtaken() {
    for (is_lost, is_awaited) in [(false, true), (true, true), (false, false), (true, false)] {
        for release_is_answered_first in [false, true] {
            let (_client, mut peer, handle) = holding(true, 0.0).await;
            handle.enter().unwrap();
            handle.enter().unwrap();
            let first = error(handle.end(Ending::Returned));
            assert!(matches!(peer.next().await, Request::Renew { token: 7, .. }));
            // Dropping the request continues the release in the background.
            let last = is_awaited.then_some(handle.end(Ending::Returned)).map(error);
            // The server receives the release first if the two requests have taken different connections.
            assert_eq!(peer.next_release().await, 7);
            for is_release in [release_is_answered_first, !release_is_answered_first] {
                if is_release && !is_lost {
                    peer.released(7, "k").await;
                } else {
                    peer.not_held(7, "k").await;
                }
                sleep(millis(1)).await;
            }
            let expected = is_lost.then_some(ErrorCode::Kind(ErrorKind::NotHeld));
            assert_eq!(first.await, expected, "{is_awaited} {release_is_answered_first}");
            if let Some(last) = last {
                assert_eq!(last.await, expected);
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_block_can_open_a_scope_until_the_drain_timeout() {
    for is_hold in [true, false] {
        let (client, _peer, handle) = holding(is_hold, 0.0).await;
        handle.enter().unwrap();
        let close = client.close().submit();
        sleep(secs(1)).await;
        handle.enter().unwrap();
        close.completed().await;
        assert_eq!(handle.enter().unwrap_err().code(), ErrorCode::Kind(ErrorKind::Closed));
    }
}
