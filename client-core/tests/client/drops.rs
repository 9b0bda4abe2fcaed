//! Cancellation safety: dropping an acquire at any point leaks no lock and affects no other request.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};

use ticketing::TicketBroker;
use ticketing_protocol::Extensions;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::{Request, Scripted};
use crate::common::simulated::{UNREACHABLE, builder, connect};
use crate::common::{millis, poll_once, secs, soon, wait_until};

/// A waker that counts its wake-ups.
#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// Polls an acquire up to `polls` times, waiting for a wake-up between polls.
/// Returns whether it completed. A resulting ticket is dropped.
pub(crate) async fn poll_times(acquire: &mut (impl Future + Unpin), polls: usize) -> bool {
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    for poll in 0..polls {
        if Pin::new(&mut *acquire).poll(&mut Context::from_waker(&waker)).is_ready() {
            return true;
        }
        if poll + 1 < polls {
            let wakes = Arc::clone(&wakes);
            wait_until("the future is woken", move || wakes.0.load(Ordering::SeqCst) > poll).await;
        }
    }
    false
}

pub(crate) async fn settled(server: &LockServer) {
    // In virtual time, this returns only after every request in flight has been processed.
    tokio::time::sleep(millis(1)).await;
    // Assert on a single snapshot, because an in-flight acquire may be granted between two reads.
    let mut counts = server.counts();
    wait_until("no holders or waiters remain", || {
        counts = server.counts();
        (counts.held, counts.waiting) == (0, 0)
    })
    .await;
    assert_eq!(counts.granted, counts.released, "every grant must be released: {counts:?}");
    assert_eq!(counts.not_held, 0, "no grant may be released twice: {counts:?}");
}

