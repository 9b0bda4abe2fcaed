//! The broker with a thread of its own: every submission is told once.

use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use ticketing::embed::{Embedded, Submission, block_on};
use ticketing::{ErrorKind, Ticket, TicketBroker, TicketError};
use ticketing_test_support::free_addr;

use crate::common::lock_server::LockServer;
use crate::common::scripted::{Asked, Scripted};
use crate::common::{TIMEOUT, secs};

type Outcome = Option<Result<Ticket, TicketError>>;

fn start(server: &LockServer) -> Embedded {
    Embedded::start(TicketBroker::builder().address(&server.address)).unwrap()
}

fn acquire(embedded: &Embedded, key: &str) -> (Submission, Receiver<Outcome>) {
    let (told, outcome) = mpsc::channel();
    let acquire = embedded.broker().acquire(key, secs(60), secs(60));
    (embedded.submit(acquire, move |outcome| told.send(outcome).unwrap()), outcome)
}

/// What is told, and that nothing more is.
fn only(outcome: &Receiver<Outcome>) -> Outcome {
    let first = outcome.recv_timeout(TIMEOUT).unwrap();
    assert_eq!(outcome.recv_timeout(TIMEOUT).unwrap_err(), mpsc::RecvTimeoutError::Disconnected);
    first
}

#[test]
fn an_outcome_is_told_once() {
    let server = LockServer::start();
    let embedded = start(&server);
    let (submission, outcome) = acquire(&embedded, "k");
    let ticket = only(&outcome).unwrap().unwrap();
    submission.cancel();
    assert_eq!(ticket.key(), "k");
    let (_submission, outcome) = acquire(&embedded, "");
    assert_eq!(only(&outcome).unwrap().unwrap_err().kind(), ErrorKind::InvalidInput);
    embedded.close();
}

#[test]
fn a_cancelled_submission_is_told_once_and_leaves_the_queue() {
    let server = LockServer::start();
    let embedded = start(&server);
    let held = only(&acquire(&embedded, "k").1).unwrap().unwrap();
    for _ in 0..200 {
        let (submission, outcome) = acquire(&embedded, "k");
        submission.cancel();
        submission.cancel();
        assert!(only(&outcome).is_none());
    }
    drop(held);
    assert!(only(&acquire(&embedded, "k").1).unwrap().is_ok());
    embedded.close();
}

/// Else the lock would go to a waiter who has left, and be free only when the server hears that.
#[tokio::test]
async fn a_cancel_comes_before_the_release_that_follows_it() {
    let server = Scripted::bind().await;
    let embedded = Embedded::start(TicketBroker::builder().address(&server.address)).unwrap();
    let (_submission, held) = acquire(&embedded, "k");
    let mut peer = server.accept_leading().await;
    let owner = peer.next_acquire().await;
    peer.grant(owner, 7, 60_000, "k").await;
    let held = only(&held).unwrap().unwrap();
    let (waits, _outcome) = acquire(&embedded, "k");
    let owner = peer.next_acquire().await;

    // The broker's thread is busy, and finds both at once.
    let (idle, busy) = mpsc::channel::<()>();
    embedded.run(move |_| _ = busy.recv());
    waits.cancel();
    embedded.submit(held.release(), drop);
    drop(idle);
    assert_eq!(peer.next().await, Asked::Cancel { owner, key: "k".to_owned() });
    assert_eq!(peer.next_release().await, 7);
    peer.released(7, "k").await;
}

#[test]
fn jobs_run_in_their_order_and_begin_what_they_like() {
    let server = LockServer::start();
    // A single address would have two connections, and there is no order between them.
    let addresses = [server.address.clone(), free_addr().to_string()];
    let embedded = Embedded::start(TicketBroker::builder().addresses(addresses)).unwrap();
    // What waits for a session has no order.
    block_on(embedded.broker().wait_ready(TIMEOUT)).unwrap();
    let begin = |keys: [&'static str; 2]| {
        let (told, outcomes) = mpsc::channel();
        let broker = embedded.broker().clone();
        embedded.run(move |here| {
            for key in keys {
                let told = told.clone();
                here.begin(broker.acquire(key, secs(60), secs(60)), move |outcome| {
                    told.send((key, outcome)).unwrap();
                });
            }
        });
        outcomes
    };
    let (first, second) = (begin(["a", "b"]), begin(["c", "a"]));
    let mut held: Vec<_> = first.iter().map(|(key, outcome)| (key, outcome.unwrap().unwrap())).collect();
    held.sort_by_key(|(key, _)| *key);
    assert_eq!(held.iter().map(|(key, _)| *key).collect::<Vec<_>>(), ["a", "b"]);
    let (key, outcome) = second.recv_timeout(TIMEOUT).unwrap();
    assert!(key == "c" && outcome.unwrap().is_ok(), "that of {key}");
    drop(held);
    assert!(second.recv_timeout(TIMEOUT).unwrap().1.unwrap().is_ok());
    // One that panics harms nobody else.
    embedded.run(|_| panic!("a job's own mistake"));
    assert!(begin(["d", "e"]).iter().all(|(_, outcome)| outcome.unwrap().is_ok()));
    // What nobody can run any more is dropped, and tells that by it.
    embedded.close();
    assert!(begin(["f", "g"]).recv_timeout(TIMEOUT).is_err());
}

/// Whoever should ring may be busy, or gone.
#[test]
fn what_is_submitted_for_soon_begins_though_nobody_wakes_the_thread() {
    let server = LockServer::start();
    let embedded = start(&server);
    for round in 0..50 {
        // One that comes to a thread at rest, one that follows at once, and one while the thread still looks.
        for pause in [0, 0, round % 5] {
            thread::sleep(Duration::from_millis(pause));
            let (told, outcome) = mpsc::channel();
            let acquire = embedded.broker().acquire("k", secs(60), secs(60));
            let _submission = embedded.submit_soon(acquire, move |outcome| told.send(outcome).unwrap());
            drop(only(&outcome).unwrap().unwrap());
        }
    }
    embedded.close();
}

#[test]
fn a_close_tells_every_submission_once() {
    let server = LockServer::start();
    let embedded = start(&server);
    let held = only(&acquire(&embedded, "k").1).unwrap().unwrap();
    let waiting: Vec<_> = (0..100).map(|_| acquire(&embedded, "k")).collect();
    embedded.close();
    for (_submission, outcome) in &waiting {
        let ended = only(outcome).unwrap().unwrap_err();
        assert!(ended.is_closed() || ended.is_indeterminate(), "{ended}");
    }
    let (_late, outcome) = acquire(&embedded, "k");
    assert!(only(&outcome).is_none_or(|ended| ended.unwrap_err().is_closed()));
    drop(held);
}

#[test]
fn a_callback_may_close_the_broker_and_submit_again() {
    let server = LockServer::start();
    let embedded = start(&server);
    let (told, outcome) = mpsc::channel();
    let again = embedded.clone();
    embedded.submit(embedded.broker().acquire("k", secs(60), secs(60)), move |first| {
        assert!(again.is_own_thread());
        let broker = again.broker().clone();
        let ready = async move { broker.wait_ready(secs(60)).await };
        again.submit(ready, move |ready| told.send(ready).unwrap());
        drop(first);
        again.close();
    });
    // It ends, whichever comes first.
    let _ = outcome.recv_timeout(TIMEOUT).unwrap();
    assert!(!embedded.is_own_thread() && !embedded.is_inherited());
    embedded.close();
}
