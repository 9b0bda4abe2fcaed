//! The acquires that wait for a session, in call order.
//!
//! Their tasks wake in any order, and some may not be polled for a long time. So the first acquire that finds a
//! session sends them all. Each entry holds a quota permit, which bounds the backlog.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use super::directory::Route;
use crate::system::mutex::Mutex;

type Submit = Box<dyn FnOnce(&Route) + Send>;

#[derive(Default)]
pub(crate) struct Backlog {
    entries: Mutex<BTreeMap<u64, Submit>>,
    /// Keeps the mutex off the hot path.
    needs_flush: AtomicBool,
}

impl Backlog {
    /// Adds an acquire with its unique position in the call order.
    pub(crate) fn push(&self, position: u64, submit: Submit) {
        let mut entries = self.entries.lock();
        entries.insert(position, submit);
        self.needs_flush.store(true, Ordering::Release);
    }

    pub(crate) fn contains(&self, position: u64) -> bool {
        self.entries.lock().contains_key(&position)
    }

    /// Removes an acquire. Returns `false` if it has been submitted.
    pub(crate) fn withdraw(&self, position: u64) -> bool {
        let entry = self.entries.lock().remove(&position);
        entry.is_some()
    }

    /// Submits every acquire if the route has a session.
    #[inline]
    pub(crate) fn flush(&self, route: &Route) {
        if self.needs_flush.load(Ordering::Acquire) && !route.handles.is_empty() {
            // Held throughout, so that a later acquire on another thread waits.
            let mut entries = self.entries.lock();
            std::mem::take(&mut *entries).into_values().for_each(|submit| submit(route));
            self.needs_flush.store(false, Ordering::Release);
        }
    }
}

impl fmt::Debug for Backlog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backlog").finish_non_exhaustive()
    }
}
