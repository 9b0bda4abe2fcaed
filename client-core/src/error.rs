//! One opaque error with a few kinds: a kind exists only where callers act
//! differently. The details are for people, in the text and the source chain.

use std::error::Error as StdError;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use crate::broker::BrokerRef;
use crate::connection::{Claim, SessionHandle};
use crate::connection_error::{At, ConnectionError, chain};
use crate::error_kind::ErrorKind;
use crate::input::{AcquireParams, Invalid, secs};
use crate::tls::BadTls;

/// Why a request did not end as asked.
///
/// [`kind`](TicketError::kind) is what code should look at. The text, and the
/// chain of [`source`](StdError::source)s behind it, say what happened where.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
/// use std::time::Duration;
/// use ticketing::{ErrorKind, TicketBroker};
///
/// let broker = TicketBroker::connect(["127.0.0.1:5225"])?;
/// let second = Duration::from_secs(1);
/// let error = broker.acquire("two words", second, second).await.unwrap_err();
/// assert_eq!(error.kind(), ErrorKind::InvalidInput);
/// # broker.close().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # })?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct TicketError(Box<Inner>);

struct Inner {
    cause: Cause,
    key: Option<Arc<str>>,
    owner: Option<u64>,
    token: Option<u64>,
    others: Vec<TicketError>,
}

/// All that is needed to ask how an acquire went.
#[derive(Clone, Debug)]
pub(crate) struct IndeterminateAcquire {
    /// An error that lies around keeps no connection open.
    pub(crate) broker_ref: Weak<BrokerRef>,
    pub(crate) key: Arc<str>,
    pub(crate) owner: u64,
    pub(crate) params: AcquireParams,
    /// The moment before the first byte of the acquire was handed over.
    pub(crate) sent_at: u64,
    pub(crate) claim: Arc<Claim>,
    /// The session that still owes the answer of the acquire, and so cannot be asked.
    pub(crate) asked: Option<Arc<SessionHandle>>,
    /// It was wanted together with others, which were not acquired: its ticket is for nobody.
    pub(crate) is_disowned: bool,
}

/// What happened, in detail.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error("the wait ran out before its turn came")]
    Timeout,
    #[error("the server turned the acquire down: it is at a limit, or does not lead now; try again later")]
    Busy,
    #[error("there was no usable connection in time; nothing was sent")]
    NotConnected(#[source] Option<Arc<At<ConnectionError>>>),
    #[error(
        "the acquire was sent, but no answer came: its outcome is unknown, so the critical section is off limits; \
         verify can clear it up, and the lease ends it in any case"
    )]
    Indeterminate {
        #[source]
        why: Option<Arc<At<ConnectionError>>>,
        uncertain: Box<IndeterminateAcquire>,
    },
    #[error(
        "{}; it was released",
        if .left.is_zero() {
            "its lease was over before it could be used".to_owned()
        } else {
            format!("only {} of its lease was left, less than the {} that were asked for", secs(.left), secs(.wanted))
        }
    )]
    InsufficientLease { left: Duration, wanted: Duration },
    #[error("the lock is not held under that token: its lease ran out, or it was released before")]
    NotHeld,
    #[error("the release was not confirmed within 5 s; the lease will end the lock")]
    ReleaseUnconfirmed {
        #[source]
        why: Option<Arc<At<ConnectionError>>>,
        /// Whether any try of it was.
        sent: bool,
    },
    #[error(
        "the release was sent and lost its answer, and the lock is not held any more: \
         either that ended it, or its lease had run out before"
    )]
    ReleasedOrExpired,
    #[error(
        "the server does not renew the lease: the lock has been held for as long as it allows (--max-hold), \
         or a node of the cluster runs a release that does not know renewals; the lease ends as before"
    )]
    NotRenewed,
    #[error("the renewal was not confirmed within 5 s; until the next one is, the lease ends as before")]
    RenewalUnconfirmed(#[source] Option<Arc<At<ConnectionError>>>),
    #[error("no server accepts this client")]
    Refused(#[source] Arc<At<ConnectionError>>),
    #[error("TLS cannot be set up")]
    BadTls(#[source] BadTls),
    #[error("{0}")]
    Invalid(Invalid),
    #[error("{0} requests are pending already, as many as this client allows")]
    ClientCapacity(usize),
    #[error("the broker is closed")]
    Closed,
    #[error("the server does not speak extension 1 of the protocol, which this needs")]
    Unsupported,
    #[error(
        "the server renews no leases: it is of an older release, or does not offer extension 3 of the \
         protocol (--max-hold 0)"
    )]
    NoRenewals,
}

impl Cause {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Timeout => ErrorKind::Timeout,
            Self::Busy | Self::NotRenewed => ErrorKind::Busy,
            Self::NotConnected(_) | Self::RenewalUnconfirmed(_) => ErrorKind::NotConnected,
            Self::Indeterminate { .. } => ErrorKind::Indeterminate,
            Self::InsufficientLease { .. } => ErrorKind::InsufficientLease,
            Self::NotHeld => ErrorKind::NotHeld,
            Self::ReleaseUnconfirmed { .. } | Self::ReleasedOrExpired => ErrorKind::ReleaseUnconfirmed,
            Self::Refused(error) => error.what.configuration().unwrap_or(ErrorKind::NotConnected),
            Self::BadTls(_) => ErrorKind::Tls,
            Self::Invalid(_) => ErrorKind::InvalidInput,
            Self::ClientCapacity(_) => ErrorKind::ClientCapacity,
            Self::Closed => ErrorKind::Closed,
            Self::Unsupported | Self::NoRenewals => ErrorKind::Unsupported,
        }
    }

    /// The error of an acquire.
    pub(crate) fn about_acquire(self, key: &Arc<str>, owner: u64) -> TicketError {
        let key = Some(Arc::clone(key));
        TicketError(Box::new(Inner { key, owner: Some(owner), ..Inner::of(self) }))
    }

    /// The error of a renewal or a release.
    pub(crate) fn about_release(self, key: &Arc<str>, token: u64) -> TicketError {
        let key = Some(Arc::clone(key));
        TicketError(Box::new(Inner { key, token: Some(token), ..Inner::of(self) }))
    }
}

