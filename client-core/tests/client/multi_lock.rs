//! Multi-lock acquires, which are all-or-nothing under every failure.
//!
//! The conformance scenarios in `multi_lock.json` cover what every SDK shares.

use std::sync::atomic::{AtomicU64, Ordering};

use ticketing::{AcquireOptions, ErrorKind, TicketBroker, TicketError, Tickets, Verdict, blocking};
use ticketing_protocol::Extensions;
use ticketing_test_support::Server;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::{Peer, Request, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, builder, connect, delayed, timed};
use crate::common::{millis, secs, soon, wait_until};
use crate::drops::{poll_times, settled};

const PAIR: [&str; 2] = ["b", "a"];

type Outcome = JoinHandle<Result<Tickets, TicketError>>;

/// Starts a 60 s acquire of `a` and `b`. On return, `a` is granted with token 7 and `b` is in flight.
async fn half_way() -> (Scripted, TicketBroker, Outcome, Peer, u64) {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let mut peer = server.accept_leading().await;
    let acquire = tokio::spawn(broker.acquire_all(PAIR, secs(60), secs(60)));
    let Request::Acquire { owner, key, wait: 60, lease: 60 } = peer.next().await else { panic!("not a") };
    assert_eq!(key, "a");
    peer.grant(owner, 7, 60_000, "a").await;
    let Request::Acquire { owner, key, lease: 60, .. } = peer.next().await else { panic!("not b") };
    assert_eq!(key, "b");
    (server, broker, acquire, peer, owner)
}

#[tokio::test(start_paused = true)]
async fn invalid_input_is_rejected_before_anything_is_sent() {
    let server = Scripted::listen();
    let broker = connect([&server.address]);
    let (mut one, mut two) = (server.accept_leading().await, server.accept_leading().await);
    let too_many = (0..257).map(|key| key.to_string());
    assert!(broker.acquire_all(too_many, secs(60), secs(60)).await.unwrap_err().is_invalid_input());
    let endless = std::iter::repeat("a");
    assert!(broker.acquire_all(endless, secs(60), secs(60)).await.unwrap_err().is_invalid_input());
    for (wait, lease) in [(86_401, 60), (60, 0)] {
        let error = broker.acquire_all(PAIR, secs(wait), secs(lease)).await.unwrap_err();
        assert!(error.is_invalid_input(), "{error:?}");
    }
    tokio::join!(one.quiet_for(millis(200)), two.quiet_for(millis(200)));
}

#[tokio::test(start_paused = true)]
async fn a_set_has_a_token_for_each_key_and_one_auto_renewal() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    let tickets = broker.acquire_all(PAIR, secs(60), secs(3)).await.unwrap();
    assert_eq!((tickets.token("b"), tickets.token("c")), (Some(2), None));
    let kept = tickets.keep(secs(3600)).unwrap();
    assert!(tickets.keep(secs(3600)).unwrap_err().is_invalid_input());
    tokio::time::sleep(secs(4)).await;
    assert!(!kept.is_lost() && tickets.remaining() > millis(500), "{tickets:?}");
    assert!(tickets.detach().iter().map(|grant| (&*grant.key, grant.token)).eq([("a", 1), ("b", 2)]));
}

