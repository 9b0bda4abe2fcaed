//! Why a lock was lost.

use std::fmt;
use std::sync::Arc;

use crate::types::connection_error::{At, ConnectionError, chain};
use crate::types::message::Message;

/// Declares each reason with its name and its message.
macro_rules! loss_reasons {
    ($($(#[$doc:meta])* $reason:ident = $name:literal, $message:literal;)*) => {
        /// Why a lock was lost. See [`Kept::loss_reason`](crate::Kept::loss_reason).
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum LossReason {
            $($(#[$doc])* $reason,)*
        }

        impl LossReason {
            /// Returns the name of the reason, which is the same in every language.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$reason => $name,)*
                }
            }

            pub(crate) fn message(self) -> Message {
                Message::new(match self {
                    $(Self::$reason => $message,)*
                })
            }
        }
    };
}

loss_reasons! {
    /// The time limit that was passed to `keep` is reached.
    TimeLimit = "time_limit", "the keep time limit was reached; raise or omit keep, or with a keep of 0, raise the lease";
    /// The server declined to extend the lease, usually because of its `--max-hold`.
    RenewalRejected = "renewal_rejected",
        "the server rejected the renewal (check its --max-hold, or --max-leader-hold for a leader)";
    /// No renewal was confirmed in time: the server was unreachable, or this process was paused.
    RenewalUnconfirmed = "renewal_unconfirmed", "no renewal was confirmed in time";
    /// The server no longer has this grant, for example because another client released it by its token.
    NotHeld = "not_held", "the server reported that the lock is no longer held";
    /// A stop request: the client is closing, the elector is stopping, or the block was cancelled. From a
    /// [loss-only](crate::Kept::loss_only) monitor: the client has closed, and no longer renews the lock.
    Closed = "closed", "the client was closed, or a stop was requested";
    /// The lease is about to expire, and is not auto-renewed.
    LeaseExpiring = "lease_expiring",
        "the lease is expiring and is not auto-renewed; use `hold`, or use `keep` or a longer lease";
    /// An operator released the lock by force, and another client may already hold it. A holder that misses
    /// the server's notice gets [`NotHeld`](Self::NotHeld) at its next renewal instead.
    Revoked = "revoked", "an operator released the lock by force";

    // Java programs can match the names exhaustively, so only the message has the finer cause.

    /// The server denied the renewal, because the client's credential has lost its right to the key. Its
    /// [name](Self::as_str) is `renewal_rejected`.
    RenewalDenied = "renewal_rejected",
        "renewal denied: the client's credential has lost its right to this key";
    /// The client could not reconnect to renew, because its secret or certificate was revoked or has expired. Its
    /// [name](Self::as_str) is `renewal_unconfirmed`.
    CredentialRejected = "renewal_unconfirmed",
        "cannot renew: the client's credential was revoked or has expired, or the server now requires one";
}

impl fmt::Display for LossReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.message().fmt(f)
    }
}

impl LossReason {
    /// Whether failed connections can cause a loss with this reason.
    pub(crate) const fn is_unconfirmed_renewal(self) -> bool {
        matches!(self, Self::RenewalUnconfirmed | Self::CredentialRejected)
    }
}

/// The reason of a loss, with the details that only its message has.
#[derive(Debug)]
pub(crate) struct LossCause {
    pub(crate) reason: LossReason,
    /// Why the client had no session on which to renew the lease.
    pub(crate) connection_error: Option<Arc<At<ConnectionError>>>,
}

impl LossCause {
    pub(crate) fn message(&self) -> Message {
        let message = self.reason.message();
        match &self.connection_error {
            Some(error) => message.text("; last connection error: ").text(chain(error.as_ref())),
            None => message,
        }
    }
}

impl From<LossReason> for LossCause {
    fn from(reason: LossReason) -> Self {
        Self { reason, connection_error: None }
    }
}
