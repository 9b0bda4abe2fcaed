//! Acquire and release outcomes, mostly against the minimal lock server and without injected faults.

use ticketing::{ErrorKind, Place, TicketBroker, TlsOptions};
use ticketing_protocol::Key;
use ticketing_protocol::frame::Response;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::Scripted;
use crate::common::simulated::{UNREACHABLE, connect};
use crate::common::{millis, poll_once, secs, soon, wait_until};

/// Covers the accessors that the conformance runners do not report.
#[tokio::test(start_paused = true)]
async fn tickets_and_errors_identify_their_lock() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    let ticket = broker.acquire("k", secs(5), secs(30)).await.unwrap();
    assert_eq!((ticket.key(), ticket.token(), ticket.remaining()), ("k", 1, millis(29_850)));
    let error = broker.try_acquire("k", secs(1)).await.unwrap_err();
    assert_eq!((error.kind(), error.key()), (ErrorKind::Timeout, Some("k")));
    let error = broker.release("k", 99).await.unwrap_err();
    assert_eq!(
        (error.kind(), error.key(), error.may_have_released()),
        (ErrorKind::NotHeld, Some("k"), false)
    );
    let error = broker.acquire("k", secs(1), millis(250_100)).await.unwrap_err();
    assert!(error.to_string().contains("invalid lease of 250.1 s: must be"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_retried_release_may_have_released_the_lock() {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let serve = async {
        server.accept_leading().await.next_release().await;
        let mut peer = server.accept_leading().await;
        let token = peer.next_release().await;
        peer.send(Response::NotHeld { token, key: Key::new("k").unwrap() }).await;
        peer
    };
    let (outcome, _peer) = tokio::join!(broker.release("k", 7), serve);
    assert!(outcome.unwrap_err().may_have_released());
}

#[tokio::test(start_paused = true)]
async fn waiters_are_granted_in_fifo_order_and_report_their_position() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    let first = broker.acquire("k", secs(5), secs(60)).await.unwrap();
    let second = broker.acquire("k", secs(60), secs(60));
    let third = broker.acquire("k", secs(60), secs(60));
    let (second_place, third_place) = (second.placement(), third.placement());
    assert_eq!(second_place.place().await.unwrap().place, 0, "not started");
    let second = tokio::spawn(second);
    wait_until("the second waits", || server.counts().waiting == 1).await;
    let third = tokio::spawn(third);
    wait_until("the third waits", || server.counts().waiting == 2).await;
    assert_eq!(second_place.place().await.unwrap(), Place { place: 1, waiters: 2 });
    assert_eq!(third_place.clone().place().await.unwrap(), Place { place: 2, waiters: 2 });
    first.release().await.unwrap();
    let second = soon("the second", second).await.unwrap().unwrap();
    assert_eq!(third_place.place().await.unwrap(), Place { place: 1, waiters: 1 });
    second.release().await.unwrap();
    let third = soon("the third", third).await.unwrap().unwrap();
    assert_eq!(third.token(), 3);
    assert_eq!(third_place.place().await.unwrap().place, 0, "completed");
    third.release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_ticket_that_outlives_its_client_is_released_on_drop() {
    let server = LockServer::simulated(Behaviour::default());
    let ticket = connect([&server.address]).acquire("k", secs(5), secs(60)).await.unwrap();
    drop(ticket);
    wait_until("the drop releases", || server.is_clean()).await;
    wait_until("the connections close", || server.counts().connections == 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_dropped_release_future_still_releases_the_lock() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    for polls in 0..3 {
        let ticket = broker.acquire("k", secs(5), secs(60)).await.unwrap();
        let mut release = Box::pin(ticket.release());
        for _ in 0..polls {
            let _ = poll_once(&mut release);
        }
        drop(release);
        wait_until("the release completes", || server.is_clean()).await;
    }
    assert_eq!(server.counts().not_held, 0, "one release each");
}

#[tokio::test]
async fn invalid_settings_are_rejected() {
    let none: [&str; 0] = [];
    let bad = [
        TicketBroker::connect(none),
        TicketBroker::connect(["::1"]),
        TicketBroker::connect(["localhost:0"]),
        TicketBroker::builder().address("localhost:1").max_pending(0).build(),
    ];
    for rejected in bad {
        assert_eq!(rejected.unwrap_err().kind(), ErrorKind::InvalidInput);
    }
    for tls in [
        TlsOptions::default().with_ca_file("/there/is/no/such/file.pem"),
        TlsOptions::default().with_ca_pem("not a certificate"),
        TlsOptions::default().with_server_name("not a name"),
    ] {
        let rejected = TicketBroker::builder().address("localhost:1").tls(tls).build();
        assert_eq!(rejected.unwrap_err().kind(), ErrorKind::Tls);
    }
    let without_timers = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
    let without_io = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    for (runtime, missing) in [(without_timers, "timers"), (without_io, "IO")] {
        let build = std::thread::spawn(move || {
            let _guard = runtime.enter();
            TicketBroker::connect(["localhost:1"])
        });
        let payload = build.join().unwrap_err();
        let payload = payload
            .downcast::<String>()
            .map_or_else(|payload| payload.downcast_ref::<&str>().unwrap().to_string(), |payload| *payload);
        assert!(payload.contains(missing), "{payload}");
    }
    let outside = std::thread::spawn(|| TicketBroker::connect(["localhost:1"])).join().unwrap();
    assert_eq!(outside.unwrap_err().kind(), ErrorKind::InvalidInput);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_tasks_on_one_key_are_mutually_exclusive() {
    let server = LockServer::start();
    let broker = TicketBroker::connect([&server.address]).unwrap();
    let holders = std::sync::Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let tasks = (0..50).map(|_| {
        let (broker, holders) = (broker.clone(), std::sync::Arc::clone(&holders));
        tokio::spawn(async move {
            for _ in 0..20 {
                let ticket = broker.acquire("k", secs(60), secs(60)).await.unwrap();
                assert_eq!(holders.fetch_add(1, std::sync::atomic::Ordering::SeqCst), 0);
                tokio::task::yield_now().await;
                holders.fetch_sub(1, std::sync::atomic::Ordering::SeqCst);
                ticket.release().await.unwrap();
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        soon("a task", task).await.unwrap();
    }
    assert_eq!((server.counts().released, server.counts().not_held), (1000, 0));
    assert!(server.is_clean());
}
