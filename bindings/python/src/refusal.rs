//! Errors raised by the binding itself, and the names of the exception classes.
//!
//! The classes are defined in Python. Their names are listed here so that an error kind without a class
//! fails to compile.

use pyo3::prelude::*;
use ticketing::ErrorKind;

/// A request that the binding rejects before it reaches the core.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// A value that the core's types cannot represent.
    Invalid(String),
    /// The client belongs to another process.
    Forked,
    /// The client was closed while the request was in flight.
    Closed,
    /// The ticket was already released or detached.
    Gone { key: String, token: u64 },
    /// There is no pending acquire whose queue position could be queried.
    NotWaiting,
}

impl Refusal {
    pub(crate) const fn class(&self) -> &'static str {
        match self {
            Self::Invalid(_) | Self::NotWaiting => class(ErrorKind::InvalidInput),
            Self::Forked => "TicketForked",
            Self::Closed => class(ErrorKind::Closed),
            Self::Gone { .. } => class(ErrorKind::NotHeld),
        }
    }

    pub(crate) fn message(&self) -> String {
        match self {
            Self::Invalid(message) => message.clone(),
            Self::Forked => {
                "this client belongs to the parent process: connections are not inherited across fork; \
                 create a new TicketBroker in each child"
                    .to_owned()
            }
            Self::Closed => "the client is closed".to_owned(),
            Self::Gone { key, .. } => format!("lock {key:?}: the ticket was already released or detached"),
            Self::NotWaiting => "no queue position: the acquire has not started".to_owned(),
        }
    }
}

/// Returns the name of the exception class for an error kind.
pub(crate) const fn class(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::Timeout => "TicketTimeout",
        ErrorKind::Busy => "TicketBusy",
        ErrorKind::NotConnected => "TicketNotConnected",
        ErrorKind::Indeterminate => "TicketIndeterminate",
        ErrorKind::InsufficientLease => "TicketInsufficientLease",
        ErrorKind::NotHeld => "TicketNotHeld",
        ErrorKind::ReleaseUnconfirmed => "TicketReleaseUnconfirmed",
        ErrorKind::Auth => "TicketAuthError",
        ErrorKind::Tls => "TicketTlsError",
        ErrorKind::WrongDomain => "TicketWrongDomain",
        ErrorKind::InvalidInput => "TicketInvalidInput",
        ErrorKind::ClientCapacity => "TicketClientCapacity",
        ErrorKind::Closed => "TicketClosed",
        ErrorKind::Unsupported => "TicketUnsupported",
    }
}

/// Returns the language-independent name of each error kind, with the name of its exception class.
#[pyfunction]
pub(crate) fn kinds() -> Vec<(&'static str, &'static str)> {
    ErrorKind::ALL.iter().map(|kind| (kind.as_str(), class(*kind))).collect()
}
