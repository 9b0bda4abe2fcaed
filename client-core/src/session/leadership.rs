//! What a server says about who leads, and what that means for its session.

use crate::clock::MILLISECOND;

/// A server's notice about who leads: an address, or empty for "not known".
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaderNotice {
    /// `L`: this one leads.
    Leader(Box<str>),
    /// `M`: not I; perhaps this one.
    Moved(Box<str>),
}

/// Who leads, by the notices of all servers, as far as it concerns one session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Leadership {
    /// No open session names another leader.
    #[default]
    Undisputed,
    /// Another leader is named, but this server may lead all the same.
    Disputed,
    /// Another server leads: whatever was not sent goes there, and what was sent
    /// is not waited for much longer.
    Elsewhere,
}

/// How long renewals, releases and verifies have for an answer of their own after an `M`.
const OWN_ANSWER: u64 = 100 * MILLISECOND;

/// What came of `M`, which names no request.
///
/// A server that does not lead says it behind the `B` of each acquire, and in place of
/// any answer to a renewal, a release or a verify. But a `B` may also have none, if it was said
/// while the server still led, and a release that reached it in time is answered as
/// usual. So whoever has no answer goes elsewhere as soon as there was an `M` for each,
/// and in any case after a moment.
#[derive(Debug, Default)]
pub(super) struct Redirects {
    /// `M`s that are not those of an acquire.
    pub(super) count: usize,
    pub(super) is_unreported: bool,
    /// When the moment is over.
    until: Option<u64>,
}

impl Redirects {
    /// Whether there was an `M` that may concern a request.
    pub(super) fn began(&mut self, now: u64) -> bool {
        if std::mem::take(&mut self.is_unreported) {
            self.until.get_or_insert(now + OWN_ANSWER);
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
