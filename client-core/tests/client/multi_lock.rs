//! Several locks at once: all or nothing, whatever happens on the way.

use std::sync::atomic::{AtomicU64, Ordering};

use ticketing::{AcquireOptions, ErrorKind, TicketBroker, TicketError, Tickets, Verdict, blocking};
use ticketing_protocol::Extensions;
use ticketing_test_support::Server;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::{Asked, Peer, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, connect};
use crate::common::{millis, secs, soon, wait_until};
use crate::drops::{poll_times, settled};

const PAIR: [&str; 2] = ["b", "a"];

type Outcome = JoinHandle<Result<Tickets, TicketError>>;

/// An acquire of `a` and `b` for 60 s that has the first one, under token 7. `b` is asked for.
async fn half_way() -> (Scripted, TicketBroker, Outcome, Peer, u64) {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let mut peer = server.accept_leading().await;
    let acquire = tokio::spawn(broker.acquire_all(PAIR, secs(60), secs(60)));
    let Asked::Acquire { owner, key, wait: 60, lease: 60 } = peer.next().await else { panic!("not a") };
    assert_eq!(key, "a");
    peer.grant(owner, 7, 60_000, "a").await;
    let Asked::Acquire { owner, key, lease: 60, .. } = peer.next().await else { panic!("not b") };
    assert_eq!(key, "b");
    (server, broker, acquire, peer, owner)
}

#[tokio::test(start_paused = true)]
async fn whatever_is_not_legal_is_refused_and_nothing_is_sent() {
    let server = Scripted::listen();
    let broker = connect([&server.address]);
    let (mut one, mut two) = (server.accept_leading().await, server.accept_leading().await);
    let numbered = |count: usize| (0..count).map(|number| format!("k{number}")).collect::<Vec<_>>();
    let wrong = [
        (numbered(0), "not 0"),
        (numbered(1), "not 1"),
        (numbered(33), "as many as 33"),
        (vec!["a".into(), "b".into(), "a".into()], "\"a\" is asked for twice"),
        (vec!["a".into(), "two words".into(), "c".into()], "key 2"),
    ];
    for (keys, says) in wrong {
        let error = broker.acquire_all(&keys, secs(60), secs(60)).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains(says), "{error}");
    }
    let endless = std::iter::repeat("a");
    assert!(broker.acquire_all(endless, secs(60), secs(60)).await.unwrap_err().is_invalid_input());
    for (wait, lease) in [(256, 60), (60, 0), (60, 251)] {
        let error = broker.acquire_all(PAIR, secs(wait), secs(lease)).await.unwrap_err();
        assert!(error.is_invalid_input(), "{error:?}");
    }
    tokio::join!(one.quiet_for(millis(200)), two.quiet_for(millis(200)));
}

#[tokio::test(start_paused = true)]
async fn thirty_two_are_not_too_many() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    let keys = (0..32).map(|number| format!("k{number}"));
    let tickets = broker.acquire_all(keys, secs(60), secs(60)).await.unwrap();
    assert_eq!((tickets.tokens().count(), server.counts().held), (32, 32));
    assert_eq!((tickets.token("k10"), tickets.token("k32")), (Some(3), None));
    tickets.release().await.unwrap();
    settled(&server).await;

    let grants = broker.acquire_all(PAIR, secs(60), secs(60)).await.unwrap().detach();
    assert!(grants.iter().map(|grant| (&*grant.key, grant.token)).eq([("a", 33), ("b", 34)]));
}

