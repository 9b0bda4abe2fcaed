//! Delivers the outcome of a request to its caller, and releases grants that no caller receives.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use ticketing_protocol::RejectCode;
use tokio::sync::{Notify, oneshot};

use crate::session::{Kind, Outcome, Reply, Request, UnansweredReason};
use crate::state::acquisition::Lock;
use crate::state::quota::{Permit, QuotaClass};
use crate::types::connection_error::ConnectionError;
use crate::types::holder::Holder;
use crate::types::key_status::KeyStatus;
use crate::types::share::Share;

/// The outcome of a request, as delivered to its caller.
#[derive(Debug)]
pub(crate) enum Response {
    /// The lock is held until `ends_at`. Dropping this response unread releases it.
    Granted {
        grant: GrantGuard,
        ends_at: u64,
    },
    TimedOut(Option<Box<Holder>>),
    Busy,
    Place {
        place: u32,
        waiters: u32,
    },
    /// The lease was renewed until `ends_at`.
    Renewed {
        ends_at: u64,
    },
    /// The server declined the renewal.
    NotRenewed,
    Released,
    /// With the delay in milliseconds.
    ReleaseDeferred(u64),
    NotHeld,
    /// See [`Outcome::Adopted`].
    Adopted {
        token: u64,
        lease_secs: u8,
    },
    Declared,
    Observed(KeyStatus),
    /// The server rejected the request, which changed nothing.
    Rejected(RejectCode),
    /// Another server is the leader, and has the queue entry if there is one.
    Elsewhere,
    /// For an attach: the server does not know the acquire.
    Unknown,
    /// Nothing was sent. The permit is returned for the next attempt.
    Unsent(Permit),
    Unanswered(Unanswered),
    /// For a request with a token: the response is slow, and will be delivered to this receiver.
    Stalled(oneshot::Receiver<Self>),
}

impl Response {
    /// Whether the server denied access. Without extension 4, it denies a verify by closing the session.
    pub(crate) fn is_denial(&self) -> bool {
        if let Self::Unanswered(Unanswered { why: UnansweredReason::Lost(why), .. }) = self {
            return matches!(why.what, ConnectionError::Forbidden);
        }
        matches!(self, Self::Rejected(RejectCode::FORBIDDEN))
    }

    /// Whether an acquire with this response may still be queued or granted.
    pub(crate) const fn is_unresolved(&self) -> bool {
        matches!(self, Self::Unanswered(_) | Self::Elsewhere)
    }
}

/// Releases a grant on drop, unless it has been taken.
#[derive(Debug)]
pub(crate) struct GrantGuard {
    pub(crate) lock: Lock,
    pub(crate) share: Option<Share>,
    /// The acquire's permit; `None` once the grant has been taken, and for a cleanup, which releases it explicitly.
    permit: Option<Permit>,
}

impl GrantGuard {
    /// Disarms the guard. The caller becomes responsible for the release.
    pub(crate) fn take(mut self) {
        self.permit = None;
    }
}

impl Drop for GrantGuard {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            permit.release_in_background(self.lock.clone());
        }
    }
}

/// The request was at least partially sent, and no matching response arrived.
#[derive(Debug)]
pub(crate) struct Unanswered {
    pub(crate) sent_at: u64,
    pub(crate) why: UnansweredReason,
    /// For an acquire: decides who gets its grant, if there is one.
    pub(crate) claim: Arc<GrantClaim>,
    /// For a request with a token that must move to another session: its permit, so that shutdown waits for the retry.
    pub(crate) permit: Option<Permit>,
}

/// Decides who gets the grant of an unanswered acquire: a caller that verifies it, or the client, which
/// releases a late grant.
#[derive(Debug, Default)]
pub(crate) struct GrantClaim {
    state: AtomicU8,
    cancel_cleanup: Notify,
}

const OPEN: u8 = 0;
/// Like `OPEN`, but the caller has called `verify`, which excludes the cleanup of a `hold`.
const VERIFYING: u8 = 1;
const VERIFIED: u8 = 2;
const RELEASED: u8 = 3;

impl GrantClaim {
    /// Whether a verify has returned the ticket.
    pub(crate) fn is_verified(&self) -> bool {
        self.state.load(Ordering::Acquire) == VERIFIED
    }

    /// Cancels the cleanup, unless the grant is already being released.
    pub(crate) fn cancel_cleanup(&self) {
        if self.advance(&[OPEN], VERIFYING) {
            self.cancel_cleanup.notify_one();
        }
    }

    pub(crate) async fn cleanup_cancelled(&self) {
        self.cancel_cleanup.notified().await;
    }

    /// Returns whether the cleanup may release the grant. If so, no verify will return it.
    pub(crate) fn take_for_cleanup(&self) -> bool {
        // An earlier release may have missed its deadline.
        self.advance(&[OPEN, RELEASED], RELEASED)
    }

    fn take(&self, state: u8) -> bool {
        self.advance(&[OPEN, VERIFYING], state)
    }

    /// The state only increases, so trying `from` in ascending order misses no concurrent change.
    fn advance(&self, from: &[u8], to: u8) -> bool {
        from.iter()
            .any(|&from| self.state.compare_exchange(from, to, Ordering::AcqRel, Ordering::Acquire).is_ok())
    }
}

