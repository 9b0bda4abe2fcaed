//! Requests and their outcomes.

use std::sync::Arc;

use ticketing_protocol::{Key, RejectCode, Value, frame};

use crate::system::clock::{MILLISECOND, SECOND};
use crate::types::connection_error::{At, ConnectionError};
use crate::types::holder::Holder;
use crate::types::key_status::KeyStatus;
use crate::types::share::Share;

/// The fraction of a lease that the holder relies on. The remainder is a margin for clock drift.
pub(crate) const USABLE_LEASE_PER_MILLE: u64 = 995;

/// A request. `until` is always the caller's own deadline.
#[derive(Debug)]
pub(crate) struct Request {
    /// The lock key, already validated.
    pub key: Arc<str>,
    /// The operation.
    pub kind: Kind,
    /// The request expires at this time if it is still unsent.
    pub until: u64,
    /// The value of a declaration, already validated.
    pub value: Option<Arc<str>>,
}

/// The operation and its parameters.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    /// Queue for the key.
    Acquire {
        /// Unique for each acquire.
        owner: u64,
        /// The caller's wait, capped at 255; 0 is a try-lock. The wire carries the time remaining until
        /// `until`.
        wait_secs: u8,
        /// The requested lease.
        lease_secs: u8,
        /// The maximum number of holders, for an acquire that is sent as `S` and whose wait is extended.
        limit: Option<u16>,
    },
    /// Acquire a free key, provided that the previous acquire on this session was granted immediately.
    ChainedAcquire {
        /// Unique for each acquire.
        owner: u64,
        /// Owner of the previous acquire.
        previous: u64,
        /// The wait of the chain's first acquire. It is not sent, but the response is awaited for as long.
        wait_secs: u8,
        /// The requested lease.
        lease_secs: u8,
    },
    /// Resume an acquire whose session closed. It keeps its queue position, or receives its grant again.
    Attach {
        /// Owner of that acquire.
        owner: u64,
        /// Its lease.
        lease_secs: u8,
        /// Its current limit, if it was sent as `S`.
        limit: Option<u16>,
    },
    /// Extend the wait of an `S` acquire on this session, or change its limit.
    Extend {
        /// Owner of that acquire.
        owner: u64,
        /// The most that the wire may carry of the time remaining until `until`. 0 keeps the deadline.
        wait_secs: u8,
        /// The new limit, or 0 to keep it.
        limit: u16,
    },
    /// Resolve an acquire whose response was lost.
    Verify {
        /// Owner of that acquire.
        owner: u64,
        /// Its lease.
        lease_secs: u8,
        /// When the first byte of that acquire was written.
        sent_at: u64,
    },
    /// Query the queue position.
    Place {
        /// Owner of the acquire.
        owner: u64,
    },
    /// Extend the lease.
    Renew {
        /// The fencing token of the grant.
        token: u64,
        /// The new lease, measured from when the server receives the request.
        lease_secs: u8,
    },
    /// Release the lock.
    Release {
        /// The fencing token of the grant.
        token: u64,
    },
    /// Release the lock at a later time.
    DeferRelease {
        /// The fencing token of the grant.
        token: u64,
        /// The wire carries the time remaining until then, so that a retry does not postpone it.
        release_at: u64,
    },
    /// Take over a grant under a new token.
    Adopt {
        /// The current fencing token of the grant.
        token: u64,
        /// The new owner, which is the same in every attempt.
        owner: u64,
        /// The least lease.
        lease_secs: u8,
    },
    /// Publish the request's value.
    Declare {
        /// The fencing token of the grant.
        token: u64,
    },
    /// Read the state of the key, or wait for its leader to change.
    Observe {
        /// Unique, and from the same sequence as owners.
        id: u64,
        /// How long the server waits for a change; 0 is a read.
        wait_secs: u8,
        /// The token of the last observed leader, or 0.
        seen: u64,
    },
}

impl Kind {
    /// The op on the wire.
    pub(super) const fn op(self) -> u8 {
        match self {
            Self::Acquire { limit: None, .. } => b'A',
            Self::Acquire { .. } => b'S',
            Self::ChainedAcquire { .. } => b'J',
            Self::Attach { .. } => b'W',
            Self::Extend { .. } => b'X',
            Self::Verify { .. } => b'V',
            Self::Place { .. } => b'P',
            Self::Renew { .. } => b'K',
            Self::Release { .. } => b'R',
            Self::DeferRelease { .. } => b'H',
            Self::Adopt { .. } => b'I',
            Self::Declare { .. } => b'D',
            Self::Observe { .. } => b'O',
        }
    }

