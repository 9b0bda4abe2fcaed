//! [Telemetry](crate::telemetry) events as flat records.

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, SystemTime};

use crate::system::clock::nanos;
use crate::system::fork::ForkGuard;
use crate::telemetry::{self, Event, Interval};

/// An [`Event`] in the form that every language receives. Fields that do not apply are empty or 0.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Record {
    /// `acquire`, `release`, `loss`, `connection` or `dropped`.
    pub kind: &'static str,
    /// The key, or the keys of a set.
    pub keys: Vec<String>,
    /// The fencing token of the first key.
    pub token: u64,
    /// The name of the [mode](telemetry::Mode).
    pub mode: &'static str,
    /// The outcome of an acquire, the reason of a loss, or `connected` or `disconnected`.
    pub outcome: &'static str,
    /// The start of the wait, hold or connection state, in nanoseconds since the Unix epoch.
    pub start_ns: u64,
    /// The length of the wait or hold.
    pub duration: Duration,
    /// See [`Request::with_context`](super::Request::with_context).
    pub context: String,
    /// The number of dropped events.
    pub count: u64,
}

impl From<Event> for Record {
    fn from(event: Event) -> Self {
        let unix_ns = |time: SystemTime| time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, nanos);
        let of = |kind, interval: Interval, outcome| Self {
            kind,
            keys: interval.keys.iter().map(ToString::to_string).collect(),
            token: interval.token.unwrap_or_default(),
            mode: interval.mode.as_str(),
            outcome,
            start_ns: unix_ns(interval.start),
            duration: interval.duration,
            context: interval.context.as_deref().unwrap_or_default().to_owned(),
            count: 0,
        };
        match event {
            Event::Acquire(wait, outcome) => of("acquire", wait, outcome.as_str()),
            Event::Release(hold) => of("release", hold, ""),
            Event::Loss(hold, reason) => of("loss", hold, reason.as_str()),
            Event::Connection { is_connected, at } => {
                let outcome = if is_connected { "connected" } else { "disconnected" };
                Self { kind: "connection", outcome, start_ns: unix_ns(at), ..Self::default() }
            }
            Event::Dropped(count) => Self { kind: "dropped", count, ..Self::default() },
        }
    }
}

/// A [subscription](telemetry::Subscription) that threads can share. Cheap to clone. In a forked child, an
/// inherited one is finished.
///
/// Run subscribers on a thread of their own. On a caller's thread or a completion reader, a blocked subscriber
/// would consume leases.
#[derive(Clone, Debug)]
pub struct Subscription(Arc<ForkGuard<telemetry::Subscription>>);

impl Subscription {
    pub(super) fn new(subscription: telemetry::Subscription) -> Self {
        Self(Arc::new(ForkGuard::new(subscription)))
    }

    /// Removes the oldest event. Never blocks. The event of an acquire is queued before its call completes.
    #[must_use]
    pub fn pop(&self) -> Option<Record> {
        self.0.get()?.0.pop().map(Record::from)
    }

    /// Removes the queued events. Never blocks, and returns even if other threads keep adding events.
    #[must_use]
    pub fn drain(&self) -> Vec<Record> {
        self.0.get().into_iter().flat_map(|it| it.0.drain()).map(Record::from).collect()
    }

    /// Blocks until there is an event, the subscription is finished, or the timeout elapses.
    pub fn wait(&self, timeout: Option<Duration>) {
        self.0.get().inspect(|it| it.0.wait(timeout.unwrap_or(Duration::MAX)));
    }

    /// Wakes `waker` now, whenever the queue stops being empty, and at the end of the subscription.
    pub fn set_waker(&self, waker: Waker) {
        self.0.get().inspect(|it| it.0.set_waker(waker.clone()));
        waker.wake();
    }

    /// Unsubscribes, and wakes the reader. Queued events remain readable.
    pub fn close(&self) {
        self.0.get().inspect(|it| it.0.close());
    }

    /// Whether the subscription or its client is closed, and no event remains.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.0.get().is_none_or(|it| it.0.is_finished())
    }
}
