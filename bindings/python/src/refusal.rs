//! What the binding refuses by itself, and the names of the exceptions.
//!
//! The exceptions are classes of Python. Here they have only their names, so
//! that a kind without a class does not compile.

use pyo3::prelude::*;
use ticketing::ErrorKind;

/// What the binding refuses by itself, since it never gets as far as the core.
#[derive(Debug)]
pub(crate) enum Refusal {
    /// A value that the types of the core cannot hold.
    Invalid(String),
    /// The broker belongs to another process.
    Forked,
    /// The broker was closed under the request.
    Closed,
    /// The ticket was released or detached before.
    Gone { key: String, token: u64 },
    /// There is no acquire under way whose place could be asked for.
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

/// The name of the exception class of each kind.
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

/// Each kind by its shared name, and the name of its exception class.
#[pyfunction]
pub(crate) fn kinds() -> Vec<(&'static str, &'static str)> {
    ErrorKind::ALL.iter().map(|kind| (kind.as_str(), class(*kind))).collect()
}
