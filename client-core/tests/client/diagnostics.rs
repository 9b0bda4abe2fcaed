//! Errors and warnings name their cause.

use std::error::Error as _;
use std::fmt::Debug;
use std::sync::mpsc::{Receiver, Sender, channel};

use futures_util::future::join_all;
use ticketing::{Block, HoldOptions, LossReason};
use ticketing_protocol::frame::Response;
use ticketing_protocol::handshake::Domain;
use tokio::time::{sleep, timeout};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, NoSubscriber};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::{Intro, Scripted};
use crate::common::simulated::{UNREACHABLE, connect, new_address};
use crate::common::{poll_once, secs};

struct Warnings(Sender<String>);

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut text = String::new();
        event.record(&mut |_: &Field, value: &dyn Debug| text += &format!("{value:?} "));
        self.0.send(text).unwrap();
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// Collects the warnings of this thread until the guards are dropped.
fn capture_warnings() -> (Receiver<String>, (DefaultGuard, Dispatch)) {
    let (sender, log) = channel();
    // With a single dispatcher, tracing would cache the lack of interest of another test's thread.
    let second = Dispatch::new(NoSubscriber::new());
    (log, (tracing::subscriber::set_default(Warnings(sender)), second))
}

/// Takes the fields of the warnings that report a loss.
fn losses(log: &Receiver<String>) -> Vec<String> {
    let losses = log.try_iter().filter(|it| it.starts_with("lock was lost"));
    losses
        .map(|it| it.trim_start_matches("lock was lost while its block was running").trim().into())
        .collect()
}

