//! Brings the outcome of a request to its caller, and gives back a lock that no caller takes.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use tokio::sync::oneshot;

use crate::held_locks::Lock;
use crate::quota::Permit;
use crate::session::{Kind, Outcome, Reply, Request, UnansweredReason};

/// How a request ended, as its caller is told.
#[derive(Debug)]
pub(crate) enum Response {
    /// The lock, until `ends_at`. Whoever drops this unread releases it.
    Granted {
        hold: GrantGuard,
        ends_at: u64,
    },
    TimedOut,
    Busy,
    Place {
        place: u32,
        waiters: u32,
    },
    /// The lease of a lock was renewed, until `ends_at`.
    Renewed {
        ends_at: u64,
    },
    /// The server does not renew a lease now.
    NotRenewed,
    Released,
    NotHeld,
    /// Another server leads, and has the place if there is one.
    Elsewhere,
    /// To an attach: the server knows of no such acquire.
    Unknown,
    /// Nothing was sent; the permit comes back for the next try.
    Unsent(Permit),
    /// To a release or a renewal: another server must be asked. The permit comes back for that.
    Moved(Permit),
    Unanswered(Unanswered),
}

/// A grant that nobody has taken yet: dropped, it is given back.
pub(crate) struct GrantGuard {
    key: Arc<str>,
    token: u64,
    /// Of the acquire. `None`: somebody has taken the grant.
    permit: Option<Permit>,
}

impl GrantGuard {
    pub(crate) const fn new(permit: Permit, key: Arc<str>, token: u64) -> Self {
        Self { key, token, permit: Some(permit) }
    }

    pub(crate) fn lock(&self) -> Lock {
        Lock { key: Arc::clone(&self.key), token: self.token }
    }

    /// Somebody has taken the grant, and sees to its release.
    pub(crate) fn take(mut self) {
        self.permit = None;
    }
}

impl Drop for GrantGuard {
    fn drop(&mut self) {
        if let Some(permit) = self.permit.take() {
            permit.release_in_background(self.lock());
        }
    }
}

impl fmt::Debug for GrantGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Hold").field("key", &self.key).field("token", &self.token).finish_non_exhaustive()
    }
}

/// A byte was handed over and no bound answer came.
#[derive(Debug)]
pub(crate) struct Unanswered {
    pub(crate) sent_at: u64,
    pub(crate) why: UnansweredReason,
    /// For an acquire: who may take its grant, should there be one.
    pub(crate) claim: Arc<Claim>,
}

/// Decides who gets the grant of an acquire that was given up as unanswered: a
/// caller who asks again (verify), or the core, which releases a late one.
#[derive(Debug, Default)]
pub(crate) struct Claim(AtomicU8);

const OPEN: u8 = 0;
const VERIFIED: u8 = 1;
const RELEASED: u8 = 2;

impl Claim {
    /// Whether a verify handed the ticket out.
    pub(crate) fn is_verified(&self) -> bool {
        self.0.load(Ordering::Acquire) == VERIFIED
    }

    fn take(&self, as_what: u8) -> bool {
        self.0.compare_exchange(OPEN, as_what, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

/// Whoever waits for an answer.
#[derive(Debug)]
pub(crate) struct Caller {
    answer: Option<oneshot::Sender<Response>>,
    /// Held as long as the session keeps the request, records included.
    permit: Option<Permit>,
    claim: Option<Arc<Claim>>,
}

impl Caller {
    pub(crate) fn new(permit: Permit) -> (Self, oneshot::Receiver<Response>) {
        let (sender, receiver) = oneshot::channel();
        (Self { answer: Some(sender), permit: Some(permit), claim: None }, receiver)
    }

    /// For the verify of an acquire that went unanswered.
    pub(crate) fn verifying(permit: Permit, claim: Arc<Claim>) -> (Self, oneshot::Receiver<Response>) {
        let (mut caller, receiver) = Self::new(permit);
        caller.claim = Some(claim);
        (caller, receiver)
    }

    /// The session never took the request.
    pub(crate) fn into_permit(mut self) -> Option<Permit> {
        self.permit.take()
    }

    /// An answer that nobody takes is dropped, and a grant in it is released by that.
    fn send(&mut self, answer: Response) {
        if let Some(sender) = self.answer.take() {
            drop(sender.send(answer));
        }
    }

    /// Nothing is left of the request. Whoever hears of it may send another one at once, so
    /// its place is free before.
    fn end(&mut self, answer: Response) {
        self.permit = None;
        self.send(answer);
    }

    fn granted(&mut self, request: &Request, token: u64, ends_at: u64) {
        if let Some(claim) = &self.claim {
            let verify = matches!(request.kind, Kind::Verify { .. }) && self.answer.is_some();
            if !claim.take(if verify { VERIFIED } else { RELEASED }) {
                // Somebody else has taken it: for this caller there is none.
                return self.end(Response::Busy);
            }
        }
        if let Some(permit) = self.permit.take() {
            let hold = GrantGuard::new(permit, Arc::clone(&request.key), token);
            self.send(Response::Granted { hold, ends_at });
        }
    }
}

impl Reply for Caller {
    fn tell(&mut self, request: &Request, outcome: Outcome) {
        match outcome {
            Outcome::Granted { token, ends_at } => self.granted(request, token, ends_at),
            Outcome::TimedOut => self.end(Response::TimedOut),
            Outcome::Busy => self.end(Response::Busy),
            Outcome::Place { place, waiters } => self.end(Response::Place { place, waiters }),
            Outcome::Renewed { ends_at } => self.end(Response::Renewed { ends_at }),
            Outcome::NotRenewed => self.end(Response::NotRenewed),
            Outcome::Released => self.end(Response::Released),
            Outcome::NotHeld => self.end(Response::NotHeld),
            Outcome::Elsewhere => self.end(Response::Elsewhere),
            Outcome::Unknown => self.end(Response::Unknown),
            Outcome::Unsent => {
                if let Some(permit) = self.permit.take() {
                    self.send(Response::Unsent(permit));
                }
            }
            Outcome::Unanswered { why: UnansweredReason::Moved, .. }
                if matches!(request.kind, Kind::Release { .. } | Kind::Renew { .. })
                    && let Some(permit) = self.permit.take() =>
            {
                self.send(Response::Moved(permit));
            }
            Outcome::Unanswered { sent_at, why } => {
                let claim = Arc::clone(self.claim.get_or_insert_default());
                let recorded = !matches!(why, UnansweredReason::Lost(_));
                let answer = Response::Unanswered(Unanswered { sent_at, why, claim });
                // A late answer may still come, and takes a place until then.
                if recorded { self.send(answer) } else { self.end(answer) }
            }
        }
    }
}
