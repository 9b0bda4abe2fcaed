//! Errors and warnings name their cause.

use std::error::Error as _;
use std::fmt::Debug;
use std::sync::mpsc::{Sender, channel};

use futures_util::future::join_all;
use ticketing_protocol::handshake::Domain;
use tokio::time::{sleep, timeout};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

use crate::common::scripted::{Intro, Scripted};
use crate::common::secs;
use crate::common::simulated::{UNREACHABLE, connect, new_address};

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

#[tokio::test(start_paused = true)]
async fn waiters_share_one_warning_for_each_outage() {
    let (sender, log) = channel();
    // With a single dispatcher, tracing would cache the lack of interest of another test's thread.
    let _second = Dispatch::new(NoSubscriber::new());
    let _subscribed = tracing::subscriber::set_default(Warnings(sender));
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
