//! The bounded queue between a client and one subscriber.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Condvar, MutexGuard};
use std::task::{Poll, Waker};
use std::time::{Duration, SystemTime};

use tokio::sync::SetOnce;

use super::event::Event;
use crate::system::mutex::Mutex;

const MAX_EVENTS: usize = 8192;

/// The events of one client, oldest first. Created by [`TicketBroker::subscribe`](crate::TicketBroker::subscribe).
///
/// Up to 8,192 events wait for the subscriber. Further ones are counted in [`Event::Dropped`], except that the
/// latest connection state is always delivered. A subscription does not keep its client running, and dropping it
/// unsubscribes.
#[derive(Debug)]
#[must_use = "dropping a subscription unsubscribes"]
pub struct Subscription(pub(crate) Arc<Inbox>);

impl Subscription {
    /// Waits for the next event, on any executor. Returns `None` after the last event of a closed client. This is
    /// cancel-safe.
    pub async fn recv(&mut self) -> Option<Event> {
        poll_fn(|cx| {
            self.0.set_waker(cx.waker().clone());
            match self.0.pop() {
                None if !self.0.is_finished() => Poll::Pending,
                event => Poll::Ready(event),
            }
        })
        .await
    }

    /// Like [`recv`](Self::recv), but blocks the thread.
    pub fn blocking_recv(&mut self) -> Option<Event> {
        self.0.wait(Duration::MAX);
        self.0.pop()
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.0.close();
    }
}

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    state: Mutex<State>,
    readable: Condvar,
    /// Set under the mutex.
    closed: SetOnce<()>,
}

#[derive(Debug, Default)]
struct State {
    events: VecDeque<Event>,
    /// Nonzero only while `events` is not empty.
    dropped: u64,
    /// Whether the previous event was `Dropped`. Under overload, those reports must not displace all others.
    has_reported_drops: bool,
    /// The latest connection event, while the queue is full.
    deferred: Option<Event>,
    is_connected: Option<bool>,
    waker: Option<Waker>,
}

impl Inbox {
    pub(super) fn push(&self, event: Event) {
        let mut state = self.state.lock();
        if self.closed.initialized() {
            return;
        }
        if state.events.len() < MAX_EVENTS {
            state.events.push_back(event);
        } else if !matches!(event, Event::Connection { .. }) || state.deferred.replace(event).is_some() {
            state.dropped += 1;
        }
        if state.events.len() == 1 {
            self.notify(state);
        }
    }

    /// Reports the connection state if it has changed.
    pub(crate) fn set_connected(&self, is_connected: bool) {
        let previous = self.state.lock().is_connected.replace(is_connected);
        if previous != Some(is_connected) {
            self.push(Event::Connection { is_connected, at: SystemTime::now() });
        }
    }

    pub(crate) fn pop(&self) -> Option<Event> {
        let state = &mut *self.state.lock();
        state.has_reported_drops = state.dropped > 0 && !state.has_reported_drops;
        if state.has_reported_drops {
            return Some(Event::Dropped(std::mem::take(&mut state.dropped)));
        }
        let event = state.events.pop_front();
        state.events.extend(state.deferred.take());
        event
    }

    pub(crate) fn drain(&self) -> VecDeque<Event> {
        let state = &mut *self.state.lock();
        let (mut events, dropped) = (std::mem::take(&mut state.events), std::mem::take(&mut state.dropped));
        events.extend(
            (dropped > 0).then_some(Event::Dropped(dropped)).into_iter().chain(state.deferred.take()),
        );
        events
    }

    /// Sets the waker that is woken whenever the queue stops being empty, and when it is closed.
    pub(crate) fn set_waker(&self, waker: Waker) {
        let _previous = self.state.lock().waker.replace(waker);
    }

    /// Blocks until there is an event, the queue is closed, or the timeout elapses.
    pub(crate) fn wait(&self, timeout: Duration) {
        let is_idle = |state: &mut State| state.events.is_empty() && !self.closed.initialized();
        drop(self.readable.wait_timeout_while(self.state.lock(), timeout, is_idle));
    }

    /// Rejects further events. Those in the queue remain readable.
    pub(crate) fn close(&self) {
        let state = self.state.lock();
        let _ = self.closed.set(());
        self.notify(state);
    }

    pub(crate) async fn closed(&self) {
        self.closed.wait().await;
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.closed.initialized() && self.state.lock().events.is_empty()
    }

    fn notify(&self, state: MutexGuard<'_, State>) {
        let waker = state.waker.clone();
        drop(state);
        self.readable.notify_all();
        waker.into_iter().for_each(Waker::wake);
    }
}
