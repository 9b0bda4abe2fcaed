//! When a client could reach a leader with a quorum. This decides whether a loss was needless.

use std::ops::Range;

use crate::time::Time;

#[derive(Debug, Default)]
pub(crate) struct Availability {
    periods: Vec<Range<Time>>,
    /// The last period continues.
    is_available: bool,
    /// The last time at which a fault may have kept the client from a leader that others could reach.
    pub(crate) disturbed_at: Time,
}

impl Availability {
    pub(crate) fn sample(&mut self, now: Time, is_available: bool) {
        match self.periods.last_mut() {
            Some(last) if is_available && self.is_available => last.end = now,
            _ if is_available => self.periods.push(now..now),
            _ => {}
        }
        self.is_available = is_available;
    }

    /// A fault affects the client or its connections.
    pub(crate) fn disturb(&mut self, now: Time) {
        self.sample(now, false);
        self.disturbed_at = now;
    }

    /// The longest uninterrupted availability after `since`.
    pub(crate) fn longest_since(&self, since: Time) -> Time {
        let recent = self.periods.iter().rev().take_while(|period| period.end > since);
        recent.map(|period| period.end - period.start.max(since)).max().unwrap_or(0)
    }
}