#[tokio::test(start_paused = true)]
async fn the_loss_of_a_block_that_never_polls_is_logged_once_when_it_is_declared() {
    let (log, _capture) = capture_warnings();
    for (keys, revoked, expected) in [
        (&["a"][..], None, r#""a" 7 "renewal_unconfirmed""#),
        (&["a"], Some(7), r#""a" 7 "revoked""#),
        (&["a", "b", "c"], None, r#""a" 7 "renewal_unconfirmed" "b c""#),
        (&["a", "b", "c"], Some(8), r#""b" 8 "revoked""#),
    ] {
        let server = Scripted::listen();
        let broker = connect([&server.address, UNREACHABLE]);
        let mut peer = server.accept(&Intro::complete(&server.address)).await;
        let grant = async {
            let owners = [vec![peer.next_acquire().await], peer.links.clone()].concat();
            for ((token, key), owner) in (7..).zip(keys).zip(owners) {
                peer.grant(owner, token, 30_000, key).await;
            }
        };
        let (guard, ()) = tokio::join!(broker.hold_guard_all(keys, HoldOptions::default()), grant);
        sleep(secs(1)).await;
        assert_eq!(losses(&log), [""; 0]);
        match revoked {
            Some(token) => peer.send(Response::Revoked { token }).await,
            None => sleep(secs(27)).await,
        }
        sleep(secs(1)).await;
        // The connection error starts with an address, and depends on which attempt has failed last.
        let without_error = |line: String| {
            line.split(' ').take_while(|word| !word.contains(':')).collect::<Vec<_>>().join(" ")
        };
        let logged: Vec<_> = losses(&log).into_iter().map(without_error).collect();
        assert_eq!(logged, [expected], "before the lease expires");
        guard.unwrap().release().await.unwrap_err();
        broker.close().await;
        assert_eq!(losses(&log), [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_loss_that_only_the_end_of_a_block_reveals_is_logged_once() {
    let (log, _capture) = capture_warnings();
    // The end is awaited, cancelled while its requests are in flight, or never started.
    for (is_polled, is_awaited) in [(true, true), (true, false), (false, false)] {
        for min_hold in [0, 20] {
            let server = Scripted::listen();
            let broker = connect([&server.address, UNREACHABLE]);
            let mut peer = server.accept(&Intro::complete(&server.address)).await;
            let grant = async {
                let owners = [vec![peer.next_acquire().await], peer.links.clone()].concat();
                for ((token, key), owner) in (7..).zip(["a", "b", "c"]).zip(owners) {
                    peer.grant(owner, token, 30_000, key).await;
                }
            };
            let options = HoldOptions::default().with_hold_at_least(secs(min_hold));
            let (guard, ()) = tokio::join!(broker.hold_guard_all(["a", "b", "c"], options), grant);
            let mut end = Box::pin(guard.unwrap().release());
            assert!(!is_polled || poll_once(&mut end).is_pending());
            let end = is_awaited.then_some(end).map(tokio::spawn);
            for _ in 0..3 {
                peer.next().await;
            }
            for (token, key) in [(8, "b"), (9, "c")] {
                peer.not_held(token, key).await;
                sleep(secs(1)).await;
            }
            sleep(secs(5)).await;
            assert!(end.is_none_or(|end| end.is_finished()));
            assert_eq!(losses(&log), [r#""b" 8 "not_held" "c""#], "{is_polled} {is_awaited} {min_hold}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_loss_names_the_connection_error_that_has_prevented_the_renewal() {
    const CAUSE: &str = "no renewal was confirmed in time; last connection error: ";
    let (log, _capture) = capture_warnings();
    for is_closed_first in [false, true] {
        let server = Scripted::listen();
        let broker = connect([&server.address, UNREACHABLE]);
        let mut peer = server.accept(&Intro::complete(&server.address)).await;
        let grant = async {
            let owner = peer.next_acquire().await;
            peer.grant(owner, 7, 30_000, "k").await;
        };
        let (guard, ()) = tokio::join!(broker.hold_guard("k"), grant);
        let guard = guard.unwrap();
        drop((peer, server));
        assert!(guard.monitor().lost().await);
        // The message describes the time of the loss, whatever happens to the connections afterwards.
        if is_closed_first {
            broker.close().await;
        }
        let error = guard.release().await.unwrap_err();
        assert_eq!(error.loss_reason(), Some(LossReason::RenewalUnconfirmed));
        let message = error.to_string();
        let (_, connection_error) = message.split_once(CAUSE).expect(&message);
        assert!(connection_error.contains("cannot connect") && error.source().is_none(), "{message}");
        assert!(matches!(&losses(&log)[..], [line] if line.contains(connection_error)));
    }
}

/// The other address has failed all along, but that is not why the lock is lost.
#[tokio::test(start_paused = true)]
async fn a_loss_with_another_cause_names_no_connection_error() {
    for reason in [LossReason::RenewalUnconfirmed, LossReason::TimeLimit, LossReason::Revoked] {
        let server = Scripted::listen();
        let broker = connect([&server.address, UNREACHABLE]);
        let mut peer = server.accept(&Intro::complete(&server.address)).await;
        let grant = async {
            let owner = peer.next_acquire().await;
            peer.grant(owner, 7, 3000, "k").await;
        };
        let (ticket, ()) = tokio::join!(broker.acquire("k", secs(5), secs(3)), grant);
        let ticket = ticket.unwrap();
        let section = ticket.enter().unwrap();
        ticket.keep(secs(if reason == LossReason::TimeLimit { 1 } else { 3600 })).unwrap();
        if reason == LossReason::Revoked {
            peer.send(Response::Revoked { token: 7 }).await;
        }
        // Only the unconfirmed renewal has a session with the leader, which does not respond.
        let _open = (reason == LossReason::RenewalUnconfirmed).then_some((peer, server));
        assert!(section.lost().await);
        sleep(secs(3)).await;
        let error = ticket.exit().await.unwrap_err();
        assert_eq!(error.loss_reason(), Some(reason));
        assert!(error.to_string().ends_with(&reason.to_string()), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_block_does_not_log_its_loss_again() {
    let (log, _capture) = capture_warnings();
    let server = LockServer::simulated(Behaviour::default());
    let ticket = connect([&server.address]).acquire("k", secs(5), secs(10)).await.unwrap();
    assert!(ticket.enter().unwrap().lost().await);
    assert_eq!(losses(&log), [format!(r#""k" {} "lease_expiring""#, ticket.token())]);
    ticket.exit().await.unwrap_err();
    assert_eq!(losses(&log), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn only_a_running_block_logs_a_loss() {
    let (log, _capture) = capture_warnings();
    let server = LockServer::simulated(Behaviour::default());
    let broker = connect([&server.address]);
    let unentered = broker.acquire("unentered", secs(5), secs(5)).await.unwrap();
    assert!(unentered.keep(secs(10)).unwrap().lost().await);
    let _idle = broker.acquire("idle", secs(5), secs(60)).await.unwrap();
    broker.hold("finished", async |_| ()).await.unwrap();
    timeout(secs(1), broker.hold("cancelled", |_| sleep(secs(5)))).await.unwrap_err();
    let guard = broker.hold_guard("stopped").await.unwrap();
    let finish = async {
        assert!(Block::monitor(&guard).lost().await);
        guard.release().await.unwrap();
    };
    tokio::join!(broker.close(), finish);
    assert_eq!(log.try_iter().collect::<Vec<_>>(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn waiters_share_one_warning_for_each_outage() {
    let (log, _capture) = capture_warnings();
    let count =
        || log.try_iter().filter(|it| it.starts_with("no server is") && it.contains("refused")).count();
    let address = new_address();
    let broker = connect([&address, UNREACHABLE]);
    broker.acquire("k", secs(5), secs(30)).await.unwrap_err();
    assert_eq!(count(), 0, "a short wait only returns its error");
    timeout(secs(6), join_all(["a", "b"].map(|key| broker.hold(key, async |_| ())))).await.unwrap_err();
    assert_eq!(count(), 1);

    let _queued = tokio::spawn(broker.acquire("k", secs(200), secs(30)));
    sleep(secs(20)).await;
    assert_eq!(count(), 0, "the same outage");
    let server = Scripted::listen_on(address);
    server.accept(&Intro::with_reattach(&server.address)).await.next_acquire().await;
    drop(server);
    sleep(secs(6)).await;
    assert_eq!(count(), 1, "an outage while queued");
}

#[tokio::test(start_paused = true)]
async fn busy_names_the_possible_causes_and_the_metric() {
    for is_standalone in [false, true] {
        let server = Scripted::listen();
        let (broker, name) = (connect([&server.address, UNREACHABLE]), &server.address);
        let intro =
            if is_standalone { Intro::standalone(name, Domain::default(), 1) } else { Intro::leader(name) };
        let acquire = tokio::spawn(broker.acquire("k", secs(60), secs(30)));
        let mut peer = server.accept(&intro).await;
        let owner = peer.next_acquire().await;
        peer.busy(owner, "k").await;
        let error = acquire.await.unwrap().unwrap_err();
        let text = error.to_string();
        assert!(
            error.is_busy() && text.contains("shutting down") && text.contains("ticketing_busy_"),
            "{text}"
        );
        assert_eq!(text.contains("leader"), !is_standalone, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopping_standalone_server_is_not_reported_as_a_cluster() {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let intro = Intro::standalone(&server.address, Domain([7; 16]), 1);
    let _peer = server.accept(&Intro { leader: Some(String::new()), ..intro }).await;
    let error = broker.acquire("k", secs(2), secs(30)).await.unwrap_err();
    assert!(error.source().unwrap().to_string().contains("shutdown"), "{error:?}");
}
