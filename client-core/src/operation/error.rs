//! The crate's opaque error type. A kind exists only where callers need to handle it differently; details go
//! in the message and the source chain.

use std::error::Error as StdError;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ticketing_protocol::handshake::Domain;
use ticketing_protocol::{Extensions, RejectCode};

use crate::broker::{BrokerRef, NoSession, Shared};
use crate::config::tls::BadTls;
use crate::connection::{GrantClaim, SessionHandle};
use crate::operation::input::{AcquireParams, Invalid, secs};
use crate::state::quota::{Permit, QuotaClass};
use crate::types::connection_error::{At, ConnectionError, chain, domain_text};
use crate::types::error_kind::{ErrorKind, with_error_kinds};
use crate::types::holder::TimeoutDetails;
use crate::types::loss_reason::{LossCause, LossReason};
use crate::types::message::{MAX_NAMED_LOCKS, Message};

/// The error returned by all client operations.
///
/// Match on [`kind`](TicketError::kind). The message and the [`source`](StdError::source) chain are for
/// diagnostics.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
/// use ticketing::{ErrorKind, TicketBroker};
///
/// let broker = TicketBroker::connect(["127.0.0.1:5225"])?;
/// let error = broker.hold("two words", async |_| ()).await.unwrap_err();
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

/// The state needed to verify an indeterminate acquire.
#[derive(Clone, Debug)]
pub(crate) struct IndeterminateAcquire {
    /// Weak, so that a stored error does not keep connections open.
    pub(crate) broker_ref: Weak<BrokerRef>,
    pub(crate) key: Arc<str>,
    pub(crate) owner: u64,
    pub(crate) params: AcquireParams,
    /// Timestamp taken before the first byte of the acquire was written.
    pub(crate) sent_at: u64,
    pub(crate) claim: Arc<GrantClaim>,
    /// The session on which the acquire is still pending. It cannot be used to verify.
    pub(crate) pending_on: Option<Arc<SessionHandle>>,
    /// Part of a failed multi-lock acquire: a grant is released instead of returned.
    pub(crate) is_disowned: bool,
}

impl IndeterminateAcquire {
    /// Verifies the acquire in the background, and releases the lock if it was granted.
    pub(crate) fn abandon(&self) {
        if let Some(broker_ref) = self.broker_ref.upgrade() {
            broker_ref.0.quotas.resolve_orphan(&self.key, self.owner);
        }
    }
}

