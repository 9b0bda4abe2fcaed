//! The async client in a program whose runtime is blocked or gone. `tests/sdk/lifecycle` has the events of all SDKs.

use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;

use futures_util::future::select_all;
use ticketing::sans_io::{Connecting, Environment};
use ticketing::{CampaignOptions, TicketBroker, blocking};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::common::lock_server::LockServer;
use crate::common::scripted::{Intro, Scripted};
use crate::common::simulated::{UNREACHABLE, dial, now};
use crate::common::{millis, poll_once, secs, soon, wait_until};

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn a_blocked_runtime_keeps_its_lock() {
    let server = LockServer::start();
    let rival = blocking::TicketBroker::connect([&server.address]).unwrap();
    runtime().block_on(async {
        let broker = TicketBroker::connect([&server.address]).unwrap();
        let ticket = broker.acquire("k", secs(60), secs(4)).await.unwrap();
        let kept = ticket.keep(secs(3600)).unwrap();
        // Lets the runtime borrow the sessions.
        broker.try_acquire("k", secs(1)).await.unwrap_err();
        assert!(rival.acquire("k", secs(5), secs(1)).unwrap_err().is_timeout());
        assert!(!kept.is_lost());
        ticket.release().await.unwrap();
    });
}

/// A sync wrapper polls its runtime only during a call.
#[test]
fn an_idle_runtime_does_not_prevent_a_release_or_a_cancellation() {
    let (server, idle) = (LockServer::start(), runtime());
    let broker = idle.block_on(async { TicketBroker::connect([&server.address]).unwrap() });
    idle.block_on(async {
        let _ticket = broker.acquire("k", secs(60), secs(200)).await.unwrap();
        let is_queued_and_lent = || server.counts().waiting == 1 && idle.metrics().num_alive_tasks() == 2;
        tokio::select! {
            _ = broker.acquire("k", secs(200), secs(200)) => panic!("the lock is held"),
            () = wait_until("the acquire is queued, and both sessions are lent", is_queued_and_lent) => {}
        }
    });
    runtime().block_on(wait_until("nothing is held or queued", || server.is_clean()));
}

/// The cancellation wakes the session into the worker's LIFO slot, from which the other worker cannot steal it.
#[test]
fn a_blocked_worker_does_not_prevent_a_release_or_a_cancellation() {
    let server = LockServer::start();
    let workers = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let (_unblock, blocked) = mpsc::channel::<()>();
    workers.block_on(async {
        let broker = TicketBroker::connect([&server.address]).unwrap();
        let ticket = broker.acquire("k", secs(60), secs(200)).await.unwrap();
        let mut waiting = broker.acquire("k", secs(200), secs(200));
        let is_queued_and_lent = || server.counts().waiting == 1 && workers.metrics().num_alive_tasks() == 2;
        tokio::select! {
            _ = &mut waiting => panic!("the lock is held"),
            () = wait_until("the acquire is queued, and both sessions are lent", is_queued_and_lent) => {}
        }
        tokio::spawn(async move {
            // Lets the sessions become idle.
            tokio::time::sleep(millis(50)).await;
            drop((waiting, ticket));
            let _ = blocked.recv();
        });
        wait_until("nothing is held or queued", || server.is_clean()).await;
    });
}

#[test]
fn reconnects_leave_no_tasks_on_an_idle_runtime() {
    let idle = runtime();
    runtime().block_on(async {
        let server = Scripted::bind().await;
        let broker = {
            let _context = idle.enter();
            TicketBroker::connect([&server.address]).unwrap()
        };
        for _ in 0..6 {
            let _peer = server.accept_leading().await;
            broker.wait_ready(secs(20)).await.unwrap();
        }
    });
    let tasks = idle.metrics().num_alive_tasks();
    assert!(tasks <= 1, "{tasks} tasks, instead of one heartbeat");
}

/// After a pause of the process, a session can run before its runtime has polled the socket.
#[tokio::test]
async fn a_response_that_arrived_during_a_pause_prevents_a_timeout() {
    static NOW: AtomicU64 = AtomicU64::new(1);
    let now = || NOW.load(Ordering::SeqCst);
    let server = Scripted::bind().await;
    let environment = Environment { now, random: || 1 << 40, connect: None, task: |task| task };
    let broker =
        TicketBroker::builder().environment(environment).addresses([&server.address]).build().unwrap();
    let mut peer = server.accept(&Intro::with_reattach(&server.address)).await;
    broker.wait_ready(secs(20)).await.unwrap();
    let mut acquire = broker.try_acquire("k", secs(200));
    assert!(poll_once(&mut acquire).is_pending());
    let owner = peer.next_acquire().await;
    peer.grant(owner, 1, 200_000, "k").await;
    // The grant arrives, and the clock passes the 6 s read timeout.
    std::thread::sleep(millis(100));
    NOW.fetch_add(7_000_000_000, Ordering::SeqCst);
    // Another request wakes the session.
    assert!(poll_once(&mut broker.try_acquire("other", secs(200))).is_pending());
    assert_eq!(soon("the grant", acquire).await.unwrap().token(), 1);
}

