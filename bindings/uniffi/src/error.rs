//! The exported error type.

use ticketing::ErrorKind;
use ticketing::embed::message;

/// Declares the error enum. The compiler checks that `kinds` matches the core's `ErrorKind` exactly.
macro_rules! ticket_error {
    (
        kinds: { $($(#[doc = $about:tt])* $kind:ident,)* }
        binding_only: { $($(#[doc = $other_about:tt])* $other:ident,)* }
    ) => {
        /// A failed request. Each variant calls for a different reaction from the caller.
        #[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, uniffi::Error)]
        pub enum TicketError {
            $(
                $(#[doc = $about])*
                #[error("{reason}")]
                $kind {
                    /// The error message, including its context and causes.
                    reason: String,
                    /// The requested key, if it was valid.
                    key: Option<String>,
                    /// The owner ID of the acquire, as known to the server.
                    owner: Option<u64>,
                    /// The fencing token passed to the renewal or release.
                    token: Option<u64>,
                },
            )*
            $(
                $(#[doc = $other_about])*
                #[error("{reason}")]
                $other {
                    /// The error message, including its context.
                    reason: String,
                    /// The requested key, if known.
                    key: Option<String>,
                    /// The owner ID of the acquire, if known.
                    owner: Option<u64>,
                    /// The fencing token, if any.
                    token: Option<u64>,
                },
            )*
        }

        impl From<&ticketing::TicketError> for TicketError {
            fn from(error: &ticketing::TicketError) -> Self {
                let reason = message(error);
                let (key, owner, token) = (error.key().map(str::to_owned), error.owner(), error.token());
                match error.kind() {
                    $(ErrorKind::$kind => Self::$kind { reason, key, owner, token },)*
                }
            }
        }
    };
}

ticket_error! {
    kinds: {
        /// The wait timed out in the queue. The lock was not acquired.
        Timeout,
        /// The server rejected the request because it reached a limit or is not the leader. The lock was
        /// not acquired, or not renewed.
        Busy,
        /// No connection became usable in time. An acquire was not sent, so the lock was not acquired; a
        /// renewal is unconfirmed.
        NotConnected,
        /// The acquire was sent, but its outcome is unknown. Do not enter the critical section; call
        /// `verify` to resolve the outcome.
        Indeterminate,
        /// The lock was granted with too little lease time remaining and was released.
        InsufficientLease,
        /// The lock is not held with this token: the lease expired or the lock was already released.
        NotHeld,
        /// The release was not confirmed in time. The lock is released at the latest when its lease
        /// expires.
        ReleaseUnconfirmed,
        /// The server rejected the client secret.
        Auth,
        /// TLS setup failed or the certificate is not trusted.
        Tls,
        /// The server does not belong to the expected fencing domain.
        WrongDomain,
        /// An argument is invalid; nothing was sent.
        InvalidInput,
        /// This client has too many pending requests; nothing was sent.
        ClientCapacity,
        /// The client is closed.
        Closed,
        /// The server does not support the required protocol extension.
        Unsupported,
    }
    binding_only: {
        /// The acquire was cancelled.
        Cancelled,
        /// The object was inherited from the parent process across a fork. Create a new client in each
        /// child.
        Forked,
        /// This library panicked, which is a bug. The outcome of the request is unknown.
        Internal,
    }
}

impl From<ticketing::TicketError> for TicketError {
    fn from(error: ticketing::TicketError) -> Self {
        Self::from(&error)
    }
}

/// A failed renewal or release of one or more locks.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) first: TicketError,
    /// Errors for other locks in the same call.
    pub(crate) others: Vec<TicketError>,
}

impl From<TicketError> for Failure {
    fn from(first: TicketError) -> Self {
        Self { first, others: Vec::new() }
    }
}

impl From<ticketing::TicketError> for Failure {
    fn from(error: ticketing::TicketError) -> Self {
        let others = error.others().iter().map(TicketError::from).collect();
        Self { first: error.into(), others }
    }
}

impl From<Failure> for TicketError {
    /// For single-lock calls, where `others` is empty.
    fn from(failure: Failure) -> Self {
        failure.first
    }
}

/// Builds an error without a key, owner or token.
macro_rules! plain {
    ($kind:ident, $reason:expr) => {
        Self::$kind { reason: $reason.into(), key: None, owner: None, token: None }
    };
}

impl TicketError {
    pub(crate) fn invalid(reason: impl Into<String>) -> Self {
        plain!(InvalidInput, reason)
    }

    pub(crate) fn cancelled() -> Self {
        plain!(Cancelled, "the acquire was cancelled")
    }

    pub(crate) fn forked() -> Self {
        plain!(
            Forked,
            "this object belongs to the parent process: connections do not survive a fork; \
             create a new broker in each child"
        )
    }

    /// The error for a request that was dropped without a result, by a panic or a shutdown.
    pub(crate) fn no_result() -> Self {
        if std::thread::panicking() {
            plain!(
                Internal,
                "the client panicked (this is a bug); if the request was an acquire, its outcome is unknown"
            )
        } else {
            plain!(Closed, "client is closed")
        }
    }

    #[cfg(unix)]
    pub(crate) fn no_descriptor(error: &std::io::Error) -> Self {
        plain!(ClientCapacity, format!("no file descriptor available for the request: {error}"))
    }
}