/// The detailed cause of a [`TicketError`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum Cause {
    #[error("{0}")]
    Timeout(TimeoutDetails),
    #[error(
        "{0}; another call of this client holds the lock: if that call encloses this one, pass its ticket instead, \
         because locks are not reentrant"
    )]
    TimeoutWhileHeld(TimeoutDetails),
    #[error("the deadline passed before a grant arrived; the acquire was cancelled")]
    Deadline,
    #[error(
        "the deadline passed without a response from a server, or while there was no leader; the acquire was \
         cancelled"
    )]
    DeadlineUnanswered,
    #[error(
        "the deadline passed before the request was sent; even a single attempt needs a deadline above 0"
    )]
    DeadlineUnsent,
    #[error("the wait elapsed during a leader change or a connection failure; the lock was not acquired")]
    WaitUnanswered,
    // The protocol's `B` frame carries no reason.
    #[error(
        "the server rejected the request as busy; retry later; the server is shutting down, is at a limit, or has \
         lost leadership: see its log, or its metric ticketing_busy_responses_total"
    )]
    Busy,
    #[error(
        "the server rejected the request as busy; retry later; the standalone server is shutting down or is at a \
         limit: see its log, or its metric ticketing_busy_responses_total"
    )]
    StandaloneBusy,
    #[error("the tenant's quota is exhausted; retry later")]
    QuotaExceeded,
    #[error("access denied: the client's credential has no right to this key")]
    Forbidden,
    #[error("queue position lost in a leader change; the lock was not acquired; retry")]
    PositionLost,
    #[error(
        "the server ended the wait early because it was not extended in time; the lock was not acquired; retry"
    )]
    WaitNotExtended,
    #[error("the grant was released by force before it arrived; the lock was not acquired")]
    RevokedOnArrival,
    #[error("timed out waiting for a usable connection; nothing was sent")]
    NotConnected(#[source] Option<Arc<At<ConnectionError>>>),
    #[error("timed out waiting for a response from the leader")]
    QueryUnanswered(#[source] Option<Arc<At<ConnectionError>>>),
    #[error(
        "acquire outcome is unknown: the request was sent but no response arrived; {}",
        if .unresolved.params.is_hold {
            "the work has not started, so it is safe to retry when the servers respond again"
        } else {
            "do not enter the critical section; call verify or let the lease expire"
        }
    )]
    Indeterminate {
        #[source]
        why: Option<Arc<At<ConnectionError>>>,
        unresolved: Box<IndeterminateAcquire>,
    },
    #[error(
        "{}; the lock was released",
        if .left.is_zero() {
            "lease expired before the grant could be used".to_owned()
        } else {
            format!("only {} of the lease remained, less than the required {}", secs(.left), secs(.wanted))
        }
    )]
    InsufficientLease { left: Duration, wanted: Duration },
    #[error("the grant was lost before its block could start: {}", .0.message())]
    LostUnused(LossCause),
    #[error("the event loop was blocked from the grant to the end of the wait; the lock was released unused")]
    ReaderStalled,
    #[error("not held under this token: the lease expired, or the lock was already released or adopted")]
    NotHeld,
    #[error("{}", lost(.0))]
    Lost(LossCause),
    #[error("its block was cancelled: {}", LossReason::Closed)]
    Stopped,
    #[error("the grant belongs to fencing domain {expected}, but the server has {}", domain_text(*.found))]
    ForeignGrant { expected: Domain, found: Option<Domain> },
    #[error("release not confirmed within 5 s; {}", if *is_deferred {
        "the lock may expire with its lease instead of at the end of its minimum hold"
    } else {
        "at worst the lock is held until its lease expires"
    })]
    ReleaseUnconfirmed {
        is_deferred: bool,
        #[source]
        why: Option<Arc<At<ConnectionError>>>,
        /// Whether any attempt was sent.
        sent: bool,
    },
    #[error(
        "release response was lost and the lock is no longer held: either the release succeeded or the \
         lease had already expired"
    )]
    ReleasedOrExpired,
    #[error("release not sent yet: a clone of the block is still in use, and the last one releases the lock")]
    BlockInUse,
    #[error(
        "renewal rejected: the maximum hold time (--max-hold) is reached, or a cluster node runs a version \
         without renewal support; the previous expiry stands"
    )]
    NotRenewed,
    #[error("renewal not confirmed within 5 s; the previous expiry stands")]
    RenewalUnconfirmed(#[source] Option<Arc<At<ConnectionError>>>),
    #[error("adoption not confirmed; if it took effect, the lock expires with its lease")]
    AdoptionUnconfirmed(#[source] Option<Arc<At<ConnectionError>>>),
    #[error("the leader's value was not confirmed within 5 s; the lock was released")]
    DeclarationUnconfirmed(#[source] Option<Arc<At<ConnectionError>>>),
    #[error("cannot connect to any server")]
    Refused(#[source] Arc<At<ConnectionError>>),
    #[error("TLS setup failed")]
    BadTls(#[source] BadTls),
    #[error("{0}")]
    Invalid(Invalid),
    #[error("{}", at_capacity(*.0))]
    ClientCapacity(usize),
    #[error("cannot start a client thread: {0}")]
    NoThread(std::io::Error),
    #[error("cannot read the credential files: {0}")]
    NoDescriptor(std::io::Error),
    #[error("cannot create a client: the system's random number generator is unavailable")]
    NoRandomness,
    #[error(
        "the client thread has not started in 5 s: the process is overloaded, or the call comes from a library's \
         constructor, which blocks new threads"
    )]
    ThreadBlocked,
    #[error(
        "the client thread has failed, probably because the program closed its descriptors; open a new client"
    )]
    ThreadFailed,
    #[error("client is closed")]
    Closed,
    #[error("server does not support protocol extension 1, which this call requires")]
    Unsupported,
    #[error("server does not support lease renewal: protocol extension 3 is disabled (--max-hold 0)")]
    RenewalUnsupported,
    #[error("server does not support a minimum hold (protocol extension 8): upgrade it")]
    DeferralUnsupported,
    #[error(
        "server does not support adoption (protocol extension 9): upgrade it, or enable renewal (--max-hold)"
    )]
    AdoptionUnsupported,
    #[error(
        "server does not support shared locks, semaphores or waits above 255 s (protocol extension 4): \
         upgrade it"
    )]
    SharesUnsupported,
    #[error(
        "server does not support elections or status queries (protocol extension 5): upgrade it, or \
         enable renewal (--max-hold)"
    )]
    ElectionsUnsupported,
    #[error("the cluster's feature level is too low for this request: upgrade every node")]
    UpgradeUnfinished,
}

