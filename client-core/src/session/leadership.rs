//! Leader notices and their effect on a session.

use crate::system::clock::MILLISECOND;

/// A server's report of the leader's address, which is empty if unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaderNotice {
    /// `L`: this address is the leader.
    Leader(Box<str>),
    /// `M`: the sender is not the leader; this address may be.
    Moved(Box<str>),
}

/// The status of one session's server, derived from the notices of all servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LeaderStatus {
    /// No open session names another leader.
    #[default]
    Undisputed,
    /// Another leader has been reported, but this server may still be the leader.
    Disputed,
    /// Another server is the leader. Unsent requests are rerouted, and sent ones time out soon.
    Elsewhere,
}

/// How long after an `M` a renewal, release or verify may still get its own response.
const REDIRECT_GRACE: u64 = 100 * MILLISECOND;

/// Tracks `M` frames, which do not identify a request.
///
/// A non-leader sends `M` after the `B` of each acquire and the `F` of each observation, and instead of the
/// response to a renewal, release, declaration or verify. However, a `B` sent before the server stepped down
/// has no `M`, and a release that arrived in time gets its normal response. Unanswered requests are therefore
/// rerouted once there is an `M` for each of them, or at the latest after a grace period.
#[derive(Debug, Default)]
pub(super) struct Redirects {
    /// Number of `M` frames not attributed to an acquire or observation.
    pub(super) count: usize,
    pub(super) has_new: bool,
    /// End of the grace period.
    until: Option<u64>,
}

impl Redirects {
    /// Starts the grace period if a new `M` has arrived. Returns whether it has started.
    pub(super) fn start_grace(&mut self, now: u64) -> bool {
        if std::mem::take(&mut self.has_new) {
            self.until.get_or_insert(now + REDIRECT_GRACE);
        }
        self.until.is_some()
    }

    pub(super) fn is_due(&self, now: u64) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    pub(super) fn next_deadline(&self) -> u64 {
        self.until.unwrap_or(u64::MAX)
    }
}
