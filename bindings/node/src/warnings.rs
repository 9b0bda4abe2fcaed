//! The core's log warnings.
//!
//! A log event does not identify its client. All clients therefore share one queue, and the first to wake
//! drains it, so that each warning is emitted once.

use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};

use napi_derive::napi;
use ticketing::bridge::{Event, Level, LogTopic, Queue};

use crate::waker::Waker;

static WAKERS: Mutex<Vec<Weak<Waker>>> = Mutex::new(Vec::new());

static QUEUE: LazyLock<Queue> = LazyLock::new(|| {
    Queue::with_callback(|| {
        let wakers = WAKERS.lock().unwrap_or_else(PoisonError::into_inner);
        wakers.iter().filter_map(Weak::upgrade).for_each(|waker| waker.wake());
    })
});

/// Wakes `waker` when there are warnings, until it is dropped.
pub(crate) fn subscribe(waker: &Arc<Waker>) {
    QUEUE.subscribe_to_logs(Level::WARN);
    let mut wakers = WAKERS.lock().unwrap_or_else(PoisonError::into_inner);
    wakers.retain(|waker| waker.strong_count() > 0);
    wakers.push(Arc::downgrade(waker));
}

/// Removes the oldest warning that is not routine, and returns its code and its message.
#[napi(catch_unwind)]
#[must_use]
pub fn take_warning() -> Option<(&'static str, String)> {
    loop {
        let Event::Log { topic, message, .. } = QUEUE.drain(1).pop()? else { return None };
        match topic {
            LogTopic::Routine => {}
            LogTopic::Election => return Some(("TICKETING_ELECTION", message)),
            LogTopic::Other => return Some(("TICKETING_CLIENT", message)),
        }
    }
}