fn lost(cause: &LossCause) -> Message {
    let start = Message::new("lost before the critical section ended: ");
    // A stop request is not a loss, so that leaves one cause.
    if cause.reason == LossReason::Closed {
        return start.template("the client was closed, and its `drain_timeout` has elapsed");
    }
    start.append(&cause.message())
}

fn at_capacity(limit: usize) -> Message {
    Message::from(format!("too many pending requests: the client limit is {limit}"))
        .template("; retry later, or raise `max_pending`")
}

impl Cause {
    /// A timeout without a report from a server.
    pub(crate) fn timeout() -> Self {
        Self::Timeout(TimeoutDetails::default())
    }

    /// The error of a query that has found no session, possibly after an earlier attempt `was_sent`.
    pub(crate) fn of_query(no_session: NoSession, was_sent: bool) -> Self {
        match no_session {
            NoSession::Timeout(why) if was_sent => Self::QueryUnanswered(why),
            NoSession::Timeout(_) | NoSession::Closed | NoSession::Refused(_) => no_session.into(),
        }
    }

    /// Checks that a server has the extensions that a request requires.
    pub(crate) const fn require(handle: &SessionHandle, required: Extensions) -> Result<(), Self> {
        match required {
            _ if handle.server_info.extensions.has(required) => Ok(()),
            Extensions::FIRST => Err(Self::Unsupported),
            Extensions::RENEWALS => Err(Self::RenewalUnsupported),
            Extensions::DEFERRALS => Err(Self::DeferralUnsupported),
            Extensions::ADOPTIONS => Err(Self::AdoptionUnsupported),
            Extensions::ELECTIONS => Err(Self::ElectionsUnsupported),
            _ => Err(Self::SharesUnsupported),
        }
    }

    fn kind(&self) -> ErrorKind {
        match self {
            Self::Timeout(_) | Self::TimeoutWhileHeld(_) | Self::Deadline => ErrorKind::Timeout,
            Self::Forbidden => ErrorKind::Auth,
            Self::Busy
            | Self::StandaloneBusy
            | Self::QuotaExceeded
            | Self::PositionLost
            | Self::WaitNotExtended
            | Self::NotRenewed => ErrorKind::Busy,
            Self::NotConnected(_)
            | Self::QueryUnanswered(_)
            | Self::DeadlineUnanswered
            | Self::DeadlineUnsent
            | Self::WaitUnanswered
            | Self::RenewalUnconfirmed(_)
            | Self::AdoptionUnconfirmed(_)
            | Self::DeclarationUnconfirmed(_) => ErrorKind::NotConnected,
            Self::Indeterminate { .. } => ErrorKind::Indeterminate,
            Self::InsufficientLease { .. }
            | Self::LostUnused(_)
            | Self::RevokedOnArrival
            | Self::ReaderStalled => ErrorKind::InsufficientLease,
            Self::NotHeld | Self::Lost(_) | Self::Stopped => ErrorKind::NotHeld,
            Self::ForeignGrant { .. } => ErrorKind::WrongDomain,
            Self::ReleaseUnconfirmed { .. } | Self::ReleasedOrExpired | Self::BlockInUse => {
                ErrorKind::ReleaseUnconfirmed
            }
            Self::Refused(error) => error.what.configuration().unwrap_or(ErrorKind::NotConnected),
            Self::BadTls(_) => ErrorKind::Tls,
            Self::Invalid(_) => ErrorKind::InvalidInput,
            Self::ClientCapacity(_)
            | Self::NoThread(_)
            | Self::NoDescriptor(_)
            | Self::NoRandomness
            | Self::ThreadBlocked => ErrorKind::ClientCapacity,
            Self::Closed | Self::ThreadFailed => ErrorKind::Closed,
            Self::Unsupported
            | Self::RenewalUnsupported
            | Self::DeferralUnsupported
            | Self::AdoptionUnsupported
            | Self::SharesUnsupported
            | Self::ElectionsUnsupported
            | Self::UpgradeUnfinished => ErrorKind::Unsupported,
        }
    }

