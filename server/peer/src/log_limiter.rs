//! Rate limiting for log lines that a remote party can trigger.

use std::collections::HashMap;
use std::num::NonZeroU64;
use std::time::Duration;

use tokio::time::Instant;

/// The minimum interval between lines of one kind.
const INTERVAL: Duration = Duration::from_secs(10);

/// Allows one line of each kind every ten seconds. Kinds are static strings, so the map is bounded.
#[derive(Debug, Default)]
pub(crate) struct LogLimiter(HashMap<&'static str, LastLogged>);

#[derive(Debug)]
struct LastLogged {
    at: Instant,
    suppressed: u64,
}

impl LogLimiter {
    /// If a line of this kind may be logged now, returns the number suppressed since the last one.
    pub(crate) fn allow(&mut self, kind: &'static str, now: Instant) -> Option<u64> {
        match self.0.get_mut(kind) {
            Some(last) if now.saturating_duration_since(last.at) < INTERVAL => {
                last.suppressed += 1;
                None
            }
            last => {
                let suppressed = last.map_or(0, |last| last.suppressed);
                self.0.insert(kind, LastLogged { at: now, suppressed: 0 });
                Some(suppressed)
            }
        }
    }
}

/// A count or a node ID as a log field, which is omitted if it is zero.
pub(crate) const fn nonzero(value: u64) -> Option<NonZeroU64> {
    NonZeroU64::new(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_line_of_a_kind_in_ten_seconds() {
        let mut log_limiter = LogLimiter::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        assert_eq!(log_limiter.allow("a", at(0)), Some(0));
        assert_eq!(log_limiter.allow("a", at(1)), None);
        assert_eq!(log_limiter.allow("a", at(9)), None);
        assert_eq!(log_limiter.allow("b", at(9)), Some(0));
        assert_eq!(log_limiter.allow("a", at(10)), Some(2));
        assert_eq!(log_limiter.allow("a", at(20)), Some(0));
    }
}
