//! Chained acquires, with which a multi-lock acquire gets all of its free keys in one round trip.
//!
//! An ordinary acquire, the *head*, is followed in the same write by one *link* for each later key. The server grants a
//! link only if it granted the previous request immediately, and a link never queues. The grants of a chain are therefore
//! a prefix of its keys. The first key without a grant becomes the head of a new chain, under a new owner.
//!
//! A link whose response is lost may have been granted, so it is verified. The client verifies the links in order,
//! because the first one that is not held ends the chain. A tombstone for each of the others would let a few calls exhaust
//! the server's limit. Without resolution, a link that is not held then fails the call.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ticketing_protocol::Extensions;
use tokio::sync::oneshot;

use super::Acquire;
use super::recovery::MIN_RESOLUTION_TIME;
use crate::broker::Shared;
use crate::connection::{Caller, Command, GrantGuard, Response, SessionHandle, Unanswered};
use crate::lock::orphan::{Lookup, Method, look_up_until_answered, warn_unresolved};
use crate::lock::ticket::Ticket;
use crate::lock::verify::Verdict;
use crate::operation::error::{Cause, TicketError};
use crate::session::{Kind, Request};
use crate::state::quota::{Orphan, Permit, QuotaClass, RELEASE_TIMEOUT};
use crate::system::clock::SECOND;

/// The keys that follow a head.
pub(super) struct Chain {
    keys: Vec<Arc<str>>,
    /// The links whose outcomes the call has not taken, in key order.
    links: VecDeque<Link>,
    /// The session that carries the links. The head leaves it if it reattaches.
    session: Arc<OnceLock<Arc<SessionHandle>>>,
    /// How the first of `links` is looked up if its response is lost.
    method: Method,
    /// Whether a verify has returned the grant of a link.
    is_recovered: bool,
}

struct Link {
    key: Arc<str>,
    owner: u64,
    /// `None` once the response is known to be lost.
    response: Option<oneshot::Receiver<Response>>,
}

/// The requests of the links, until they are submitted with their head.
pub(super) struct UnsentLinks {
    requests: Vec<(Request, Caller)>,
    session: Arc<OnceLock<Arc<SessionHandle>>>,
}

/// Returns the command that submits an acquire, and its links if the server supports them. Links that are dropped instead
/// count as not granted.
#[inline]
pub(super) fn command(
    shared: &Shared,
    handle: &Arc<SessionHandle>,
    head: Request,
    caller: Caller,
    links: Option<UnsentLinks>,
) -> Command {
    match links.filter(|_| supports_chains(handle)) {
        None => Command::Submit(head, caller),
        Some(UnsentLinks { mut requests, session }) => {
            session.get_or_init(|| Arc::clone(handle));
            // The chain ends before a key for which an earlier call may still be on its way to the server.
            let in_order =
                requests.iter().take_while(|(it, _)| !shared.affinity.could_overtake(&it.key, handle));
            requests.truncate(in_order.count());
            requests.insert(0, (head, caller));
            Command::SubmitAll(requests)
        }
    }
}

fn supports_chains(handle: &SessionHandle) -> bool {
    handle.server_info.extensions.has(Extensions::CHAINS)
}

impl Acquire {
    /// Makes this acquire the head of a chain. Once it is granted, [`next_link`](Self::next_link) returns the locks of
    /// `keys`.
    pub(crate) fn followed_by(mut self, keys: &[Arc<str>]) -> Self {
        self.chain = (!keys.is_empty()).then(|| {
            let (links, session, method) = (VecDeque::new(), Arc::default(), Method::Verify);
            Box::new(Chain { keys: keys.to_vec(), links, session, method, is_recovered: false })
        });
        self
    }

    /// Creates the links for a head that is about to be submitted, to the session `handle` if that is known.
    #[inline]
    pub(super) fn start_chain(&mut self, handle: Option<&SessionHandle>) -> Option<UnsentLinks> {
        // An attach continues the head that the current links follow.
        if self.chain.is_none() || self.lost.is_some() {
            return None;
        }
        // The head was not granted, and may now wait. The call must not hold any later key meanwhile.
        self.abandon_chain();
        handle.is_none_or(supports_chains).then(|| self.create_links()).flatten()
    }

    fn create_links(&mut self) -> Option<UnsentLinks> {
        let (shared, chain) = (&self.broker_ref.0, self.chain.as_mut()?);
        let (wait_secs, lease_secs) =
            (u8::try_from(self.params.wait_secs).unwrap_or(u8::MAX), self.params.lease_secs);
        let (mut requests, mut previous) = (Vec::with_capacity(chain.keys.len() + 1), self.owner);
        for key in &chain.keys {
            // The remaining keys then take another round trip.
            let Some(permit) = shared.quotas.admit(QuotaClass::Chained) else { break };
            let ((caller, response), owner) = (Caller::new(permit), shared.next_owner());
            let kind = Kind::ChainedAcquire { owner, previous, wait_secs, lease_secs };
            requests.push((Request::new(Arc::clone(key), kind, self.until), caller));
            chain.links.push_back(Link { key: Arc::clone(key), owner, response: Some(response) });
            previous = owner;
        }
        (chain.session, chain.method) = (Arc::default(), Method::Verify);
        Some(UnsentLinks { requests, session: Arc::clone(&chain.session) })
    }

