//! The time that a command gets to stop before its lease expires.

use std::time::Duration;

/// Upper limit of the default grace period.
const MAX_DEFAULT: Duration = Duration::from_secs(5);

/// The command is killed this long before lease expiry, or a fifth of the grace period if that is longer.
const MIN_KILL_MARGIN: Duration = Duration::from_millis(50);

/// When to terminate and kill the command, expressed as remaining lease time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grace(Duration);

impl Grace {
    /// The `requested` grace period, or the default for this lease.
    pub(crate) fn new(requested: Option<Duration>, lease: Duration) -> Self {
        Self(requested.unwrap_or((lease / 10).min(MAX_DEFAULT)).max(MIN_KILL_MARGIN))
    }

    /// The remaining lease time at which the command is terminated.
    pub(crate) const fn term(self) -> Duration {
        self.0
    }

    /// The remaining lease time at which SIGKILL follows.
    #[cfg(unix)]
    pub(crate) fn kill(self) -> Duration {
        (self.0 / 5).max(MIN_KILL_MARGIN)
    }
}
