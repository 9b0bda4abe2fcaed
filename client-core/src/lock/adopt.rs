//! Adoption of detached locks, and their renewal without an adoption.

use std::iter::once;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ticketing_protocol::RejectCode;
use tokio::sync::oneshot;

use crate::broker::{BrokerRef, Phase, Shared};
use crate::connection::{Response, SessionHandle};
use crate::lease::holder::Lease;
use crate::lease::timing::usable;
use crate::lock::grant::PortableGrant;
use crate::lock::multi_lock::Tickets;
use crate::lock::record::record;
use crate::lock::ticket::Ticket;
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::{AcquireParams, Invalid, MAX_LEASE, MULTI_LOCK_KEYS, check_key, check_lease};
use crate::operation::retry::Retry;
use crate::session::Kind;
use crate::state::acquisition::Lock;
use crate::state::lifecycle::Rules;
use crate::state::quota::{QuotaClass, RELEASE_TIMEOUT};
use crate::system::clock::nanos;
use crate::telemetry::Mode;
use crate::types::share::Share;

/// Takes over the grants, each under a new token. Once the first key is adopted, an error or a cancellation releases
/// all locks.
pub(crate) async fn adopt(
    broker_ref: &Arc<BrokerRef>,
    grants: Vec<PortableGrant>,
    lease: Duration,
) -> Result<Tickets, TicketError> {
    let (shared, lease_secs, grants) = (&broker_ref.0, check_lease(lease)?, check_grants(grants)?);
    let mut wait = shared.subscribers.start_wait(Mode::Adopted, grants.iter().map(|it| &*it.key));
    let result = async {
        let session = session_for(shared, &grants).await?;
        let permit = shared.admit(QuotaClass::Adoption)?;
        let adoption = Adoption { broker_ref: Arc::clone(broker_ref), session, lease_secs };
        // In its own task, which outlasts a cancellation: only the responses have the tokens for the releases.
        let (sender, receiver) = oneshot::channel();
        shared.spawn(async move {
            drop(sender.send(adoption.take_over_all(&grants).await));
            drop(permit);
        });
        let tickets = tokio::select! {
            biased;
            tickets = receiver => tickets.map_err(|_| Cause::Closed)??,
            () = shared.reached(Phase::Draining) => return Err(Cause::Closed.into()),
        };
        // An outage can have used up much of a lease.
        let aged = tickets.iter().filter(|ticket| ticket.remaining() < lease / 2);
        TicketError::merge(join_all(aged.map(|ticket| renew_aged(ticket, lease_secs))).await)?;
        Ok(Tickets::join(tickets).ok_or(Cause::Closed)?)
    }
    .await;
    record(&mut wait, result.as_ref().map(|tickets| tickets.0.as_slice()));
    result
}

/// Renews detached locks, which keep their tokens. Returns the grants with their new remaining times.
pub(crate) async fn renew_grants(
    shared: &Arc<Shared>,
    grants: Vec<PortableGrant>,
    lease: Duration,
) -> Result<Vec<PortableGrant>, TicketError> {
    let (lease_secs, grants) = (check_lease(lease)?, check_grants(grants)?);
    let domain = session_for(shared, &grants).await?.server_info.domain;
    let _permit = shared.admit(QuotaClass::Renewal)?;
    // `remaining` is stale by an unknown amount, so a lease counts as expired until it is renewed.
    let lease = |it: &PortableGrant| {
        Lease::new(shared, Lock { key: it.key.as_str().into(), token: it.token }, Rules::default(), 0, 0)
    };
    let leases = grants.iter().map(lease).collect::<Vec<_>>();
    TicketError::merge(join_all(leases.iter().map(|lease| lease.renew_detached(lease_secs))).await)?;
    let renewed = |(grant, lease): (_, Lease)| PortableGrant { remaining: lease.left(), domain, ..grant };
    Ok(grants.into_iter().zip(leases).map(renewed).collect())
}

/// Returns the grants in key order, without duplicates.
fn check_grants(mut grants: Vec<PortableGrant>) -> Result<Vec<PortableGrant>, TicketError> {
    grants.sort_by(|a, b| (&a.key, a.token).cmp(&(&b.key, b.token)));
    grants.dedup_by(|a, b| (&a.key, a.token) == (&b.key, b.token));
    if !MULTI_LOCK_KEYS.contains(&grants.len()) {
        return Err(Invalid::KeyCount("grants", grants.len()).into());
    }
    grants.iter().try_for_each(|it| check_key(&it.key))?;
    Ok(grants)
}