    /// Whether the request can be granted the lock.
    pub(super) const fn is_acquire(self) -> bool {
        matches!(self, Self::Acquire { .. } | Self::ChainedAcquire { .. } | Self::Attach { .. })
    }

    /// Whether the request can wait in the lock's queue.
    pub(super) const fn can_queue(self) -> bool {
        matches!(self, Self::Acquire { .. } | Self::Attach { .. })
    }

    /// Whether the request names a grant by its token, which makes it safe to send twice.
    pub(crate) const fn has_token(self) -> bool {
        matches!(
            self,
            Self::Renew { .. }
                | Self::Release { .. }
                | Self::DeferRelease { .. }
                | Self::Adopt { .. }
                | Self::Declare { .. }
        )
    }

    /// The owner and the limit of an acquire or attach whose wait can be extended.
    pub(super) const fn extensible(self) -> Option<(u64, u16)> {
        if let Self::Acquire { owner, limit: Some(limit), .. }
        | Self::Attach { owner, limit: Some(limit), .. } = self
        {
            Some((owner, limit))
        } else {
            None
        }
    }
}

/// Together with the lock key, matches a response to its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum CorrelationKey {
    /// An acquire, attach, verify, adoption or observation. An attach or verify is never pending on the same connection
    /// as its acquire.
    Owner(u64),
    /// A wait extension.
    Extend(u64),
    /// A queue position query.
    Place(u64),
    /// A renewal, release or declaration.
    Token(u64),
}

impl Request {
    pub(crate) const fn new(key: Arc<str>, kind: Kind, until: u64) -> Self {
        Self { key, kind, until, value: None }
    }

    pub(crate) const fn correlation_key(&self) -> CorrelationKey {
        match self.kind {
            Kind::Acquire { owner, .. }
            | Kind::ChainedAcquire { owner, .. }
            | Kind::Attach { owner, .. }
            | Kind::Verify { owner, .. }
            | Kind::Adopt { owner, .. }
            | Kind::Observe { id: owner, .. } => CorrelationKey::Owner(owner),
            Kind::Extend { owner, .. } => CorrelationKey::Extend(owner),
            Kind::Place { owner } => CorrelationKey::Place(owner),
            Kind::Renew { token, .. }
            | Kind::Release { token }
            | Kind::DeferRelease { token, .. }
            | Kind::Declare { token } => CorrelationKey::Token(token),
        }
    }

    /// The remaining wait in a queue, rounded up to whole seconds.
    pub(crate) fn wait_secs(&self, now: u64) -> u8 {
        let max_secs = match self.kind {
            Kind::Acquire { wait_secs, .. }
            | Kind::ChainedAcquire { wait_secs, .. }
            | Kind::Extend { wait_secs, .. } => wait_secs,
            // The server tracks the original wait.
            Kind::Attach { .. } => u8::MAX,
            Kind::Verify { .. }
            | Kind::Place { .. }
            | Kind::Renew { .. }
            | Kind::Release { .. }
            | Kind::DeferRelease { .. }
            | Kind::Adopt { .. }
            | Kind::Declare { .. }
            | Kind::Observe { .. } => 0,
        };
        // `now` may have been read slightly before the acquire started.
        let left = self.until.saturating_sub(now).div_ceil(SECOND).max(1);
        u8::try_from(left).unwrap_or(u8::MAX).min(max_secs)
    }

    /// Builds the frame to send at `now`. Never `None` for a validated request.
    #[inline]
    pub(crate) fn frame<'a>(&'a self, key: Key<'a>, now: u64) -> Option<frame::Request<'a>> {
        Some(match self.kind {
            Kind::Acquire { owner, lease_secs: lease, limit, .. } => {
                let wait = self.wait_secs(now);
                match limit {
                    None => frame::Request::Acquire { wait, lease, owner, key },
                    Some(limit) => frame::Request::AcquireWithLimit { wait, lease, owner, limit, key },
                }
            }
            Kind::ChainedAcquire { owner, previous, lease_secs: lease, .. } => {
                frame::Request::ChainedAcquire { lease, owner, previous, key }
            }
            Kind::Attach { owner, lease_secs: lease, .. } => frame::Request::Attach { lease, owner, key },
            Kind::Extend { owner, limit, .. } => {
                frame::Request::ExtendWait { wait: self.wait_secs(now), owner, limit, key }
            }
            Kind::Renew { token, lease_secs: lease } => frame::Request::Renew { lease, token, key },
            Kind::Verify { owner, .. } => frame::Request::Verify { owner, key },
            Kind::Place { owner } => frame::Request::Place { owner, key },
            Kind::Release { token } => frame::Request::Release { token, key },
            Kind::DeferRelease { token, release_at } => {
                let delay_ms = release_at.saturating_sub(now).div_ceil(MILLISECOND);
                frame::Request::DeferRelease { token, delay_ms, key }
            }
            Kind::Adopt { token, owner, lease_secs: lease } => {
                frame::Request::Adopt { lease, token, owner, key }
            }
            Kind::Declare { token } => {
                frame::Request::Declare { token, key, value: Value::new(key, self.value.as_deref()?).ok()? }
            }
            Kind::Observe { id, wait_secs: wait, seen } => frame::Request::Observe { wait, id, seen, key },
        })
    }

