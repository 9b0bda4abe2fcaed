//! A caller that adopts a grant which another client has detached.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ticketing::{AcquireOptions, ErrorKind, PortableGrant, Ticket, TicketError};
use ticketing_history::Outcome;
use tokio::time::sleep;

use super::{End, Worker};
use crate::client::params::AcquireParams;
use crate::operator::force_release;
use crate::tenants::Tenant;
use crate::trace::note;

/// The latest detached grants, each with the number of its client.
static DETACHED: Mutex<VecDeque<(u8, PortableGrant)>> = Mutex::new(VecDeque::new());

/// Older grants have expired.
const MAX_DETACHED: usize = 4;

const SCRIPTED_LEASE: Duration = Duration::from_secs(30);

fn detached() -> MutexGuard<'static, VecDeque<(u8, PortableGrant)>> {
    DETACHED.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Worker {
    pub(super) fn detach(&self, ticket: Ticket) {
        let (grant, mut grants) = (ticket.into_grant(), detached());
        grants.push_front((self.who.0, grant));
        grants.truncate(MAX_DETACHED);
    }

    /// Takes a grant of another client of this tenant. As in a message queue, some are delivered again.
    pub(super) fn take_detached(&self) -> Option<PortableGrant> {
        let mut grants = detached();
        let is_offered = |(number, grant): &(u8, PortableGrant)| {
            *number != self.who.0 && Tenant::of(grant.key.as_bytes()) == self.tenant
        };
        let position = grants.iter().position(is_offered)?;
        let is_redelivered = self.with(|ctx, _| ctx.random.chance(0.3));
        if is_redelivered { grants.get(position).cloned() } else { grants.remove(position) }
            .map(|(_, grant)| grant)
    }

    async fn acquire_free_key(&self, limit: u16) -> Ticket {
        let options = AcquireOptions { wait: SCRIPTED_LEASE, lease: SCRIPTED_LEASE, min_remaining: None };
        let ticket = self.broker.acquire_with("script", options).limit(limit).await.expect("a free key");
        self.accept_hidden(&ticket);
        ticket
    }

    /// Defers a release, and then tries to adopt that grant. An adopter would repeat work that has finished.
    pub(in crate::client) async fn run_deferred_adoption(self, limit: u16) {
        let ticket = self.acquire_free_key(limit).await;
        let grant = ticket.grant();
        self.release_after_minimum(ticket).await;
        let result = self.broker.adopt(&grant, SCRIPTED_LEASE).await;
        self.with(|ctx, _| {
            ctx.default_holds -= 1;
            if !result.as_ref().is_err_and(TicketError::is_not_held) {
                ctx.ledger
                    .fail("Minimum hold", format!("the adoption of a finished grant returned {result:?}"));
            } else if !(ctx.ledger.is_deferred(grant.token) && ctx.ledger.is_held(grant.token)) {
                ctx.ledger.fail("Liveness", format!("the release of {} is not deferred", grant.token));
            }
        });
    }

    /// Adopts its own grant. A forced release of the old token must then be rejected, and leave the lock held.
    pub(in crate::client) async fn run_forced_adoption(self, limit: u16, slot: u8) {
        let grant = self.acquire_free_key(limit).await.into_grant();
        let ticket = self.try_adopt(&grant, SCRIPTED_LEASE).await.expect("a current grant");
        let outcome = force_release(&grant.key, grant.token, slot).await;
        assert_eq!(outcome, Some(Outcome::NotHeld { retried: false }));
        // The history's checker would treat an immediate release as concurrent with that request.
        sleep(Duration::from_secs(1)).await;
        self.release(ticket).await;
        self.with(|ctx, _| ctx.default_holds -= 1);
    }

    pub(super) async fn adopt(&mut self, grant: PortableGrant, params: &AcquireParams) -> End {
        let lease = Duration::from_secs(params.lease_secs.into());
        let Some(ticket) = self.try_adopt(&grant, lease).await else { return End::NotGranted };
        self.use_lock(ticket, params).await;
        End::Granted
    }

    async fn try_adopt(&self, grant: &PortableGrant, lease: Duration) -> Option<Ticket> {
        let token = grant.token;
        if self.with(|ctx, _| ctx.random.chance(0.1)) {
            let mut forged = grant.clone();
            forged.key.push('x');
            if let Ok(ticket) = self.broker.adopt(&forged, lease).await {
                self.with(|ctx, _| ctx.ledger.fail("Adoption", format!("a forged grant became {ticket:?}")));
            }
        }
        let fair = self.with(|ctx, _| ctx.fair);
        let result = self.broker.adopt(grant, lease).await;
        note(format_args!("adopts {token}: {result:?}"));
        self.with(|ctx, client| match &result {
            Ok(ticket) if (ticket.key(), ticket.share()) == (&*grant.key, grant.share) => {
                ctx.ledger.adopted(ctx.now, client.who(), token, ticket.token());
            }
            Err(error) if error.is_not_held() => ctx.ledger.not_held(ctx.now, token, true),
            // The maximum hold may end before the current lease does.
            Err(error) if error.is_busy() && (!fair || ctx.ledger.max_hold_secs.is_some()) => {}
            Err(error) if error.kind() == ErrorKind::NotConnected && !fair => {}
            _ => ctx.ledger.fail("Adoption", format!("the adoption of {grant:?} returned {result:?}")),
        });
        result.ok().inspect(|ticket| self.holds_on(ticket))
    }
}