    /// Builds an error with the key of a query.
    pub(crate) fn for_key(self, key: &Arc<str>) -> TicketError {
        TicketError(Box::new(Inner { key: Some(Arc::clone(key)), ..Inner::of(self) }))
    }

    /// Builds an error with the key and owner of an acquire.
    pub(crate) fn for_acquire(self, key: &Arc<str>, owner: u64) -> TicketError {
        let key = Some(Arc::clone(key));
        TicketError(Box::new(Inner { key, owner: Some(owner), ..Inner::of(self) }))
    }

    /// Builds an error with the key and token of a renewal or release.
    pub(crate) fn for_token(self, key: &Arc<str>, token: u64) -> TicketError {
        let key = Some(Arc::clone(key));
        TicketError(Box::new(Inner { key, token: Some(token), ..Inner::of(self) }))
    }
}

impl Shared {
    /// Returns a permit, or fails at the client's limit.
    pub(crate) fn admit(&self, class: QuotaClass) -> Result<Permit, Cause> {
        self.quotas.admit(class).ok_or_else(|| Cause::ClientCapacity(self.quotas.max_pending()))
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

impl From<NoSession> for Cause {
    fn from(no_session: NoSession) -> Self {
        match no_session {
            NoSession::Closed => Self::Closed,
            NoSession::Refused(error) => Self::Refused(error),
            NoSession::Timeout(error) => Self::NotConnected(error),
        }
    }
}

impl From<RejectCode> for Cause {
    fn from(code: RejectCode) -> Self {
        match code {
            RejectCode::UPGRADE_UNFINISHED => Self::UpgradeUnfinished,
            RejectCode::CONFLICT => Self::Invalid(Invalid::ConflictingValue),
            RejectCode::FORBIDDEN => Self::Forbidden,
            RejectCode::QUOTA_EXCEEDED => Self::QuotaExceeded,
            _ => Self::Busy,
        }
    }
}

impl From<Invalid> for TicketError {
    fn from(invalid: Invalid) -> Self {
        Cause::Invalid(invalid).into()
    }
}

/// Defines one `is_*` predicate per kind.
macro_rules! predicates {
    ($($(#[$doc:meta])* $kind:ident = $text:literal, $name:ident, transient: $transient:literal;)*) => { $(
        #[doc = concat!("Returns `true` if the kind is [`ErrorKind::", stringify!($kind), "`].")]
        #[must_use]
        pub fn $name(&self) -> bool {
            self.kind() == ErrorKind::$kind
        }
    )* };
}

impl TicketError {
    /// Returns the error kind.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.cause.kind()
    }

    /// Returns `true` if the same call may succeed later. See [`ErrorKind::is_transient`].
    #[must_use]
    pub fn is_transient(&self) -> bool {
        self.kind().is_transient()
    }

    /// Returns why the lock was lost, for an error of [`hold`](crate::TicketBroker::hold) or
    /// [`Ticket::exit`](crate::Ticket::exit).
    #[must_use]
    pub const fn loss_reason(&self) -> Option<LossReason> {
        if let Cause::Lost(cause) = &self.0.cause {
            Some(cause.reason)
        } else if matches!(self.0.cause, Cause::Stopped) {
            Some(LossReason::Closed)
        } else {
            None
        }
    }

    /// Returns the requested key, if it was valid.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        self.0.key.as_deref()
    }

    /// Returns the owner ID of the acquire, as sent to the server.
    #[must_use]
    pub fn owner(&self) -> Option<u64> {
        self.0.owner
    }

    /// Returns the fencing token of the failed renewal or release.
    #[must_use]
    pub fn token(&self) -> Option<u64> {
        self.0.token
    }

    /// Returns the errors for the other locks of a multi-lock call, each with its own key. See
    /// [`Tickets`](crate::Tickets).
    #[must_use]
    pub fn others(&self) -> &[Self] {
        &self.0.others
    }

    /// Merges the results of a multi-lock call. `NotHeld` goes first because the caller must not miss it.
    pub(crate) fn merge(outcomes: impl IntoIterator<Item = Result<(), Self>>) -> Result<(), Self> {
        let mut errors: Vec<_> = outcomes.into_iter().filter_map(Result::err).collect();
        errors.sort_by_key(|error| !error.is_not_held());
        let mut errors = errors.into_iter();
        let Some(mut first) = errors.next() else { return Ok(()) };
        first.0.others = errors.collect();
        Err(first)
    }

    /// Whether the server applied backpressure, as opposed to the other causes of [`ErrorKind::Busy`].
    pub(crate) fn is_busy_response(&self) -> bool {
        matches!(self.0.cause, Cause::Busy | Cause::StandaloneBusy | Cause::QuotaExceeded)
    }

    /// Whether an acquire has used up its time without a grant, with or without an outage.
    pub(crate) fn is_end_of_wait(&self) -> bool {
        self.is_timeout() || matches!(self.0.cause, Cause::WaitUnanswered)
    }

    /// Why a lease will be lost if its renewals keep failing with this error.
    pub(crate) fn renewal_obstacle(&self) -> LossReason {
        if matches!(self.0.cause, Cause::Forbidden) {
            LossReason::RenewalDenied
        } else if self.is_busy() || self.is_unsupported() {
            LossReason::RenewalRejected
        } else {
            LossReason::RenewalUnconfirmed
        }
    }

    /// Takes over verification of an indeterminate acquire. The error can still be verified, but never yields
    /// a ticket.
    pub(crate) fn disown(&mut self) -> Option<IndeterminateAcquire> {
        let Cause::Indeterminate { unresolved, .. } = &mut self.0.cause else { return None };
        unresolved.is_disowned = true;
        Some(IndeterminateAcquire::clone(unresolved))
    }

    with_error_kinds!(predicates);

    /// Returns `true` if a [`ReleaseUnconfirmed`](ErrorKind::ReleaseUnconfirmed) release was sent and its
    /// response was lost.
    ///
    /// Such a release most likely succeeded, in which case the critical section was protected. To be certain,
    /// check the fencing token in the database. Always `false` for [`NotHeld`](ErrorKind::NotHeld): that lock
    /// was already gone, most likely because its lease expired.
    #[must_use]
    pub const fn may_have_released(&self) -> bool {
        matches!(self.0.cause, Cause::ReleaseUnconfirmed { sent: true, .. } | Cause::ReleasedOrExpired)
    }

    /// The text of `Display`, with the names that it contains.
    pub(crate) fn message(&self) -> Message {
        let start = Message::from(self.key().map(|key| format!("lock {key:?}: ")).unwrap_or_default());
        let own = if let Cause::Invalid(Invalid::Named(message)) = &self.0.cause {
            start.append(message)
        } else if let Cause::ClientCapacity(limit) = self.0.cause {
            start.append(&at_capacity(limit))
        } else if let Cause::Lost(cause) = &self.0.cause {
            start.append(&lost(cause))
        } else {
            start.text(&self.0.cause)
        };
        let mut others = self.others().iter();
        let named = others.by_ref().take(MAX_NAMED_LOCKS - 1);
        let message = named.fold(own, |all, other| all.text("; ").append(&other.message()));
        match others.len() {
            0 => message,
            omitted => message.text(format_args!("; and {omitted} more")),
        }
    }

    /// Returns the state needed for verification, if the acquire is indeterminate.
    pub(crate) fn unresolved(&self) -> Option<&IndeterminateAcquire> {
        if let Cause::Indeterminate { unresolved, .. } = &self.0.cause { Some(unresolved) } else { None }
    }
}

impl fmt::Display for TicketError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.message().fmt(f)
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