/// Clients that want the same locks in any order, all the time: none of them waits in a circle, and none
/// is inside with another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_wants_the_same_locks_takes_turns() {
    let server = Server::start(&[]);
    static INSIDE: [AtomicU64; 3] = [const { AtomicU64::new(0) }; 3];
    let wanted = [[0, 1], [1, 0], [1, 2], [2, 1], [2, 0], [0, 2]];
    let clients = wanted.map(|keys| {
        let broker = TicketBroker::connect([server.addr().to_string()]).expect("a client");
        tokio::spawn(async move {
            for _ in 0..30 {
                let names = keys.map(|key| format!("k{key}"));
                // The lease outlasts the wait, so a deadlock would fail with a timeout.
                let tickets = broker.acquire_all(names, secs(60), secs(250)).await.unwrap();
                keys.iter().for_each(|key| assert_eq!(INSIDE[*key].fetch_add(1, Ordering::SeqCst), 0));
                tokio::task::yield_now().await;
                keys.iter().for_each(|key| assert_eq!(INSIDE[*key].fetch_sub(1, Ordering::SeqCst), 1));
                tickets.release().await.unwrap();
            }
        })
    });
    for client in clients {
        client.await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn dropped_at_every_poll_nothing_is_left_behind() {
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
async fn all_have_one_wait() {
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
    // With a wait for each it would have been 6 s.
    assert_took(start.elapsed(), secs(4));
    others.acquire("a", secs(20), secs(1)).await.unwrap().release().await.unwrap();
}

/// The answer to the second one is lost. It was granted, or it was not, and both ways nothing stays.
#[tokio::test(start_paused = true)]
async fn if_the_connection_is_lost_half_way_all_is_given_back() {
    for (is_held, is_dropped) in [(true, true), (true, false), (false, false)] {
        let (server, broker, acquire, peer, owner) = half_way().await;
        drop(peer);
        let error = soon("an outcome", acquire).await.unwrap().unwrap_err();
        assert_eq!((error.kind(), error.key()), (ErrorKind::Indeterminate, Some("b")));
        // Nobody needs the broker any more, but for this.
        let broker = Some(broker).filter(|_| !is_dropped);
        let mut peer = server.accept_leading().await;
        let mut asked = Vec::new();
        while asked.len() < if is_held { 3 } else { 2 } {
            let next = peer.next().await;
            match &next {
                Asked::Verify { .. } if is_held => peer.grant(owner, 8, 50_000, "b").await,
                Asked::Verify { .. } => peer.busy(owner, "b").await,
                Asked::Release { token, key } => peer.released(*token, key).await,
                other => panic!("{other:?}"),
            }
            asked.push(next);
        }
        let verify = Asked::Verify { owner, key: "b".into() };
        assert!(asked.contains(&verify) && asked.contains(&Asked::Release { token: 7, key: "a".into() }));
        assert_eq!(asked.contains(&Asked::Release { token: 8, key: "b".into() }), is_held);
        if broker.is_some() {
            // Whoever asks hears how it went, and gets no single lock.
            let verdict = tokio::spawn(async move { error.verify(secs(20)).await });
            if !is_held {
                assert_eq!(peer.next().await, verify);
                peer.busy(owner, "b").await;
            }
            assert!(matches!(soon("a verdict", verdict).await.unwrap(), Ok(Verdict::NotAcquired)));
        }
    }
}

/// Takes `b` away, begins to acquire both, and waits until that has `a`.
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
    soon("it has the first", has_the_first).await;
    (others, b, acquire)
}

#[tokio::test(start_paused = true)]
async fn the_first_is_renewed_while_the_second_is_waited_for() {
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

/// As with a server of an older release.
#[tokio::test(start_paused = true)]
async fn without_renewals_what_is_left_of_the_first_decides() {
    let server = LockServer::simulated(Behaviour { extensions: Extensions::FIRST, ..Behaviour::default() });
    let broker = connect([&server.address]);
    // After how long the second one comes, if it does.
    for (comes, min_remaining) in [(Some(secs(2)), None), (Some(secs(2)), Some(secs(3))), (None, None)] {
        let b = broker.acquire("b", secs(1), secs(60)).await.unwrap();
        let options = AcquireOptions { lease: secs(4), wait: secs(60), min_remaining };
        let acquire = tokio::spawn(broker.acquire_all_with(PAIR, options));
        wait_until("it has the first", || server.counts().waiting == 1).await;
        if let Some(comes) = comes {
            tokio::time::sleep(comes).await;
            b.release().await.unwrap();
        }
        let outcome = soon("an outcome", acquire).await.unwrap();
        if comes.is_some() && min_remaining.is_none() {
            let left = outcome.unwrap().remaining();
            assert!(!left.is_zero() && left <= secs(2), "{left:?}");
        } else {
            let error = outcome.unwrap_err();
            assert_eq!((error.kind(), error.key()), (ErrorKind::InsufficientLease, Some("a")));
        }
        wait_until("nobody waits", || server.counts().waiting == 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_says_which_were_not_held() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    for lost in [&["b"][..], &["a", "b"]] {
        let tickets = broker.acquire_all(["c", "b", "a"], secs(20), secs(60)).await.unwrap();
        for key in lost {
            broker.release(key, tickets.token(key).unwrap()).await.unwrap();
        }
        let error = tickets.release().await.unwrap_err();
        let all = || std::iter::once(&error).chain(error.others());
        assert!(all().all(TicketError::is_not_held), "{error:?}");
        assert!(all().map(|error| error.key().unwrap()).eq(lost.iter().copied()), "{error:?}");
        assert!(lost.iter().all(|key| error.to_string().contains(&format!("{key:?}"))), "{error}");
        broker.try_acquire("c", secs(1)).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn kept_locks_have_one_signal() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    for is_lost in [true, false] {
        let tickets = broker.acquire_all(PAIR, secs(20), secs(3)).await.unwrap();
        let kept = tickets.keep(secs(3600)).unwrap();
        assert!(tickets.keep(secs(3600)).unwrap_err().is_invalid_input());
        tokio::time::sleep(secs(4)).await;
        assert!(!kept.is_lost() && tickets.remaining() > millis(500), "{tickets:?}");
        if is_lost {
            broker.release("b", tickets.token("b").unwrap()).await.unwrap();
            assert!(soon("the loss", kept.lost()).await);
            assert!(tickets.renew(secs(3)).await.unwrap_err().is_not_held());
        } else {
            tickets.renew(secs(60)).await.unwrap();
            assert!(tickets.remaining() > secs(50));
            tickets.release().await.unwrap();
            assert!(!soon("the end", kept.lost()).await);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_broker_gives_all_back() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    let tickets = broker.acquire_all(PAIR, secs(20), secs(60)).await.unwrap();
    broker.close().await;
    assert!(server.is_clean());
    assert!(tickets.remaining().is_zero() && tickets.keep(secs(3)).unwrap_err().is_closed());
    assert!(tickets.release().await.unwrap_err().is_closed());
    assert!(broker.acquire_all(PAIR, secs(20), secs(60)).await.unwrap_err().is_closed());
}

#[test]
fn threads_have_the_same() {
    let server = Server::start(&[]);
    let broker = blocking::TicketBroker::connect([server.addr().to_string()]).unwrap();
    let tickets = broker.acquire_all(PAIR, secs(20), secs(60)).unwrap();
    assert!(tickets.tokens().map(|(key, _)| key).eq(["a", "b"]));
    let kept = tickets.keep(secs(3600)).unwrap();
    assert_eq!(broker.acquire_all(PAIR, secs(0), secs(60)).unwrap_err().key(), Some("a"));
    tickets.release().unwrap();
    assert!(!kept.lost());
    assert_eq!(broker.acquire_all(["a"], secs(0), secs(60)).unwrap_err().kind(), ErrorKind::InvalidInput);
}
