//! Why a request did not end as asked.

use ticketing::ErrorKind;
use ticketing::embed::message;

/// Declares the error. The kinds are those of the client core: the compiler compares them both ways.
macro_rules! ticket_error {
    (
        kinds: { $($(#[doc = $about:tt])* $kind:ident,)* }
        besides: { $($(#[doc = $other_about:tt])* $other:ident,)* }
    ) => {
        /// Why a request did not end as asked: one case for each next step that a caller may take.
        #[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, uniffi::Error)]
        pub enum TicketError {
            $(
                $(#[doc = $about])*
                #[error("{reason}")]
                $kind {
                    /// What happened where, with each cause.
                    reason: String,
                    /// The key that was asked for, if it was a legal one.
                    key: Option<String>,
                    /// The owner number of the acquire, as the server knows it.
                    owner: Option<u64>,
                    /// The fencing token that a renewal or a release named.
                    token: Option<u64>,
                },
            )*
            $(
                $(#[doc = $other_about])*
                #[error("{reason}")]
                $other {
                    /// What happened where.
                    reason: String,
                    /// The key that was asked for, where that is known.
                    key: Option<String>,
                    /// The owner number of the acquire, where that is known.
                    owner: Option<u64>,
                    /// The fencing token, where there is one.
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
        /// The wait ran out in the queue. Not acquired.
        Timeout,
        /// The server said no: it is at a limit, or does not lead now. Not acquired, or not renewed.
        Busy,
        /// No usable connection in time. Not acquired: nothing was sent. Or not known to be renewed.
        NotConnected,
        /// The acquire was sent and its outcome is unknown. Do not enter the critical section;
        /// verifying the acquire can clear it up.
        Indeterminate,
        /// The lock came with too little of its lease left, and was released.
        InsufficientLease,
        /// Not held under that token: the lease ran out, or it was released before.
        NotHeld,
        /// The release was not confirmed in time. The lease will end the lock.
        ReleaseUnconfirmed,
        /// The server refused the client secret.
        Auth,
        /// TLS could not be set up, or the certificate is not trusted.
        Tls,
        /// The server belongs to another fencing domain than the expected one.
        WrongDomain,
        /// An argument breaks a rule; nothing was sent.
        InvalidInput,
        /// Too many requests are pending in this client; nothing was sent.
        ClientCapacity,
        /// The broker is closed.
        Closed,
        /// The server does not speak the protocol extension that this needs.
        Unsupported,
    }
    besides: {
        /// The acquire was cancelled.
        Cancelled,
        /// It belongs to the process of which this one is a fork. Make a broker in each child.
        Forked,
        /// This library panicked, which is a mistake in it. The outcome of the request is unknown.
        Internal,
    }
}

impl From<ticketing::TicketError> for TicketError {
    fn from(error: ticketing::TicketError) -> Self {
        Self::from(&error)
    }
}

/// Why a renewal or a release of one lock, or of several, did not end as asked.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) first: TicketError,
    /// What went wrong with other locks in the same call.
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
    /// For one lock alone: there are no others.
    fn from(failure: Failure) -> Self {
        failure.first
    }
}

/// Makes an error that is about no lock in particular.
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

    /// Of a request that told nothing by itself.
    pub(crate) fn of_nothing() -> Self {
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
