//! The embedded client, which runs on its own thread. Every submission completes exactly once.

use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use ticketing::embed::{Embedded, Submission, block_on};
use ticketing::{ErrorKind, Ticket, TicketBroker, TicketError};
use ticketing_test_support::free_addr;

use crate::common::lock_server::LockServer;
use crate::common::scripted::{Request, Scripted};
use crate::common::{TIMEOUT, secs};

type Outcome = Option<Result<Ticket, TicketError>>;

fn start(server: &LockServer) -> Embedded {
    Embedded::start(TicketBroker::builder().address(&server.address)).unwrap()
}

fn acquire(embedded: &Embedded, key: &str) -> (Submission, Receiver<Outcome>) {
    let (sender, outcome) = mpsc::channel();
    let acquire = embedded.broker().acquire(key, secs(60), secs(60));
    (embedded.submit(acquire, move |outcome| sender.send(outcome).unwrap()), outcome)
}

/// Returns the outcome, and asserts that no second one follows.
fn only(outcome: &Receiver<Outcome>) -> Outcome {
    let first = outcome.recv_timeout(TIMEOUT).unwrap();
    assert_eq!(outcome.recv_timeout(TIMEOUT).unwrap_err(), mpsc::RecvTimeoutError::Disconnected);
    first
}

#[test]
fn an_outcome_is_reported_once() {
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
fn a_cancelled_submission_completes_once_and_leaves_the_queue() {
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

/// Otherwise the server would grant the lock to the cancelled waiter, which delays the next grant.
#[tokio::test]
async fn a_cancel_is_sent_before_a_later_release() {
    let server = Scripted::bind().await;
    let embedded = Embedded::start(TicketBroker::builder().address(&server.address)).unwrap();
    let (_submission, held) = acquire(&embedded, "k");
    let mut peer = server.accept_leading().await;
    let owner = peer.next_acquire().await;
    peer.grant(owner, 7, 60_000, "k").await;
    let held = only(&held).unwrap().unwrap();
    let (waiter, _outcome) = acquire(&embedded, "k");
    let owner = peer.next_acquire().await;

    // Block the client thread, so that it receives the cancel and the release in one batch.
    let (idle, busy) = mpsc::channel::<()>();
    embedded.run(move |_| _ = busy.recv());
    waiter.cancel();
    embedded.submit(held.release(), drop);
    drop(idle);
    assert_eq!(peer.next().await, Request::Cancel { owner, key: "k".to_owned() });
    assert_eq!(peer.next_release().await, 7);
    peer.released(7, "k").await;
}

#[test]
fn jobs_run_in_submission_order_and_can_start_operations() {
    let server = LockServer::start();
    // A single address would get two connections, and requests are not ordered across connections.
    let addresses = [server.address.clone(), free_addr().to_string()];
    let embedded = Embedded::start(TicketBroker::builder().addresses(addresses)).unwrap();
    // Requests that wait for a session are not ordered either.
    block_on(embedded.broker().wait_ready(TIMEOUT)).unwrap();
    let begin = |keys: [&'static str; 2]| {
        let (sender, outcomes) = mpsc::channel();
        let broker = embedded.broker().clone();
        embedded.run(move |here| {
            for key in keys {
                let sender = sender.clone();
                here.begin(broker.acquire(key, secs(60), secs(60)), move |outcome| {
                    sender.send((key, outcome)).unwrap();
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
    assert!(key == "c" && outcome.unwrap().is_ok(), "unexpected outcome for {key}");
    drop(held);
    assert!(second.recv_timeout(TIMEOUT).unwrap().1.unwrap().is_ok());
    // A job that panics does not affect other jobs.
    embedded.run(|_| panic!("injected panic"));
    assert!(begin(["d", "e"]).iter().all(|(_, outcome)| outcome.unwrap().is_ok()));
    // A job that is submitted after the close is dropped, which disconnects its channel.
    embedded.close();
    assert!(begin(["f", "g"]).recv_timeout(TIMEOUT).is_err());
}

/// The caller that should wake the client thread may be busy or may have exited.
#[test]
fn submit_soon_starts_without_an_explicit_wake_up() {
    let server = LockServer::start();
    let embedded = start(&server);
    for round in 0..50 {
        // Submit to an idle thread, again immediately, and again while the thread is still polling.
        for pause in [0, 0, round % 5] {
            thread::sleep(Duration::from_millis(pause));
            let (sender, outcome) = mpsc::channel();
            let acquire = embedded.broker().acquire("k", secs(60), secs(60));
            let _submission = embedded.submit_soon(acquire, move |outcome| sender.send(outcome).unwrap());
            drop(only(&outcome).unwrap().unwrap());
        }
    }
    embedded.close();
}

#[test]
fn close_completes_every_submission_once() {
    let server = LockServer::start();
    let embedded = start(&server);
    let held = only(&acquire(&embedded, "k").1).unwrap().unwrap();
    let waiting: Vec<_> = (0..100).map(|_| acquire(&embedded, "k")).collect();
    embedded.close();
    for (_submission, outcome) in &waiting {
        let error = only(outcome).unwrap().unwrap_err();
        assert!(error.is_closed() || error.is_indeterminate(), "{error}");
    }
    let (_late, outcome) = acquire(&embedded, "k");
    assert!(only(&outcome).is_none_or(|result| result.unwrap_err().is_closed()));
    drop(held);
}

#[test]
fn a_callback_may_close_the_client_and_submit_again() {
    let server = LockServer::start();
    let embedded = start(&server);
    let (sender, outcome) = mpsc::channel();
    let handle = embedded.clone();
    embedded.submit(embedded.broker().acquire("k", secs(60), secs(60)), move |first| {
        assert!(handle.is_own_thread());
        let broker = handle.broker().clone();
        let ready = async move { broker.wait_ready(secs(60)).await };
        handle.submit(ready, move |ready| sender.send(ready).unwrap());
        drop(first);
        handle.close();
    });
    // The submission completes whether it or the close runs first.
    let _ = outcome.recv_timeout(TIMEOUT).unwrap();
    assert!(!embedded.is_own_thread() && !embedded.is_inherited());
    embedded.close();
}
