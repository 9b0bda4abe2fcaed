//! Everything that can go wrong with a connection, in detail, for people.

use std::error::Error as StdError;
use std::fmt;
use std::io;
use std::sync::Arc;

use ticketing_inputs::Invisible;
use ticketing_protocol::handshake::{BadHandshake, Domain};
use ticketing_protocol::{Malformed, Reason};

use crate::error_kind::ErrorKind;

/// Why a connection could not be opened, or ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    #[error("the name cannot be resolved")]
    Resolve(#[source] io::Error),
    #[error("the name has no address")]
    NoAddress,
    #[error("cannot connect")]
    Connect(#[source] io::Error),
    #[error("no {0} within 5 s")]
    Late(Stage),
    #[error("no {0} so far")]
    NotYet(Stage),
    #[error("the server closed the connection before its {0}")]
    ClosedBefore(Stage),
    #[error(
        "TLS failed; is the certificate signed by a trusted CA, for this name, and does that port speak TLS?"
    )]
    Tls(#[source] io::Error),
    #[error("the handshake makes no sense")]
    Handshake(#[source] BadHandshake),
    #[error("the server refused the client secret: it is wrong, missing, or the server has none{}", hint(.0))]
    AuthFailed(Option<Invisible>),
    #[error("the server belongs to the fencing domain {found}, expected was {expected}")]
    WrongDomain { expected: Domain, found: DomainText },
    #[error(
        "this server and {0} do not belong together, so each grants the same locks by itself: a client needs the \
         nodes of one cluster, or one server"
    )]
    Strangers(Arc<str>),
    #[error(
        "the server runs and grants nothing yet (not_active): it waits for old leases to end, or its cluster has no \
         majority or is not initialised; its log says which"
    )]
    NotActive,
    #[error("the server ended the connection: {0}")]
    Refused(Box<str>),
    #[error("the server closed the connection")]
    Closed,
    #[error("reading or writing failed")]
    Io(#[source] io::Error),
    #[error("the server broke the protocol")]
    Malformed(#[source] Malformed),
    #[error("the server answered a request that is not pending ({0})")]
    Unsolicited(&'static str),
    #[error("no byte came for 6 s while requests were pending")]
    Silent,
    #[error("another server leads, and this one left requests without an answer")]
    Outdated,
    #[error("the connection was quiet for long, and no byte came when it was tried")]
    Gone,
    #[error("the server took no byte for 5 s")]
    Stuck,
    #[error("no answer came in time")]
    Overdue,
    #[error("it says that {0} leads")]
    Elsewhere(Box<str>, #[source] LeaderUnreachable),
    #[error("the cluster has no leader: an election is in progress, or a quorum of its nodes is unreachable")]
    NoLeader,
    #[error("nobody names that server any more")]
    Retired,
    #[error("the broker was closed")]
    Stopped,
    #[error("the runtime of the broker ended")]
    RuntimeGone,
}

/// Why there is no session with the server that leads.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LeaderUnreachable {
    #[error("that one cannot be reached from here")]
    Failed(#[source] Arc<At<ConnectionError>>),
    #[error("that one says that it does not")]
    Denied,
    #[error("that is none of the configured addresses, and no other is to be dialled")]
    NotConfigured,
    #[error("there is no connection to that one so far")]
    NotYet,
}

/// How far a connection had come.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stage {
    Connection,
    Tls,
    Greeting,
    FirstFrame,
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Connection => "connection",
            Self::Tls => "TLS handshake",
            Self::Greeting => "greeting (is that the right port, and does it want TLS?)",
            Self::FirstFrame => "first frame",
        })
    }
}

/// The domain that a server named, or none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DomainText(Option<Domain>);

impl From<Option<Domain>> for DomainText {
    fn from(domain: Option<Domain>) -> Self {
        Self(domain)
    }
}

impl fmt::Display for DomainText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(domain) => domain.fmt(f),
            None => f.write_str("(none named)"),
        }
    }
}

impl ConnectionError {
    /// What the text of an `E` frame means for us.
    pub(crate) fn refused(reason: &str) -> Self {
        match Reason::parse(reason) {
            Some(Reason::AuthFailed) => Self::AuthFailed(None),
            Some(Reason::NotActive) => Self::NotActive,
            Some(_) | None => Self::Refused(reason.into()),
        }
    }

    /// The kind of an error of configuration: no retry heals it, a person must.
    pub(crate) const fn configuration(&self) -> Option<ErrorKind> {
        match self {
            Self::AuthFailed(_) => Some(ErrorKind::Auth),
            Self::Tls(_) => Some(ErrorKind::Tls),
            Self::WrongDomain { .. } | Self::Strangers(_) => Some(ErrorKind::WrongDomain),
            Self::Resolve(_)
            | Self::NoAddress
            | Self::Connect(_)
            | Self::Late(_)
            | Self::NotYet(_)
            | Self::ClosedBefore(_)
            | Self::Handshake(_)
            | Self::NotActive
            | Self::Refused(_)
            | Self::Closed
            | Self::Io(_)
            | Self::Malformed(_)
            | Self::Unsolicited(_)
            | Self::Silent
            | Self::Gone
            | Self::Outdated
            | Self::Stuck
            | Self::Overdue
            | Self::Elsewhere(..)
            | Self::NoLeader
            | Self::Retired
            | Self::Stopped
            | Self::RuntimeGone => None,
        }
    }
}

/// What may be wrong with a secret that was refused.
fn hint(invisible: &Option<Invisible>) -> String {
    invisible.map(|invisible| format!("; {invisible}")).unwrap_or_default()
}

/// Something with the address of the server that it is about.
#[derive(Debug)]
pub(crate) struct At<T> {
    /// As it was configured, or as a server named it.
    pub address: Arc<str>,
    /// What there is to say about it.
    pub what: T,
}

impl<T: fmt::Display> fmt::Display for At<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.address, self.what)
    }
}

impl<T: std::error::Error> std::error::Error for At<T> {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.what.source()
    }
}

/// An error with all its sources, in one line.
pub(crate) fn chain(error: &dyn StdError) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(source) = next {
        text = format!("{text}: {source}");
        next = source.source();
    }
    text
}
