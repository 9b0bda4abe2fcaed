//! The blocking client.

use std::time::{Duration, Instant};

use ticketing::ErrorKind;
use ticketing::blocking::TicketBroker;

use crate::common::lock_server::LockServer;
use crate::common::secs;

fn eventually(what: &str, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < crate::common::TIMEOUT, "{what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn threads_are_mutually_exclusive() {
    let server = LockServer::start();
    let broker = TicketBroker::connect([&server.address]).unwrap();
    broker.wait_ready(secs(20)).unwrap();
    let holders = std::sync::atomic::AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| {
                for _ in 0..10 {
                    let ticket = broker.acquire("k", secs(60), secs(60)).unwrap();
                    assert_eq!(holders.fetch_add(1, std::sync::atomic::Ordering::SeqCst), 0);
                    holders.fetch_sub(1, std::sync::atomic::Ordering::SeqCst);
                    ticket.release().unwrap();
                }
            });
        }
    });
    assert_eq!(server.counts().released, 80);
    broker.close();
    broker.close();
    assert_eq!(broker.acquire("k", secs(1), secs(1)).unwrap_err().kind(), ErrorKind::Closed);
    eventually("the connections close", || server.counts().connections == 0);
}

#[test]
fn dropping_the_client_and_its_ticket_leaks_nothing() {
    let server = LockServer::start();
    let broker = TicketBroker::connect([&server.address]).unwrap();
    let ticket = broker.acquire("k", secs(60), secs(200)).unwrap();
    drop(broker);
    drop(ticket);
    eventually("the lock is released and the connections close", || {
        server.is_clean() && server.counts().connections == 0
    });
}

#[test]
fn calls_in_an_async_context_block_without_panicking() {
    let server = LockServer::start();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let broker = TicketBroker::connect([&server.address]).unwrap();
        let ticket = broker.acquire("k", secs(60), secs(200)).unwrap();
        drop(ticket);
        let ticket = broker.acquire("k", secs(60), secs(200)).unwrap();
        ticket.release().unwrap();
        broker.close();
        drop(broker);
    });
    eventually("the connections close", || server.counts().connections == 0);
}

#[test]
fn calls_in_a_task_outlast_its_budget() {
    let server = LockServer::start();
    let broker = TicketBroker::connect([&server.address]).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).build().unwrap();
    let task = runtime.spawn(async move {
        let acquire = |lease| broker.acquire("k", secs(60), lease).unwrap();
        (0..200).for_each(|_| acquire(secs(60)).release().unwrap());
        assert!(acquire(secs(2)).keep(Duration::ZERO).unwrap().lost());
    });
    let runtime = std::mem::ManuallyDrop::new(runtime);
    eventually("the task completes", || task.is_finished());
    runtime.block_on(task).unwrap();
}
