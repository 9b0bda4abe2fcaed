//! The times at which a session was not in an outage.

use std::ops::Range;

/// The two most recent periods without an outage. A response can arrive long after the time that it reports on, so
/// the current state alone would blame an outage that started in between. Any older time counts as an outage.
#[derive(Debug)]
pub(crate) struct Availability {
    previous: Range<u64>,
    /// When the last outage ended. `None` during an outage.
    since: Option<u64>,
}

impl Availability {
    pub(super) const fn new() -> Self {
        Self { previous: 0..0, since: Some(0) }
    }

    pub(crate) fn start_outage(&mut self, at: u64) {
        if let Some(since) = self.since.take() {
            self.previous = since..at;
        }
    }

    pub(crate) fn end_outage(&mut self, at: u64) {
        self.since.get_or_insert(at);
    }

    pub(crate) fn includes(&self, time: u64) -> bool {
        self.since.is_some_and(|since| since <= time) || self.previous.contains(&time)
    }
}