    /// After the grant of the head, returns the outcome for the next key. `None` if that key was not granted, so that it
    /// needs an acquire of its own. `deadline` is the time that is left until the deadline of the call.
    pub(crate) async fn next_link(
        &mut self,
        deadline: Option<Duration>,
    ) -> Option<Result<Ticket, TicketError>> {
        let Link { key, owner, .. } = self.chain.as_ref()?.links.front()?;
        let (shared, key, owner) = (Arc::clone(&self.broker_ref.0), Arc::clone(key), *owner);
        let outcome = match shared.within(deadline, self.receive_link(&key, owner)).await {
            Some(outcome) => outcome,
            None => Some(Err(self.deadline_after_grant())),
        };
        if !matches!(outcome, Some(Ok(_))) {
            self.abandon_chain();
        }
        Some(outcome?.map_err(|cause| cause.for_acquire(&key, owner)))
    }

    /// The link stays in the chain until its outcome is known, so that a cancellation at any point releases its grant.
    async fn receive_link(&mut self, key: &Arc<str>, owner: u64) -> Option<Result<Ticket, Cause>> {
        let chain = self.chain.as_mut()?;
        let link = chain.links.front_mut()?;
        let response = link.response.as_mut()?.await;
        link.response = None;
        let session = chain.session.get().cloned();
        match response {
            Ok(Response::Granted { grant, ends_at }) => {
                chain.links.pop_front();
                Some(self.accept(grant, ends_at, owner, session.as_deref()))
            }
            Ok(Response::Unanswered(unanswered)) => self.verify_link(key, owner, session, unanswered).await,
            // No later link can have been granted either.
            response => {
                chain.links.clear();
                matches!(response, Ok(Response::Busy)).then(|| Err(self.busy(session.as_deref())))
            }
        }
    }

    async fn verify_link(
        &mut self,
        key: &Arc<str>,
        owner: u64,
        session: Option<Arc<SessionHandle>>,
        unanswered: Unanswered,
    ) -> Option<Result<Ticket, Cause>> {
        let cause = self.indeterminate_of(key, owner, session.as_ref(), unanswered);
        let Cause::Indeterminate { unresolved, .. } = &cause else { return Some(Err(cause)) };
        let shared = &self.broker_ref.0;
        let _recovery = shared.recovery.clone();
        let verdict = unresolved.query(shared.left(self.wait_ends_at()).max(MIN_RESOLUTION_TIME), true).await;
        let chain = self.chain.as_mut()?;
        let outcome = match verdict {
            Ok(Verdict::Held(ticket)) => {
                chain.is_recovered = true;
                Some(Ok(ticket))
            }
            Ok(Verdict::NotAcquired) => {
                chain.method = Method::Attach;
                None
            }
            // The grant is gone, and an owner is never granted a lock twice.
            Err(Cause::InsufficientLease { .. } | Cause::RevokedOnArrival) => None,
            Err(_) => return Some(Err(cause)),
        };
        chain.links.pop_front();
        // As for a single key, only resolution may follow an unanswered acquire with a new one.
        outcome.or((!self.params.resolve).then_some(Err(Cause::PositionLost)))
    }

    /// Whether the grant of a link has outlasted a lost connection, which has used up part of its lease.
    pub(crate) fn has_recovered_links(&self) -> bool {
        self.chain.as_ref().is_some_and(|chain| chain.is_recovered)
    }

    /// Releases the grants of the remaining links in the background.
    #[inline]
    pub(super) fn abandon_chain(&mut self) {
        let Some(chain) = self.chain.as_mut().filter(|chain| !chain.links.is_empty()) else { return };
        let (shared, links) = (&self.broker_ref.0, std::mem::take(&mut chain.links));
        // As for a single key, the cleanup after a `hold` outlasts an outage of up to one lease.
        let lease = if self.params.is_hold { u64::from(self.params.lease_secs) * SECOND } else { 0 };
        // Without a task, a grant is still released if its response arrives.
        if let Some(permit) = shared.quotas.admit(QuotaClass::Dropped) {
            shared.spawn(release_links(
                Arc::clone(shared),
                links,
                chain.method,
                lease.max(RELEASE_TIMEOUT),
                permit,
            ));
        }
    }
}

/// Each lookup can take `timeout` nanoseconds. The permit bounds the number of these tasks, and makes a close wait.
async fn release_links(
    shared: Arc<Shared>,
    links: VecDeque<Link>,
    mut method: Method,
    timeout: u64,
    mut permit: Permit,
) {
    // Dropping the guard would charge the release to the quota of acquires.
    let release = |grant: GrantGuard| {
        shared.quotas.release_in_background(grant.lock.clone(), None);
        grant.take();
    };
    for Link { key, owner, response } in links {
        if let Some(response) = response {
            match response.await {
                Ok(Response::Granted { grant, .. }) => {
                    release(grant);
                    continue;
                }
                Ok(Response::Unanswered(_)) => {}
                Ok(_) | Err(_) => return,
            }
        }
        let orphan = Orphan { key, owner, permit, until: shared.now().saturating_add(timeout) };
        match look_up_until_answered(&shared, &orphan, method).await {
            Lookup::Granted(grant) => release(grant),
            // The chain cannot grow any more. Later links may still be held, if this one was granted and has ended.
            Lookup::NotGranted => method = Method::Attach,
            Lookup::Unanswered | Lookup::Failed => return warn_unresolved(&orphan.key, orphan.owner),
        }
        permit = orphan.permit;
    }
}
