//! The rejections that arrive on the socket of a session that has already closed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::session::Outcome;
use crate::system::mutex::Mutex;

/// The outcomes of acquires, by owner.
#[derive(Debug, Default)]
pub(crate) struct LateResponses {
    outcomes: Mutex<BTreeMap<u64, Outcome>>,
    is_closed: AtomicBool,
}

impl LateResponses {
    /// Stores an outcome, unless there are `max` already.
    pub(crate) fn add(&self, owner: u64, outcome: Outcome, max: usize) {
        let mut outcomes = self.outcomes.lock();
        if outcomes.len() < max {
            outcomes.insert(owner, outcome);
        }
    }

    pub(crate) fn take(&self, owner: u64) -> Option<Outcome> {
        self.outcomes.lock().remove(&owner)
    }

    /// Records that the socket has closed.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }
}