impl Inner {
    const fn of(cause: Cause) -> Self {
        Self { cause, key: None, owner: None, token: None, others: Vec::new() }
    }
}

impl From<Cause> for TicketError {
    fn from(cause: Cause) -> Self {
        Self(Box::new(Inner::of(cause)))
    }
}

impl From<Invalid> for TicketError {
    fn from(invalid: Invalid) -> Self {
        Cause::Invalid(invalid).into()
    }
}

/// A question for each kind.
macro_rules! predicates {
    ($($name:ident: $kind:ident,)*) => { $(
        #[doc = concat!("Whether it is [`ErrorKind::", stringify!($kind), "`].")]
        #[must_use]
        pub fn $name(&self) -> bool {
            self.kind() == ErrorKind::$kind
        }
    )* };
}

impl TicketError {
    /// What went wrong, as far as a caller's next step depends on it.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.cause.kind()
    }

    /// The key that was asked for, if it was a legal one.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.0.key.as_deref()
    }

    /// The owner number of the acquire, as the server knows it.
    #[must_use]
    pub fn owner(&self) -> Option<u64> {
        self.0.owner
    }

    /// The fencing token that a renewal or a release named.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        self.0.token
    }

    /// What went wrong with other locks in the same call, where it was about several; see
    /// [`Tickets`](crate::Tickets). Each of them names its key.
    #[must_use]
    pub fn others(&self) -> &[Self] {
        &self.0.others
    }

    /// The outcome of a call about several locks. That one of them was not held any more comes first: it
    /// is what a caller must know.
    pub(crate) fn of_several(outcomes: impl IntoIterator<Item = Result<(), Self>>) -> Result<(), Self> {
        let mut errors: Vec<_> = outcomes.into_iter().filter_map(Result::err).collect();
        errors.sort_by_key(|error| !error.is_not_held());
        let mut errors = errors.into_iter();
        let Some(mut first) = errors.next() else { return Ok(()) };
        first.0.others = errors.collect();
        Err(first)
    }

    /// Gives away what can be asked how it went, if that is unknown. The error can still be asked, but no
    /// ticket comes of it any more.
    pub(crate) fn disown(&mut self) -> Option<IndeterminateAcquire> {
        let Cause::Indeterminate { uncertain, .. } = &mut self.0.cause else { return None };
        uncertain.is_disowned = true;
        Some(IndeterminateAcquire::clone(uncertain))
    }

    predicates! {
        is_timeout: Timeout,
        is_busy: Busy,
        is_not_connected: NotConnected,
        is_indeterminate: Indeterminate,
        is_insufficient_lease: InsufficientLease,
        is_not_held: NotHeld,
        is_release_unconfirmed: ReleaseUnconfirmed,
        is_auth: Auth,
        is_tls: Tls,
        is_wrong_domain: WrongDomain,
        is_invalid_input: InvalidInput,
        is_client_capacity: ClientCapacity,
        is_closed: Closed,
        is_unsupported: Unsupported,
    }

    /// Whether a release that ended as [`ReleaseUnconfirmed`](ErrorKind::ReleaseUnconfirmed)
    /// may have ended the lock: it was sent, and its answer was lost.
    ///
    /// Most likely it did, and what was done under the lock was protected; where that must be
    /// certain, the fencing token in the database tells. Never so with
    /// [`NotHeld`](ErrorKind::NotHeld): that lock ended before, most likely with its lease.
    #[must_use]
    pub const fn may_have_released(&self) -> bool {
        matches!(self.0.cause, Cause::ReleaseUnconfirmed { sent: true, .. } | Cause::ReleasedOrExpired)
    }

    /// What can be asked how it went, if that is unknown.
    pub(crate) fn uncertain(&self) -> Option<&IndeterminateAcquire> {
        match &self.0.cause {
            Cause::Indeterminate { uncertain, .. } => Some(uncertain),
            Cause::Timeout
            | Cause::Busy
            | Cause::NotConnected(_)
            | Cause::InsufficientLease { .. }
            | Cause::NotHeld
            | Cause::NotRenewed
            | Cause::RenewalUnconfirmed(_)
            | Cause::ReleaseUnconfirmed { .. }
            | Cause::ReleasedOrExpired
            | Cause::Refused(_)
            | Cause::BadTls(_)
            | Cause::Invalid(_)
            | Cause::ClientCapacity(_)
            | Cause::Closed
            | Cause::Unsupported
            | Cause::NoRenewals => None,
        }
    }
}

impl fmt::Display for TicketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(key) = self.key() {
            write!(f, "lock {key:?}: ")?;
        }
        self.0.cause.fmt(f)?;
        self.others().iter().try_for_each(|other| write!(f, "; {other}"))
    }
}

impl fmt::Debug for TicketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TicketError")
            .field("kind", &self.kind())
            .field("key", &self.key())
            .field("owner", &self.owner())
            .field("token", &self.token())
            .field("cause", &chain(&self.0.cause))
            .finish()
    }
}

impl StdError for TicketError {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        self.0.cause.source()
    }
}
