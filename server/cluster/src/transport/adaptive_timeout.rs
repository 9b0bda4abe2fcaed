//! The timeout of append requests. It doubles whenever a reachable peer times out, so that a follower
//! with an arbitrarily slow link or disk eventually catches up.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ticketing_peer::CallError;
use tokio::time::Instant;

const MAX: Duration = Duration::from_secs(250);

/// A timeout closes the connection, and the peer may then count as unreachable until the dialler's backoff has
/// elapsed. That is no evidence of an outage.
const RECONNECT_TIME: Duration = Duration::from_secs(1);

/// The timeout is reset when the peer has been fast for this long, so that a dead connection is detected promptly.
const RECOVERY_TIME: Duration = Duration::from_secs(10);

/// Clones share the same state.
#[derive(Clone, Debug)]
pub(super) struct AdaptiveTimeout {
    min: Duration,
    /// The raised timeout, and when a request was last slow.
    raised: Arc<Mutex<Option<(Duration, Instant)>>>,
}

impl AdaptiveTimeout {
    pub(super) fn new(min: Duration) -> Self {
        Self { min, raised: Arc::default() }
    }

    pub(super) fn get(&self) -> Duration {
        self.lock().map_or(self.min, |(timeout, _)| timeout)
    }

    /// Adjusts a raised timeout after the response to a request that was `sent` at that time.
    pub(super) fn succeeded(&self, now: Instant, sent: Instant) {
        let mut raised = self.lock();
        if now - sent < self.min {
            raised.take_if(|(_, since)| now >= *since + RECOVERY_TIME);
        } else if let Some((_, since)) = &mut *raised {
            *since = now;
        }
    }

    pub(super) fn is_raised(&self, timeout: Duration) -> bool {
        timeout > self.min
    }

    /// Adjusts the timeout after a request with the given timeout has failed.
    pub(super) fn failed(&self, now: Instant, timeout: Duration, error: &CallError) {
        let mut raised = self.lock();
        if *error == CallError::TimedOut {
            let current = raised.map_or(self.min, |(current, _)| current);
            *raised = Some((current.max(2 * timeout).min(MAX), now));
        } else if matches!(error, CallError::Unreachable(_)) {
            // The link is down rather than slow.
            raised.take_if(|(_, since)| now >= *since + RECONNECT_TIME);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<(Duration, Instant)>> {
        // The value is only ever replaced as a whole.
        self.raised.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_across_reconnections_and_is_reset_by_an_outage() {
        let (min, unreachable) = (Duration::from_millis(500), CallError::Unreachable("backoff".into()));
        let (timeout, mut now) = (AdaptiveTimeout::new(min), Instant::now());
        for round in 1..=12 {
            now += timeout.get();
            timeout.failed(now, timeout.get(), &CallError::TimedOut);
            timeout.failed(now + RECONNECT_TIME / 2, timeout.get(), &unreachable);
            assert_eq!(timeout.get(), MAX.min(min * (1 << round)));
        }
        timeout.failed(now + RECONNECT_TIME, timeout.get(), &unreachable);
        assert_eq!(timeout.get(), min);
    }

    #[test]
    fn it_is_reset_once_the_peer_has_been_fast_for_a_while() {
        let (min, start) = (Duration::from_millis(500), Instant::now());
        let timeout = AdaptiveTimeout::new(min);
        timeout.failed(start, min, &CallError::TimedOut);
        for (secs, latency, expected) in [(1, 0, 2), (20, 1, 2), (29, 0, 2), (30, 0, 1)] {
            let now = start + Duration::from_secs(secs);
            timeout.succeeded(now, now - latency * min);
            assert_eq!(timeout.get(), expected * min, "after {secs} s");
        }
    }
}
