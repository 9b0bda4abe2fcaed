//! The exact values of the client's timeouts and reconnect backoff, in virtual time.
//!
//! The conformance scenarios run in real time, so they only check that a timeout is never early.

use std::time::Duration;

use ticketing::{ErrorKind, TicketBroker};
use ticketing_protocol::Key;
use ticketing_protocol::frame::Response;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep};

use crate::common::scripted::{Intro, Peer, Request, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, connect, new_address, timed};
use crate::common::{millis, secs, wait_until};

/// A client with one open connection.
async fn connected(intro: impl Fn(&str) -> Intro) -> (Scripted, TicketBroker, Peer) {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let peer = server.accept(&intro(&server.address)).await;
    broker.wait_ready(secs(20)).await.unwrap();
    (server, broker, peer)
}

#[tokio::test(start_paused = true)]
async fn calls_without_a_server_fail_at_their_deadline() {
    let broker = connect([UNREACHABLE]);
    for (wait, expected) in [(0, 1), (2, 2), (255, 255)] {
        let (outcome, took) = timed(broker.acquire("k", secs(wait), secs(5))).await;
        let error = outcome.unwrap_err();
        assert!(error.is_not_connected(), "{error}");
        assert_took(took, secs(expected));
        let cause = std::error::Error::source(&error).expect("a cause").to_string();
        assert!(cause.contains("cannot connect"), "{cause}");
    }
    let (outcome, took) = timed(broker.wait_ready(millis(300))).await;
    assert!(outcome.unwrap_err().is_not_connected());
    assert_took(took, millis(300));
    assert!(broker.connections()[0].last_error.as_ref().unwrap().contains("refused"));

    let (outcome, took) = timed(broker.release("k", 7)).await;
    assert!(outcome.unwrap_err().is_release_unconfirmed());
    assert_took(took, secs(5));
}