/// Clients that repeatedly request overlapping keys in different orders neither deadlock nor violate
/// mutual exclusion.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn overlapping_key_sets_do_not_deadlock() {
    let server = Server::start(&[]);
    static HOLDERS: [AtomicU64; 3] = [const { AtomicU64::new(0) }; 3];
    let key_sets = [[0, 1], [1, 0], [1, 2], [2, 1], [2, 0], [0, 2]];
    let clients = key_sets.map(|keys| {
        let broker = TicketBroker::connect([server.addr().to_string()]).expect("a client");
        tokio::spawn(async move {
            for _ in 0..30 {
                let names = keys.map(|key| format!("k{key}"));
                // The lease outlasts the wait, so a deadlock would fail with a timeout.
                let tickets = broker.acquire_all(names, secs(60), secs(250)).await.unwrap();
                keys.iter().for_each(|key| assert_eq!(HOLDERS[*key].fetch_add(1, Ordering::SeqCst), 0));
                tokio::task::yield_now().await;
                keys.iter().for_each(|key| assert_eq!(HOLDERS[*key].fetch_sub(1, Ordering::SeqCst), 1));
                tickets.release().await.unwrap();
            }
        })
    });
    for client in clients {
        client.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_at_any_poll_leaks_no_lock() {
    // With renewals, the future can also be dropped between the last grant and the final renewal.
    for extensions in [Extensions::RENEWALS, Extensions::FIRST, Extensions::NONE] {
        let server = LockServer::simulated(Behaviour { extensions, ..Behaviour::default() });
        for polls in 0.. {
            let broker = connect([&server.address]);
            let mut acquire = broker.acquire_all(["c", "a", "b"], secs(60), secs(200));
            let ready = poll_times(&mut acquire, polls).await;
            drop(acquire);
            settled(&server).await;
            if ready {
                assert!(polls >= 3, "{polls}");
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn dropping_a_chain_at_any_poll_leaks_no_lock() {
    let server = LockServer::simulated(Behaviour::default());
    for polls in 0.. {
        let broker = connect([&server.address]);
        broker.wait_ready(secs(5)).await.unwrap();
        let mut acquire = broker.acquire_all(["c", "a", "b"], secs(60), secs(200));
        let ready = poll_times(&mut acquire, polls).await;
        // The cleanup must not depend on the client's last handle.
        drop((broker, acquire));
        settled(&server).await;
        if ready {
            break;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_largest_set_of_free_keys_takes_one_round_trip_even_on_a_new_client() {
    let server = LockServer::simulated(Behaviour::default());
    // The frames exceed one write of the client, and one read of the server.
    let keys = || (0..256).map(|key| format!("{key:0128}"));
    let (address, round_trip) = (delayed(&server.address, millis(150)), millis(300));
    let (_, handshake) = timed(connect([&address]).wait_ready(secs(5))).await;
    let broker = connect([&address]);
    for expected in [handshake + round_trip, round_trip] {
        let (tickets, took) = timed(broker.acquire_all(keys(), secs(60), secs(60))).await;
        assert_took(took, expected);
        tickets.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_wait_for_a_later_key_needs_no_renewal_unless_the_lease_is_required() {
    let server = LockServer::simulated(Behaviour::default());
    let (broker, rival) = (connect([&delayed(&server.address, millis(10))]), connect([&server.address]));
    broker.wait_ready(secs(5)).await.unwrap();
    for (min_remaining, expected) in [(None, millis(60)), (Some(millis(9_900)), millis(80))] {
        let b = rival.acquire("b", secs(1), secs(60)).await.unwrap();
        let options = AcquireOptions { wait: secs(60), lease: secs(10), min_remaining };
        let acquire = tokio::spawn(timed(broker.acquire_all_with(PAIR, options)));
        tokio::time::sleep(millis(50)).await;
        b.release().await.unwrap();
        let (tickets, took) = acquire.await.unwrap();
        assert_took(took, expected);
        tickets.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn chains_leave_the_limit_of_pending_acquires_to_other_calls() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = builder().address(delayed(&server.address, millis(10))).max_pending(4).build().unwrap();
    let keys = |call| (0..20).map(move |key| format!("{call}/{key}"));
    let calls = (0..4).map(|call| broker.acquire_all(keys(call), secs(60), secs(60)));
    let _sets = futures_util::future::try_join_all(calls).await.unwrap();
    assert_eq!(server.counts().held, 80);
}

#[tokio::test(start_paused = true)]
async fn all_keys_share_one_wait_timeout() {
    let server = LockServer::simulated(Behaviour::default());
    let others = connect([&server.address]);
    let (a, b) = (others.acquire("a", secs(1), secs(60)), others.acquire("b", secs(1), secs(60)));
    let (a, _b) = (a.await.unwrap(), b.await.unwrap());
    let start = Instant::now();
    let acquire = tokio::spawn(connect([&server.address]).acquire_all(PAIR, secs(4), secs(60)));
    tokio::time::sleep(secs(2)).await;
    a.release().await.unwrap();
    let error = soon("an outcome", acquire).await.unwrap().unwrap_err();
    assert_eq!((error.kind(), error.key()), (ErrorKind::Timeout, Some("b")));
    // A separate timeout per key would have taken 6 s.
    assert_took(start.elapsed(), secs(4));
    others.acquire("a", secs(20), secs(1)).await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_rejected_call_releases_its_locks_concurrently_before_it_returns() {
    let server = LockServer::simulated(Behaviour::default());
    let _last = connect([&server.address]).acquire("last", secs(1), secs(250)).await.unwrap();
    // One release after another would take over 6 s.
    let broker = builder().address(delayed(&server.address, millis(50))).max_pending(16).build().unwrap();
    for is_hold in [false, true] {
        let keys = (0..63).map(|key| key.to_string()).chain(["last".into()]);
        let acquire = broker.acquire_all(keys, secs(0), secs(60));
        let acquire = if is_hold { acquire.for_hold(None) } else { acquire };
        assert!(acquire.await.unwrap_err().is_timeout());
        assert_eq!(server.counts().held, 1);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_rejected_call_waits_for_its_releases_and_that_wait_is_bounded() {
    for (is_rejected, deadline, expected) in [(true, 9000, 1000), (true, 300, 300), (false, 9000, 0)] {
        let server = Scripted::listen();
        let broker = connect([&server.address, UNREACHABLE]);
        let mut peer = server.accept_leading().await;
        let acquire =
            tokio::spawn(timed(broker.acquire_all(PAIR, secs(60), secs(60)).deadline(millis(deadline))));
        let owner = peer.next_acquire().await;
        peer.grant(owner, 7, 60_000, "a").await;
        let owner = peer.next_acquire().await;
        if is_rejected {
            peer.busy(owner, "b").await;
        }
        drop(peer);
        let (result, took) = acquire.await.unwrap();
        assert_eq!(result.unwrap_err().is_busy(), is_rejected);
        assert_took(took, millis(expected));
        // The release continues in the background.
        let mut peer = server.accept_leading().await;
        while !matches!(peer.next().await, Request::Release { token: 7, .. }) {}
    }
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_a_large_set_has_a_short_message_and_every_error() {
    let server = LockServer::simulated(Behaviour::default());
    let keys = (0..256).map(|key| key.to_string());
    let tickets = connect([&server.address]).acquire_all(keys, secs(5), secs(5)).await.unwrap();
    tokio::time::sleep(secs(7)).await;
    let error = tickets.release().await.unwrap_err();
    assert_eq!(error.others().len(), 255);
    assert!(error.to_string().len() < 1000 && error.to_string().ends_with("251 more"), "{error}");
}

/// The response for the second key is lost. No lock is leaked, whether or not that key was granted.
#[tokio::test(start_paused = true)]
async fn a_disconnect_between_keys_releases_every_lock() {
    for (is_held, is_dropped) in [(true, true), (true, false), (false, false)] {
        let (server, broker, acquire, peer, owner) = half_way().await;
        drop(peer);
        let error = soon("an outcome", acquire).await.unwrap().unwrap_err();
        assert_eq!((error.kind(), error.key()), (ErrorKind::Indeterminate, Some("b")));
        // The cleanup must finish even if the caller drops the client.
        let broker = (!is_dropped).then_some(broker);
        let mut peer = server.accept_leading().await;
        let mut requests = Vec::new();
        while requests.len() < if is_held { 3 } else { 2 } {
            let next = peer.next().await;
            match &next {
                Request::Verify { .. } if is_held => peer.grant(owner, 8, 50_000, "b").await,
                Request::Verify { .. } => peer.busy(owner, "b").await,
                Request::Release { token, key } => peer.released(*token, key).await,
                other => panic!("{other:?}"),
            }
            requests.push(next);
        }
        let verify = Request::Verify { owner, key: "b".into() };
        assert!(
            requests.contains(&verify) && requests.contains(&Request::Release { token: 7, key: "a".into() })
        );
        assert_eq!(requests.contains(&Request::Release { token: 8, key: "b".into() }), is_held);
        if broker.is_some() {
            // Verify reports the outcome, and never returns a ticket for part of the set.
            let verdict = tokio::spawn(async move { error.verify(secs(20)).await });
            if !is_held {
                assert_eq!(peer.next().await, verify);
                peer.busy(owner, "b").await;
            }
            assert!(matches!(soon("a verdict", verdict).await.unwrap(), Ok(Verdict::NotAcquired)));
        }
    }
}

/// Locks `b` from another client, starts an acquire of both keys, and waits until it holds `a`.
async fn waiting(server: &LockServer, options: AcquireOptions) -> (TicketBroker, ticketing::Ticket, Outcome) {
    let others = connect([&server.address]);
    let b = others.acquire("b", secs(1), secs(60)).await.unwrap();
    let acquire = tokio::spawn(connect([&server.address]).acquire_all_with(PAIR, options));
    let has_the_first = async {
        while let Ok(a) = others.try_acquire("a", secs(1)).await {
            a.release().await.unwrap();
            tokio::time::sleep(millis(20)).await;
        }
    };
    soon("the first lock", has_the_first).await;
    (others, b, acquire)
}

#[tokio::test(start_paused = true)]
async fn the_first_lock_is_renewed_while_waiting_for_the_second() {
    let server = LockServer::simulated(Behaviour::default());
    let options =
        AcquireOptions { lease: secs(2), min_remaining: Some(secs(1)), ..AcquireOptions::default() };
    let (others, b, acquire) = waiting(&server, options).await;
    // Longer than two leases.
    let start = Instant::now();
    while start.elapsed() < secs(5) {
        assert!(others.try_acquire("a", secs(1)).await.unwrap_err().is_timeout());
        tokio::time::sleep(millis(50)).await;
    }
    b.release().await.unwrap();
    let tickets = soon("the tickets", acquire).await.unwrap().unwrap();
    assert!(tickets.remaining() > secs(1), "{tickets:?}");
    tickets.release().await.unwrap();
}

/// A server with `--max-hold 0` does not support renewal.
#[tokio::test(start_paused = true)]
async fn without_renewals_the_first_lease_limits_the_remaining_time() {
    let server = LockServer::simulated(Behaviour { extensions: Extensions::FIRST, ..Behaviour::default() });
    let broker = connect([&server.address]);
    // `delay` is the time until the second lock is released, or `None` for never.
    for (delay, min_remaining) in [(Some(secs(2)), None), (Some(secs(2)), Some(secs(3))), (None, None)] {
        let b = broker.acquire("b", secs(1), secs(60)).await.unwrap();
        let options = AcquireOptions { lease: secs(4), wait: secs(60), min_remaining };
        let acquire = tokio::spawn(broker.acquire_all_with(PAIR, options));
        wait_until("the first lock is held", || server.counts().waiting == 1).await;
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
            b.release().await.unwrap();
        }
        let outcome = soon("an outcome", acquire).await.unwrap();
        if delay.is_some() && min_remaining.is_none() {
            let left = outcome.unwrap().remaining();
            assert!(!left.is_zero() && left <= secs(2), "{left:?}");
        } else {
            let error = outcome.unwrap_err();
            assert_eq!((error.kind(), error.key()), (ErrorKind::InsufficientLease, Some("a")));
        }
        wait_until("the queue is empty", || server.counts().waiting == 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_with_lost_locks_cannot_be_renewed_and_its_release_names_them() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    let tickets = broker.acquire_all(PAIR, secs(20), secs(60)).await.unwrap();
    for key in PAIR {
        broker.release(key, tickets.token(key).unwrap()).await.unwrap();
    }
    assert!(tickets.renew(secs(60)).await.unwrap_err().is_not_held());
    let error = tickets.release().await.unwrap_err();
    assert!(PAIR.iter().all(|key| error.to_string().contains(&format!("{key:?}"))), "{error}");
}

#[tokio::test(start_paused = true)]
async fn close_releases_every_lock_of_the_set() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    let tickets = broker.acquire_all(PAIR, secs(20), secs(60)).await.unwrap();
    broker.close().await;
    assert!(server.is_clean());
    assert!(tickets.remaining().is_zero() && tickets.keep(secs(3)).unwrap_err().is_closed());
    assert!(tickets.release().await.unwrap_err().is_closed());
    assert!(broker.acquire_all(PAIR, secs(20), secs(60)).await.unwrap_err().is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_close_whose_release_overtakes_the_last_renewal_is_reported_as_closed() {
    let server = LockServer::simulated(Behaviour::default());
    let (broker, rival) = (connect([&server.address]), connect([&server.address]));
    let second = rival.acquire("b", secs(20), secs(60)).await.unwrap();
    let mut acquire = broker.acquire_all(PAIR, secs(20), secs(60));
    tokio::time::timeout(secs(1), &mut acquire).await.unwrap_err();
    // Stands in for the release of the close, which can use another connection than the renewal.
    rival.release("a", second.token() + 1).await.unwrap();
    second.release().await.unwrap();
    tokio::time::sleep(secs(1)).await;
    assert!(futures_util::FutureExt::now_or_never(&mut acquire).is_none());
    tokio::time::sleep(secs(1)).await;
    broker.close().await;
    assert_eq!(acquire.await.unwrap_err().kind(), ErrorKind::Closed);
}

#[test]
fn the_blocking_client_acquires_multiple_locks() {
    let server = Server::start(&[]);
    let broker = blocking::TicketBroker::connect([server.addr().to_string()]).unwrap();
    let tickets = broker.acquire_all(PAIR, secs(20), secs(60)).unwrap();
    assert!(tickets.tokens().map(|(key, _)| key).eq(["a", "b"]));
    let kept = tickets.keep(secs(3600)).unwrap();
    assert_eq!(broker.acquire_all(PAIR, secs(0), secs(60)).unwrap_err().key(), Some("a"));
    tickets.release().unwrap();
    assert!(!kept.lost());
    assert_eq!(broker.acquire_all([""], secs(0), secs(60)).unwrap_err().kind(), ErrorKind::InvalidInput);
}