#[tokio::test(start_paused = true)]
async fn dropping_at_any_poll_leaks_no_lock() {
    for extensions in [Extensions::FIRST, Extensions::NONE] {
        let server = LockServer::simulated(Behaviour { extensions, ..Behaviour::default() });
        for connected in [true, false] {
            for polls in 0.. {
                let broker = connect([&server.address]);
                if connected {
                    broker.wait_ready(secs(20)).await.unwrap();
                }
                let mut acquire = broker.acquire("k", secs(60), secs(200));
                let ready = poll_times(&mut acquire, polls).await;
                drop(acquire);
                // A request that was sent must be cleaned up, and an unsent one must never be sent.
                settled(&server).await;
                broker.close().await;
                settled(&server).await;
                if ready {
                    assert!(polls >= 1);
                    break;
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_acquire_dropped_before_the_connection_task_runs_is_not_sent() {
    // The runtime has one thread, so the connection task cannot run between the poll and the drop.
    let server = Scripted::listen();
    let broker = connect([&server.address]);
    let (mut one, mut two) = (server.accept_leading().await, server.accept_leading().await);
    broker.wait_ready(secs(20)).await.unwrap();
    for _ in 0..10 {
        let mut acquire = broker.acquire("k", secs(60), secs(200));
        assert!(poll_once(&mut acquire).is_pending());
        drop(acquire);
    }
    tokio::join!(one.quiet_for(millis(200)), two.quiet_for(millis(200)));
}

#[tokio::test(start_paused = true)]
async fn a_delivered_but_unread_grant_is_released() {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let mut peer = server.accept_leading().await;
    broker.wait_ready(secs(20)).await.unwrap();
    let mut acquire = broker.acquire("k", secs(60), secs(200));
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    assert!(Pin::new(&mut acquire).poll(&mut Context::from_waker(&waker)).is_pending());
    let owner = peer.next_acquire().await;
    peer.grant(owner, 7, 200_000, "k").await;
    wait_until("the grant is delivered", || wakes.0.load(Ordering::SeqCst) > 0).await;
    drop(acquire);
    assert_eq!(peer.next_release().await, 7);
    peer.released(7, "k").await;
    peer.quiet_for(millis(200)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancels_that_race_with_grants_leak_no_lock() {
    let server = LockServer::start();
    let broker = TicketBroker::connect([&server.address]).unwrap();
    broker.wait_ready(secs(20)).await.unwrap();
    for round in 0..300_u64 {
        let tasks = (0..4).map(|key| {
            let acquire = broker.acquire(&format!("k{key}"), secs(60), secs(200));
            tokio::spawn(async move { drop(acquire.await) })
        });
        let tasks = tasks.collect::<Vec<_>>();
        // Vary the abort from before the request is sent to well after it completes.
        tokio::time::sleep(std::time::Duration::from_micros(round * 7 % 1500)).await;
        for task in tasks {
            task.abort();
        }
    }
    settled(&server).await;
}

/// Exceeds the number of concurrent background releases.
const MANY: usize = 3000;

#[tokio::test(start_paused = true)]
async fn a_mass_cancel_leaves_no_lock_behind() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    broker.wait_ready(secs(20)).await.unwrap();
    let mut acquires = (0..MANY)
        .map(|number| broker.acquire(&format!("k{number}"), secs(60), secs(200)))
        .collect::<Vec<_>>();
    assert!(acquires.iter_mut().all(|acquire| poll_once(acquire).is_pending()));
    // The grants arrive, but the futures are not polled again.
    wait_until("all are granted", || server.counts().granted == MANY).await;
    drop(acquires);
    settled(&server).await;
}

/// A cancelled acquire stays pending until its late grant is released, which bounds the backlog.
#[tokio::test(start_paused = true)]
async fn late_grants_count_towards_max_pending() {
    let server = Scripted::listen();
    let broker = builder().addresses([&server.address, UNREACHABLE]).max_pending(1).build().unwrap();
    let mut peer = server.accept_leading().await;
    broker.wait_ready(secs(20)).await.unwrap();
    let acquire = tokio::spawn(broker.acquire("k", secs(60), secs(200)));
    let owner = peer.next_acquire().await;
    acquire.abort();
    assert_eq!(peer.next().await, Request::Cancel { owner, key: "k".to_owned() });
    peer.grant(owner, 7, 200_000, "k").await;
    assert_eq!(peer.next_release().await, 7);
    let error = soon("a rejection", broker.acquire("other", secs(5), secs(5))).await.unwrap_err();
    assert!(error.is_client_capacity(), "{error:?}");
    peer.released(7, "k").await;
    let acquire = tokio::spawn(async move {
        loop {
            match broker.acquire("other", secs(60), secs(200)).await {
                Err(error) if error.is_client_capacity() => tokio::task::yield_now().await,
                outcome => return outcome.map(|ticket| ticket.detach().token),
            }
        }
    });
    let owner = peer.next_acquire().await;
    peer.grant(owner, 8, 200_000, "other").await;
    assert_eq!(soon("the grant", acquire).await.unwrap().unwrap(), 8);
}

#[tokio::test(start_paused = true)]
async fn tickets_dropped_together_are_all_released() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    let acquires = (0..MANY).map(|number| broker.acquire(&format!("k{number}"), secs(60), secs(200)));
    let acquires = acquires.map(tokio::spawn).collect::<Vec<_>>();
    let mut tickets = Vec::new();
    for acquire in acquires {
        tickets.push(soon("a grant", acquire).await.unwrap().unwrap());
    }
    drop(tickets);
    settled(&server).await;
}

#[tokio::test(start_paused = true)]
async fn awaiting_a_completed_acquire_returns_an_error() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    let mut granted = broker.acquire("k", secs(60), secs(200));
    let ticket = soon("the lock", &mut granted).await.unwrap();
    let mut rejected = broker.acquire("", secs(1), secs(1));
    assert!(soon("the rejection", &mut rejected).await.is_err());
    for acquire in [&mut granted, &mut rejected] {
        for _ in 0..2 {
            let error = soon("an outcome", &mut *acquire).await.unwrap_err();
            assert!(error.is_invalid_input(), "{error:?}");
            let text = error.to_string();
            assert!(text.contains("already completed") && !text.contains(r#""""#), "{text}");
            assert_ne!(error.key(), Some(""));
        }
    }
    // The ticket from the first await is unaffected.
    drop(granted);
    ticket.release().await.unwrap();
}