/// Waits for a session, and checks its fencing domain: in another one, a token may belong to another holder.
async fn session_for(shared: &Shared, grants: &[PortableGrant]) -> Result<Arc<SessionHandle>, TicketError> {
    let until = shared.now().saturating_add(RELEASE_TIMEOUT);
    let session =
        shared.session(until, Phase::Open, |route| route.pick(0).cloned()).await.map_err(Cause::from)?;
    let found = session.server_info.domain;
    for grant in grants {
        if let Some(expected) = grant.domain.filter(|_| grant.domain != found) {
            return Err(
                Cause::ForeignGrant { expected, found }.for_token(&grant.key.as_str().into(), grant.token)
            );
        }
    }
    Ok(session)
}

struct Adoption {
    broker_ref: Arc<BrokerRef>,
    /// The session that has confirmed the domain. The requests can take any other.
    session: Arc<SessionHandle>,
    lease_secs: u8,
}

/// A lock under its new token. Unlike a ticket, it can be created while the client is closing.
struct Adopted {
    lock: Lock,
    share: Option<Share>,
    owner: u64,
    expiry: u64,
}

impl Adoption {
    /// Two adopters that sent all keys at once could each get some. So the first key goes alone, and decides between them.
    async fn take_over_all(&self, grants: &[PortableGrant]) -> Result<Vec<Ticket>, TicketError> {
        let Some((first, others)) = grants.split_first() else { return Ok(Vec::new()) };
        let first = self.take_over(first).await?;
        let results = join_all(others.iter().map(async |grant| {
            let result = self.take_over(grant).await;
            // No other client can adopt the set any more, so a lock that remains under its old token is of no use.
            if result.as_ref().is_err_and(|error| !error.is_not_held()) {
                self.release(Lock { key: grant.key.as_str().into(), token: grant.token });
            }
            result
        }))
        .await;
        // Every lock gets its ticket before an error is returned, so that dropping the tickets releases all.
        let tickets: Vec<_> = once(Ok(first)).chain(results).map(|result| self.register(result?)).collect();
        tickets.into_iter().collect()
    }

    /// Repeats the request until it gets a response. If it has taken effect, no other request can obtain its token, so
    /// giving up earlier would leave the key locked for the rest of the lease.
    async fn take_over(&self, grant: &PortableGrant) -> Result<Adopted, TicketError> {
        let (shared, key) = (&self.broker_ref.0, Arc::<str>::from(grant.key.as_str()));
        let failed = |cause: Cause| cause.for_token(&key, grant.token);
        let (started, owner, lease_secs) = (shared.now(), shared.next_owner(), self.lease_secs);
        let lease = Duration::from_secs(lease_secs.into()).max(grant.remaining.min(MAX_LEASE));
        let until = started.saturating_add(nanos(lease).max(RELEASE_TIMEOUT));
        let kind = Kind::Adopt { token: grant.token, owner, lease_secs };
        let permit = shared.quotas.admit_unbounded(QuotaClass::AdoptedKey);
        #[expect(clippy::wildcard_enum_match_arm, reason = "no other response is valid for an adoption")]
        match Retry::new(shared, Arc::clone(&key), kind, permit, until).await.map_err(failed)? {
            Response::Adopted { token: 0, .. } => Err(failed(Cause::NotHeld)),
            Response::Adopted { lease_secs: 0, .. } => Err(failed(Cause::NotRenewed)),
            Response::Adopted { token, lease_secs } => {
                // Any attempt may be the one that took effect, so the lease counts from the first.
                let expiry = started.saturating_add(usable(lease_secs));
                Ok(Adopted { lock: Lock { key, token }, share: grant.share, owner, expiry })
            }
            Response::Rejected(RejectCode::FORBIDDEN) => Err(failed(Cause::Forbidden)),
            _ => Err(failed(Cause::AdoptionUnconfirmed(None))),
        }
    }

    /// Releases the lock instead if the client is closing.
    fn register(&self, Adopted { lock, share, owner, expiry }: Adopted) -> Result<Ticket, TicketError> {
        let (shared, params) =
            (&self.broker_ref.0, AcquireParams { lease_secs: self.lease_secs, ..AcquireParams::NONE });
        let lease = Lease::new(shared, lock.clone(), params.rules(), shared.now(), expiry);
        Ticket::register(lease, share, Arc::clone(&self.broker_ref), owner, &self.session.server_info, params)
            .ok_or_else(|| {
                self.release(lock);
                Cause::Closed.into()
            })
    }

    fn release(&self, lock: Lock) {
        self.broker_ref.0.quotas.release_in_background(lock, None);
    }
}

/// A failure matters only if the lock is gone.
async fn renew_aged(ticket: &Ticket, lease_secs: u8) -> Result<(), TicketError> {
    let renewal = ticket.lease.renew_detached(lease_secs).await;
    renewal.or_else(|error| if ticket.remaining().is_zero() { Err(error) } else { Ok(()) })
}
