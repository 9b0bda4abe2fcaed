//! Rate-limits the log lines about rejected clients to one per kind every 10 seconds.

use std::sync::atomic::{AtomicU64, Ordering};

use ticketing_engine::{Nanos, SECOND};

/// The minimum time between two lines of one kind. Clients can reconnect at any rate.
const INTERVAL: Nanos = 10 * SECOND;

/// The kind of a rejection. Each has its own rate limit, so a flood of one kind does not hide another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RejectionKind {
    TooMany,
    Tls,
    /// The client did not respond to the greeting.
    HandshakeTimeout,
    /// The client's response was wrong.
    AuthFailed,
    /// The client's certificate is valid, but does not identify a credential.
    UnmatchedSan,
    TenantConnections,
    /// A request lacked a right.
    Denied,
    /// A reload removed an open session's credential.
    Revoked,
}

/// The time of the last log line for each kind.
#[derive(Debug, Default)]
pub(crate) struct RejectionLog {
    too_many: AtomicU64,
    tls: AtomicU64,
    handshake_timeout: AtomicU64,
    auth_failed: AtomicU64,
    unmatched_san: AtomicU64,
    tenant_connections: AtomicU64,
    denied: AtomicU64,
    revoked: AtomicU64,
}

impl RejectionLog {
    /// Whether another line of this kind may be logged now.
    pub(crate) fn is_due(&self, kind: RejectionKind, now: Nanos) -> bool {
        let last = match kind {
            RejectionKind::TooMany => &self.too_many,
            RejectionKind::Tls => &self.tls,
            RejectionKind::HandshakeTimeout => &self.handshake_timeout,
            RejectionKind::AuthFailed => &self.auth_failed,
            RejectionKind::UnmatchedSan => &self.unmatched_san,
            RejectionKind::TenantConnections => &self.tenant_connections,
            RejectionKind::Denied => &self.denied,
            RejectionKind::Revoked => &self.revoked,
        };
        let now = now.max(1);
        let due = |last| (last == 0 || now.saturating_sub(last) >= INTERVAL).then_some(now);
        last.try_update(Ordering::Relaxed, Ordering::Relaxed, due).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_rate_limited_independently() {
        let log = RejectionLog::default();
        for kind in [
            RejectionKind::TooMany,
            RejectionKind::Tls,
            RejectionKind::HandshakeTimeout,
            RejectionKind::AuthFailed,
        ] {
            assert!(log.is_due(kind, SECOND), "{kind:?}");
            assert!(!log.is_due(kind, SECOND), "{kind:?} is suppressed");
        }
    }
}