/// The session's link to a waiting caller.
#[derive(Debug)]
pub(crate) struct Caller {
    sender: Option<oneshot::Sender<Response>>,
    /// Held while the session tracks the request, including as a tombstone.
    permit: Option<Permit>,
    claim: Option<Arc<GrantClaim>>,
}

impl Caller {
    pub(crate) fn new(permit: Permit) -> (Self, oneshot::Receiver<Response>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender: Some(sender), permit: Some(permit), claim: None }, receiver)
    }

    /// Creates the caller for a query that the permit of its acquire covers.
    pub(crate) fn without_permit() -> (Self, oneshot::Receiver<Response>) {
        let (sender, receiver) = oneshot::channel();
        (Self { sender: Some(sender), permit: None, claim: None }, receiver)
    }

    /// Creates the caller for a verify of an unanswered acquire.
    pub(crate) fn verifying(permit: Permit, claim: Arc<GrantClaim>) -> (Self, oneshot::Receiver<Response>) {
        let (mut caller, receiver) = Self::new(permit);
        caller.claim = Some(claim);
        (caller, receiver)
    }

    /// Recovers the permit of a request that never reached the session.
    pub(crate) fn into_permit(mut self) -> Option<Permit> {
        self.permit.take()
    }

    /// If the receiver is gone, the response is dropped, which releases any grant in it.
    fn send(&mut self, response: Response) {
        if let Some(sender) = self.sender.take() {
            drop(sender.send(response));
        }
    }

    /// Sends a final response. The permit is released first, because the caller may submit another
    /// request immediately.
    fn end(&mut self, response: Response) {
        self.permit = None;
        self.send(response);
    }

    /// Sends a final response that leaves an acquire unresolved. If the caller has cancelled it, the client
    /// resolves it instead.
    fn end_unresolved(&mut self, request: &Request, response: Response) {
        let quotas = self.permit.take().map(|permit| permit.quotas());
        if self.sender.take().is_some_and(|sender| sender.send(response).is_err())
            && let (Kind::Acquire { owner, .. }, Some(quotas)) = (request.kind, quotas)
        {
            quotas.resolve_orphan(&request.key, owner);
        }
    }

    fn granted(&mut self, request: &Request, token: u64, ends_at: u64, share: Option<Share>) {
        if let Some(claim) = &self.claim {
            let verify = matches!(request.kind, Kind::Verify { .. }) && self.sender.is_some();
            if !claim.take(if verify { VERIFIED } else { RELEASED }) {
                // The grant has already been claimed, so this caller does not get it.
                return self.end(Response::Busy);
            }
        }
        if let Some(permit) = self.permit.take() {
            let lock = Lock { key: Arc::clone(&request.key), token };
            // A late response to a cancelled cleanup must not release a grant that a verify has returned.
            let permit = (permit.class() != QuotaClass::Cleanup).then_some(permit);
            let grant = GrantGuard { lock, share, permit };
            self.send(Response::Granted { grant, ends_at });
        }
    }
}

impl Reply for Caller {
    fn notify(&mut self, request: &Request, outcome: Outcome) {
        match outcome {
            Outcome::Granted { token, ends_at, share } => self.granted(request, token, ends_at, share),
            Outcome::TimedOut(holder) => self.end(Response::TimedOut(holder)),
            Outcome::Busy => self.end(Response::Busy),
            Outcome::Place { place, waiters } => self.end(Response::Place { place, waiters }),
            Outcome::Renewed { ends_at } => self.end(Response::Renewed { ends_at }),
            Outcome::NotRenewed => self.end(Response::NotRenewed),
            Outcome::Released => self.end(Response::Released),
            Outcome::NotHeld => self.end(Response::NotHeld),
            Outcome::ReleaseDeferred(delay_ms) => self.end(Response::ReleaseDeferred(delay_ms)),
            Outcome::Adopted { token, lease_secs } => self.end(Response::Adopted { token, lease_secs }),
            Outcome::Declared => self.end(Response::Declared),
            Outcome::Observed(status) => self.end(Response::Observed(status)),
            Outcome::Rejected(code) => self.end(Response::Rejected(code)),
            Outcome::Elsewhere => self.end_unresolved(request, Response::Elsewhere),
            Outcome::Unknown => self.end(Response::Unknown),
            Outcome::Unsent => {
                if let Some(permit) = self.permit.take() {
                    self.send(Response::Unsent(permit));
                }
            }
            Outcome::Unanswered { sent_at, why } => {
                let claim = Arc::clone(self.claim.get_or_insert_default());
                let has_tombstone = !matches!(why, UnansweredReason::Lost(_));
                let is_retried = request.kind.has_token() && !matches!(why, UnansweredReason::Overdue);
                let permit = self.permit.take_if(|_| is_retried);
                let response = Response::Unanswered(Unanswered { sent_at, why, claim, permit });
                // A late response may still arrive, so the tombstone keeps any remaining permit.
                if has_tombstone { self.send(response) } else { self.end_unresolved(request, response) }
            }
        }
    }

    fn stalled(&mut self) {
        let (sender, receiver) = oneshot::channel();
        self.send(Response::Stalled(receiver));
        self.sender = Some(sender);
    }

    fn orphaned(&mut self, request: &Request) {
        // After an overdue response there is no sender, and the caller decides whether to verify.
        if let (Kind::Acquire { owner, .. }, Some(_), Some(permit)) =
            (request.kind, &self.sender, &self.permit)
        {
            permit.quotas().resolve_orphan(&request.key, owner);
        }
    }
}