#[tokio::test(start_paused = true)]
async fn a_query_without_a_response_does_not_claim_that_nothing_was_sent() {
    for disconnects in [false, true] {
        let (_server, broker, peer) = connected(Intro::complete).await;
        let placement = broker.acquire("k", secs(60), secs(5)).placement();
        let server = async {
            sleep(secs(1)).await;
            (!disconnects).then_some(peer)
        };
        let (status, place, _peer) = tokio::join!(broker.status("k"), placement.place(), server);
        for error in [status.unwrap_err(), place.unwrap_err()] {
            assert!(error.is_not_connected() && error.to_string().contains("for a response"), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_stalled_handshake_times_out_after_5_s_and_does_not_extend_a_wait() {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let mut stalled = server.accept_raw().await;
    // Partial progress must not restart the timeout.
    let trickle = async {
        sleep(secs(3)).await;
        stalled.write_all(b"TICKET").await.unwrap();
    };
    let ((outcome, waited), (_, redialled), ()) =
        tokio::join!(timed(broker.acquire("k", secs(1), secs(5))), timed(server.accept_raw()), trickle);
    assert!(outcome.unwrap_err().is_not_connected());
    assert_took(waited, secs(1));
    assert_took(redialled, secs(5) + millis(100));
}

/// A server that identifies itself may still reject the secret after its 500 ms rejection delay.
#[tokio::test(start_paused = true)]
async fn requests_wait_for_the_first_frame_or_its_timeout() {
    let member = Intro::member("me:1", "", ticketing_protocol::handshake::Domain([7; 16]));
    for (intro, expected) in [(Intro::base(), 300), (Intro { leader: None, ..member }, 800)] {
        let server = Scripted::listen();
        let broker = connect([&server.address, UNREACHABLE]);
        let _acquire = tokio::spawn(broker.acquire("k", secs(60), secs(5)));
        let mut peer = server.accept(&intro).await;
        assert_took(timed(peer.next_acquire()).await.1, millis(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_acquire_is_indeterminate_5_s_after_its_wait() {
    for wait in [0, 1, 60] {
        let (_server, broker, _peer) = connected(|_| Intro::base()).await;
        let (outcome, took) = timed(broker.acquire("k", secs(wait), secs(5))).await;
        assert!(outcome.unwrap_err().is_indeterminate());
        assert_took(took, secs(wait + 5));
    }
}

#[tokio::test(start_paused = true)]
async fn an_acquire_that_cannot_reattach_is_indeterminate_after_its_wait() {
    for (wait, expected) in [(0, 1), (2, 2)] {
        let (server, broker, mut peer) = connected(Intro::with_reattach).await;
        let crash = async move {
            peer.next_acquire().await;
            drop((server, peer));
        };
        let ((outcome, took), ()) = tokio::join!(timed(broker.acquire("k", secs(wait), secs(30))), crash);
        assert!(outcome.unwrap_err().is_indeterminate());
        assert_took(took, secs(expected));
    }
}

/// Closes the connection of an acquire after `delay`. The next leader accepts one after `outage`, and responds to
/// both attaches that it does not know the acquire.
async fn fail_over(server: &Scripted, mut peer: Peer, delay: Duration, outage: Duration) -> (Peer, u64) {
    let owner = peer.next_acquire().await;
    sleep(delay).await;
    drop(peer);
    sleep(outage).await;
    let mut next = server.accept(&Intro::with_reattach(&server.address)).await;
    for _ in 0..2 {
        assert_eq!(next.next_attach().await, owner);
        next.send(Response::Unknown { owner, key: Key::new("k").unwrap() }).await;
    }
    (next, owner)
}

/// No server has reported the key as held, so this is not a timeout.
#[tokio::test(start_paused = true)]
async fn a_try_lock_that_the_next_leader_does_not_know_is_indeterminate() {
    let (server, broker, peer) = connected(Intro::with_reattach).await;
    let (outcome, (mut next, owner)) =
        tokio::join!(broker.acquire("k", secs(0), secs(30)), fail_over(&server, peer, secs(0), secs(0)));
    let error = outcome.unwrap_err();
    assert_eq!((error.kind(), error.owner()), (ErrorKind::Indeterminate, Some(owner)));
    next.quiet_for(secs(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_expires_during_a_failover_is_verified() {
    for is_granted in [false, true] {
        let (server, broker, peer) = connected(Intro::with_reattach).await;
        let verify = async {
            let (mut next, owner) = fail_over(&server, peer, millis(850), millis(150)).await;
            assert_eq!(next.next().await, Request::Verify { owner, key: "k".into() });
            if is_granted {
                next.grant(owner, 7, 30_000, "k").await;
            } else {
                next.busy(owner, "k").await;
            }
            next
        };
        let (outcome, _next) = tokio::join!(broker.acquire("k", secs(1), secs(30)), verify);
        let outcome = outcome.map(|ticket| ticket.token()).map_err(|error| error.kind());
        assert_eq!(outcome, if is_granted { Ok(7) } else { Err(ErrorKind::Timeout) });
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_was_rounded_up_is_cancelled_at_the_deadline() {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let respond = async {
        sleep(millis(1400)).await;
        let mut peer = server.accept_leading().await;
        let Request::Acquire { wait: 3, owner, key, .. } = peer.next().await else {
            panic!("expected a wait of 3")
        };
        assert_eq!(peer.next().await, Request::Cancel { owner, key });
        peer.busy(owner, "k").await;
        peer
    };
    let ((outcome, took), _peer) = tokio::join!(timed(broker.acquire("k", secs(4), secs(30))), respond);
    assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Timeout);
    assert_took(took, secs(4));
}

#[tokio::test(start_paused = true)]
async fn a_connection_times_out_6_s_after_the_last_keep_alive() {
    let (_server, broker, mut peer) = connected(Intro::leader).await;
    peer.send_raw(b"\n").await;
    let (outcome, took) = timed(broker.acquire("k", secs(200), secs(5))).await;
    assert!(outcome.unwrap_err().is_indeterminate());
    assert_took(took, secs(6));
}

#[tokio::test(start_paused = true)]
async fn an_unanswered_release_is_unconfirmed_after_5_s_and_does_not_delay_close() {
    let (_server, broker, _peer) = connected(Intro::leader).await;
    let (outcome, took) = timed(broker.release("k", 7)).await;
    let error = outcome.unwrap_err();
    assert_eq!((error.kind(), error.token()), (ErrorKind::ReleaseUnconfirmed, Some(7)));
    assert_took(took, secs(5));
    let ((), took) = timed(broker.close()).await;
    assert!(took < secs(2), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn reconnects_do_not_extend_the_deadline_of_a_release() {
    let (server, broker, mut peer) = connected(Intro::leader).await;
    let disconnect = async {
        loop {
            peer.next_release().await;
            drop(peer);
            peer = server.accept_leading().await;
        }
    };
    let (outcome, took) = tokio::select! {
        outcome = timed(broker.release("k", 7)) => outcome,
        () = disconnect => unreachable!(),
    };
    assert!(outcome.unwrap_err().is_release_unconfirmed());
    assert_took(took, secs(5));
}

#[tokio::test(start_paused = true)]
async fn backoff_doubles_up_to_3_2_s_and_only_a_healthy_session_resets_it() {
    let (server, _broker, mut peer) = connected(Intro::leader).await;
    for expected in [100, 200, 400, 800, 1600, 3200, 3200] {
        drop(peer);
        let (next, took) = timed(server.accept_leading()).await;
        assert_took(took, millis(expected));
        peer = next;
    }
    sleep(millis(1001)).await;
    drop(peer);
    assert_took(timed(server.accept_leading()).await.1, millis(100));
}

#[tokio::test(start_paused = true)]
async fn backoff_is_capped_at_400_ms_while_an_acquire_is_pending() {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let _acquire = tokio::spawn(broker.acquire("k", secs(60), secs(5)));
    drop(server.accept_raw().await);
    for expected in [100, 200, 400, 400, 400] {
        assert_took(timed(server.accept_raw()).await.1, millis(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_notice_ends_the_backoff_for_the_new_leader() {
    let (old, new) = (Scripted::listen(), new_address());
    let start = Instant::now();
    let broker = connect([&old.address, &new]);
    let mut peer = old.accept_leading().await;
    wait_until("the connection opens", || broker.connections()[0].open).await;
    // The attempt at 3.1 s has failed, and the next one is due at 6.3 s.
    tokio::time::sleep_until(start + secs(4)).await;
    let new = Scripted::listen_on(new);
    peer.send(Response::Leader { address: &new.address }).await;
    assert_took(timed(new.accept_raw()).await.1, secs(0));
}