#[test]
fn a_client_outlives_its_runtime() {
    let (server, first) = (LockServer::start(), runtime());
    let (broker, held) = first.block_on(async {
        let broker = TicketBroker::connect([&server.address]).unwrap();
        let held = broker.acquire("k", secs(60), secs(200)).await.unwrap();
        (broker, held)
    });
    let mut waiting = broker.acquire("k", secs(60), secs(200));
    first.block_on(async {
        tokio::select! {
            _ = &mut waiting => panic!("the lock is held"),
            () = wait_until("the acquire is queued", || server.counts().waiting == 1) => {}
        }
    });
    drop(first);
    runtime().block_on(async {
        soon("the release", held.release()).await.unwrap();
        soon("the waiter", waiting).await.unwrap().release().await.unwrap();
    });
}

#[test]
fn returning_from_main_releases_a_ticket() {
    if let Ok(address) = std::env::var("EXITING_CLIENT_ADDRESS") {
        return exit_with_tickets(&address);
    }
    let server = LockServer::start();
    for round in 1..=5 {
        let mut program = Command::new(std::env::current_exe().unwrap());
        program.args(["--exact", "hosts::returning_from_main_releases_a_ticket"]);
        assert!(program.env("EXITING_CLIENT_ADDRESS", &server.address).output().unwrap().status.success());
        runtime().block_on(wait_until("both releases", || server.counts().released == 2 * round));
    }
}

fn exit_with_tickets(address: &str) {
    let _ticket =
        blocking::TicketBroker::connect([address]).unwrap().acquire("a", secs(60), secs(200)).unwrap();
    runtime().block_on(async {
        let _ticket =
            TicketBroker::connect([address]).unwrap().acquire("b", secs(60), secs(200)).await.unwrap();
    });
}

#[test]
fn dropping_an_elector_before_its_first_term_warns() {
    const TEST: &str = "hosts::dropping_an_elector_before_its_first_term_warns";
    // In a process of its own, because the warning goes to standard error.
    if let Ok(ending) = std::env::var("ELECTOR_ENDING") {
        return runtime().block_on(async {
            let broker = crate::common::simulated::connect([UNREACHABLE]);
            let elector = broker.elector("job", "me", CampaignOptions::default()).unwrap();
            elector.start(|_| async {}).unwrap();
            if ending == "stop" {
                elector.stop().await;
            }
        });
    }
    for (ending, warns) in [("drop", true), ("stop", false)] {
        let mut program = Command::new(std::env::current_exe().unwrap());
        let output = program.args(["--exact", TEST]).env("ELECTOR_ENDING", ending).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(
            String::from_utf8_lossy(&output.stderr).contains("elector was dropped"),
            warns,
            "{ending}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_task_restarts_after_a_panic() {
    fn panic_once(address: &str) -> Connecting {
        static HAS_PANICKED: AtomicBool = AtomicBool::new(false);
        assert!(address == UNREACHABLE || HAS_PANICKED.swap(true, Ordering::Relaxed), "injected panic");
        dial(address)
    }
    let server = Scripted::listen();
    let environment = Environment { now, random: || 1 << 40, connect: Some(panic_once), task: |task| task };
    let builder = TicketBroker::builder().environment(environment);
    let broker = builder.addresses([&server.address, UNREACHABLE]).build().unwrap();
    let _peer = soon("a connection", server.accept(&Intro::leader(&server.address))).await;
    broker.wait_ready(secs(20)).await.unwrap();
}

/// Nothing wakes the task on the caller's runtime if the client itself closes the session.
#[tokio::test]
async fn a_closed_session_leaves_no_task_on_the_callers_runtime() {
    let tasks = || Handle::current().metrics().num_alive_tasks();
    for ending in ["closed", "disconnected", "retired", "replaced"] {
        let server = Scripted::bind().await;
        let broker = TicketBroker::connect([&server.address]).unwrap();
        // A single address without a leader may be a load balancer, so the client tries new sessions.
        let intro =
            if ending == "retired" { Intro::follower("a:1", "") } else { Intro::complete(&server.address) };
        let mut peers = vec![server.accept(&intro).await, server.accept(&intro).await];
        if ending == "disconnected" {
            peers.clear();
            peers.push(server.accept(&intro).await);
        } else if ending != "closed" {
            // The peers never respond to it.
            let client = broker.clone();
            let request = tokio::spawn(async move { client.status("k").await });
            let closed =
                peers.iter_mut().map(|peer| Box::pin(async { while peer.next_or_end().await.is_some() {} }));
            let _replacement = tokio::join!(server.accept(&intro), soon(ending, select_all(closed))).0;
            request.abort();
        }
        drop((peers, server));
        broker.close().await;
        wait_until(&format!("no task remains: {ending}"), || tasks() == 0).await;
    }
}