    /// A conservative lease expiry for a grant or renewal whose request was sent at `sent_at`. The
    /// server cannot have started counting before then.
    pub(crate) const fn ends_at(&self, sent_at: u64, ends_ms: u32) -> u64 {
        let (since, lease_secs) = match self.kind {
            Kind::Acquire { lease_secs, .. }
            | Kind::ChainedAcquire { lease_secs, .. }
            | Kind::Attach { lease_secs, .. } => (sent_at, lease_secs),
            Kind::Verify { lease_secs, sent_at, .. } => (sent_at, lease_secs),
            Kind::Renew { .. }
            | Kind::Extend { .. }
            | Kind::Place { .. }
            | Kind::Release { .. }
            | Kind::DeferRelease { .. }
            | Kind::Adopt { .. }
            | Kind::Declare { .. }
            | Kind::Observe { .. } => (sent_at, 0),
        };
        let ms = if ends_ms == 0 { lease_secs as u64 * 1000 } else { ends_ms as u64 };
        since.saturating_add(ms * (MILLISECOND / 1000 * USABLE_LEASE_PER_MILLE))
    }
}

/// The outcome of a request on one session.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// Granted; the holder may act until `ends_at`.
    Granted {
        /// The fencing token.
        token: u64,
        /// On the clock of the session.
        ends_at: u64,
        /// `None` for an exclusive grant.
        share: Option<Share>,
    },
    /// The wait timed out. The server may have reported the holder.
    TimedOut(Option<Box<Holder>>),
    /// Not acquired, and never will be.
    Busy,
    /// The queue position of the acquire.
    Place {
        /// 1 is the head of the queue; 0: not queued.
        place: u32,
        /// Number of waiters for the key.
        waiters: u32,
    },
    /// Renewed; the holder may act until `ends_at`.
    Renewed {
        /// On the clock of the session.
        ends_at: u64,
    },
    /// The server declined the renewal. The previous expiry still applies.
    NotRenewed,
    /// Released.
    Released,
    /// The server releases the lock this many milliseconds after it has received the request.
    ReleaseDeferred(u64),
    /// Not held under that token.
    NotHeld,
    /// The outcome of an adoption.
    Adopted {
        /// The new token. Without a lease, it is 0 if the grant is not held.
        token: u64,
        /// Measured from the first attempt. 0: the grant was not adopted.
        lease_secs: u8,
    },
    /// The value is committed.
    Declared,
    /// The state of the key.
    Observed(KeyStatus),
    /// The server rejected the request, which changed nothing.
    Rejected(RejectCode),
    /// The waiter must reattach to the leader.
    Elsewhere,
    /// The server does not know the acquire, though it may still be in flight.
    Unknown,
    /// No byte was written to the socket, so the request can be rerouted.
    Unsent,
    /// The request was at least partially sent, and no matching response arrived.
    Unanswered {
        /// The time just before its first byte was written.
        sent_at: u64,
        /// Why there is no response.
        why: UnansweredReason,
    },
}

/// Why no response arrived.
#[derive(Clone, Debug)]
pub(crate) enum UnansweredReason {
    /// The response timed out. The session stays open and still expects it.
    Overdue,
    /// The node is not the leader and cannot serve the request. The session stays open.
    Moved,
    /// The connection closed.
    Lost(Arc<At<ConnectionError>>),
}

/// Receives the outcome of a request.
pub(crate) trait Reply {
    /// Called once. If that call reported [`Outcome::Unanswered`] and the session stayed open, it is
    /// called again with the late response.
    fn notify(&mut self, request: &Request, outcome: Outcome);

    /// Called before the outcome if a sent request with a token has had no response for a second.
    fn stalled(&mut self) {}

    /// Called if the session closes while it expects the response to an abandoned request.
    fn orphaned(&mut self, _request: &Request) {}
}
