//! Measures waits and holds, and publishes them to a client's subscribers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use super::event::{Event, Interval, Mode, Outcome};
use super::subscription::{Inbox, Subscription};
use crate::system::mutex::Mutex;
use crate::types::error_kind::ErrorKind;
use crate::types::loss_reason::LossReason;

tokio::task_local! {
    static CONTEXT: Arc<str>;
}

/// Attaches `context` to the events of every acquire that starts inside `future`, and to those of its grant.
///
/// The client does not interpret or send it. With a W3C `traceparent`, a subscriber can record an acquire as a
/// child of the caller's span.
pub fn with_context<F: Future>(context: Arc<str>, future: F) -> impl Future<Output = F::Output> {
    CONTEXT.scope(context, future)
}

/// The subscribers of one client.
#[derive(Debug)]
pub(crate) struct Subscribers {
    /// Whether there is an inbox. If not, an acquire reads nothing else.
    is_active: AtomicBool,
    /// Copied on write, so that no subscriber is woken under the mutex.
    inboxes: Mutex<Arc<Vec<Arc<Inbox>>>>,
    now: fn() -> u64,
}

impl Subscribers {
    pub(crate) fn new(now: fn() -> u64) -> Arc<Self> {
        Arc::new(Self { is_active: AtomicBool::new(false), inboxes: Mutex::default(), now })
    }

    pub(crate) fn add(self: &Arc<Self>, is_connected: bool) -> (Subscription, Registration) {
        let inbox = Arc::new(Inbox::default());
        inbox.set_connected(is_connected);
        self.update(|inboxes| inboxes.push(Arc::clone(&inbox)));
        (Subscription(Arc::clone(&inbox)), Registration { subscribers: Arc::clone(self), inbox })
    }

    /// Starts to measure an acquire. `keys` is consumed only if there is a subscriber.
    #[inline]
    pub(crate) fn start_wait<'a>(
        self: &Arc<Self>,
        mode: Mode,
        keys: impl IntoIterator<Item = &'a str>,
    ) -> WaitRecorder {
        let is_active = self.is_active.load(Ordering::Relaxed);
        WaitRecorder(is_active.then(|| Stopwatch::start(self, mode, &mut keys.into_iter())))
    }

    fn publish(&self, event: &Event) {
        let inboxes = Arc::clone(&self.inboxes.lock());
        inboxes.iter().for_each(|inbox| inbox.push(event.clone()));
    }

    fn update(&self, change: impl FnOnce(&mut Vec<Arc<Inbox>>)) {
        let mut inboxes = self.inboxes.lock();
        change(Arc::make_mut(&mut inboxes));
        self.is_active.store(!inboxes.is_empty(), Ordering::Relaxed);
    }
}

/// The client's end of a subscription. Dropping it ends the subscription, also if the runtime shuts down.
pub(crate) struct Registration {
    subscribers: Arc<Subscribers>,
    pub(crate) inbox: Arc<Inbox>,
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.subscribers.update(|inboxes| inboxes.retain(|inbox| !Arc::ptr_eq(inbox, &self.inbox)));
        self.inbox.set_connected(false);
        self.inbox.close();
    }
}

/// An interval that has not ended.
#[derive(Debug)]
struct Stopwatch {
    subscribers: Arc<Subscribers>,
    interval: Interval,
    started_at: u64,
}

impl Stopwatch {
    #[cold]
    fn start(subscribers: &Arc<Subscribers>, mode: Mode, keys: &mut dyn Iterator<Item = &str>) -> Box<Self> {
        let interval = Interval {
            keys: keys.map(Arc::from).collect(),
            token: None,
            mode,
            start: SystemTime::now(),
            duration: Duration::ZERO,
            context: CONTEXT.try_with(Arc::clone).ok(),
        };
        Box::new(Self { subscribers: Arc::clone(subscribers), interval, started_at: (subscribers.now)() })
    }

    fn now(&self) -> u64 {
        (self.subscribers.now)()
    }

    #[cold]
    fn publish(&self, event: impl FnOnce(Interval) -> Event) {
        let duration = Duration::from_nanos(self.now().saturating_sub(self.started_at));
        self.subscribers.publish(&event(Interval { duration, ..self.interval.clone() }));
    }
}

/// Measures one acquire, if it started with a subscriber. Dropping it reports a cancellation.
#[derive(Debug, Default)]
pub(crate) struct WaitRecorder(Option<Box<Stopwatch>>);

impl WaitRecorder {
    /// Reports the grant, and starts to measure its hold.
    #[inline]
    pub(crate) fn acquired(&mut self, token: u64) -> Option<Box<HoldRecorder>> {
        self.0
            .as_ref()?
            .publish(|wait| Event::Acquire(Interval { token: Some(token), ..wait }, Outcome::Acquired));
        self.start_hold(token)
    }

    /// Starts to measure the hold without reporting the wait.
    pub(crate) fn start_hold(&mut self, token: u64) -> Option<Box<HoldRecorder>> {
        let mut stopwatch = *self.0.take()?;
        stopwatch.interval.token = Some(token);
        (stopwatch.interval.start, stopwatch.started_at) = (SystemTime::now(), stopwatch.now());
        Some(Box::new(HoldRecorder { stopwatch, is_lost: false.into(), has_ended: false.into() }))
    }

    pub(crate) fn failed(&mut self, kind: ErrorKind) {
        if let Some(stopwatch) = self.0.take() {
            stopwatch.publish(|wait| Event::Acquire(wait, Outcome::Failed(kind)));
        }
    }
}

impl Drop for WaitRecorder {
    #[inline]
    fn drop(&mut self) {
        if let Some(stopwatch) = &self.0 {
            stopwatch.publish(|wait| Event::Acquire(wait, Outcome::Cancelled));
        }
    }
}

/// Measures the hold of one acquire, and reports each event only once.
#[derive(Debug)]
pub(crate) struct HoldRecorder {
    stopwatch: Stopwatch,
    is_lost: AtomicBool,
    has_ended: AtomicBool,
}

impl HoldRecorder {
    /// Reports a loss during the hold. A renewal that fails after the release is not one.
    pub(crate) fn lost(&self, reason: LossReason) {
        if !self.has_ended.load(Ordering::Acquire) {
            self.was_lost(reason);
        }
    }

    /// Reports a loss, even if the hold has ended since.
    pub(crate) fn was_lost(&self, reason: LossReason) {
        if !self.is_lost.swap(true, Ordering::AcqRel) {
            self.stopwatch.publish(|hold| Event::Loss(hold, reason));
        }
    }

    pub(crate) fn end(&self) {
        if !self.has_ended.swap(true, Ordering::AcqRel) {
            self.stopwatch.publish(Event::Release);
        }
    }
}

impl Drop for HoldRecorder {
    fn drop(&mut self) {
        // A close can take a lock from its ticket before the recorder is attached.
        self.end();
    }
}
