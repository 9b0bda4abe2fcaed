//! One type for a single lock and a multi-lock.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::Either;
use ticketing_protocol::handshake::Domain;

use crate::config::options::{RenewalPlan, StartPlan};
use crate::lease::holder::Holder;
use crate::lease::monitor::Kept;
use crate::lock::grant::PortableGrant;
use crate::lock::multi_lock::Tickets;
use crate::lock::ticket::{Ticket, check_leases, start_error};
use crate::operation::error::{Cause, TicketError};
use crate::state::lifecycle::EndKind;
use crate::types::loss_reason::LossReason;

/// The result of an acquire: one lock, or several that were acquired together.
///
/// Both are held, renewed and released in the same way, so a binding needs only one type.
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # use std::time::Duration;
/// # use ticketing::bridge::{Locks, block_on};
/// # use ticketing::{TicketBroker, TicketError};
/// let broker = TicketBroker::builder().address(address).build_dedicated()?;
/// let second = Duration::from_secs(1);
/// let one = Locks::from(block_on(broker.acquire("seat:12", second, second))?);
/// let two = Locks::from(block_on(broker.acquire_all(["b", "a"], second, second))?);
/// let keys = |locks: &Locks| locks.tickets().iter().map(|ticket| ticket.key().to_owned()).collect::<Vec<_>>();
/// assert_eq!((keys(&one), keys(&two)), (vec!["seat:12".into()], vec!["a".into(), "b".into()]));
/// block_on(one.release())?;
/// block_on(two.release())?;
/// # Ok::<(), TicketError>(())
/// ```
#[derive(Debug)]
pub struct Locks(OneOrAll);

#[derive(Debug)]
enum OneOrAll {
    One(Ticket),
    All(Tickets),
}

impl From<Ticket> for Locks {
    fn from(ticket: Ticket) -> Self {
        Self(OneOrAll::One(ticket))
    }
}

impl From<Tickets> for Locks {
    fn from(tickets: Tickets) -> Self {
        Self(OneOrAll::All(tickets))
    }
}

impl Locks {
    /// The ticket of a single-lock acquire; `None` for a multi-lock acquire.
    #[must_use]
    pub const fn one(&self) -> Option<&Ticket> {
        match &self.0 {
            OneOrAll::One(ticket) => Some(ticket),
            OneOrAll::All(_) => None,
        }
    }

    /// The ticket of each lock, in acquisition order.
    pub fn tickets(&self) -> &[Ticket] {
        match &self.0 {
            OneOrAll::One(ticket) => std::slice::from_ref(ticket),
            OneOrAll::All(tickets) => &tickets.0,
        }
    }

    pub(crate) fn first(&self) -> &Ticket {
        match &self.0 {
            OneOrAll::One(ticket) => ticket,
            OneOrAll::All(tickets) => tickets.first(),
        }
    }

    /// The fencing domain, within which tokens are comparable, if the server reported one.
    #[must_use]
    pub fn domain(&self) -> Option<Domain> {
        self.first().domain()
    }

    /// A lower bound on the time left on the lease that expires first.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.holder().left()
    }

    /// Rechecks that each lease has the minimum remaining time that the acquire required.
    ///
    /// # Errors
    /// `InsufficientLease`, or `Closed` if the client was closed after the grant.
    pub fn check_lease(&self) -> Result<(), TicketError> {
        check_leases(self.tickets())
    }

    /// See [`Ticket::renew`] and [`Tickets::renew`].
    ///
    /// # Errors
    /// The same as those methods.
    pub fn renew(&self, lease: Duration) -> impl Future<Output = Result<(), TicketError>> + Send + use<> {
        match &self.0 {
            OneOrAll::One(ticket) => Either::Left(ticket.renew(lease)),
            OneOrAll::All(tickets) => Either::Right(tickets.renew(lease)),
        }
    }

    /// See [`Ticket::keep`] and [`Tickets::keep`].
    ///
    /// # Errors
    /// The same as those methods.
    pub fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        match &self.0 {
            OneOrAll::One(ticket) => ticket.keep(up_to),
            OneOrAll::All(tickets) => tickets.keep(up_to),
        }
    }

    /// See [`Ticket::release`] and [`Tickets::release`].
    ///
    /// # Errors
    /// The same as those methods.
    pub async fn release(self) -> Result<(), TicketError> {
        self.first().end(EndKind::Release).await
    }

    /// Starts a `hold` whose locks have just been granted, and returns its signal. Not part of the stable API.
    #[doc(hidden)]
    pub async fn start(&self, keep: Option<RenewalPlan>, min_hold: Duration) -> Result<Kept, TicketError> {
        self.prepare(min_hold).await?;
        let warning = self.deliver(&StartPlan { keep, min_hold })?;
        Ok(Kept { warning, ..Kept::new(self.holder().clone()) })
    }

    /// The part of a start that can need the server. The bridge runs it on the client thread.
    pub(crate) async fn prepare(&self, min_hold: Duration) -> Result<(), TicketError> {
        self.first().check_min_hold_support(min_hold)?;
        let Some(renewal) = self.holder().renew_late_grant() else { return Ok(()) };
        renewal.await.map_err(|error| start_error(self.tickets(), error))
    }

    /// The part of a start that immediately precedes the user's code; see [`Lifecycle::start`]. Returns the
    /// [warning](Kept::warning) about its time limit.
    ///
    /// [`Lifecycle::start`]: crate::state::lifecycle::Lifecycle::start
    pub(crate) fn deliver(&self, plan: &StartPlan) -> Result<Option<Arc<str>>, TicketError> {
        let (holder, wanted) = (self.holder(), self.first().params.min_remaining);
        let warning = plan.keep.map_or(Ok(None), |keep| holder.check_time_limit(keep.up_to));
        let warning = warning.map_err(|cause| holder.error(cause, 0))?;
        let started = holder.update(|lifecycle, now| lifecycle.start(plan, wanted, now));
        if started.map_err(|error| start_error(self.tickets(), error))? {
            holder.start_renewal_loop();
        }
        Ok(warning)
    }

    /// Ends a block, and waits for its release, because the process is about to exit. `on_unconfirmed` receives each
    /// failure that is not a loss. For the CLI; not part of the stable API.
    #[doc(hidden)]
    pub async fn finish(self, on_unconfirmed: fn(&TicketError)) -> Result<(), TicketError> {
        let end = self.holder().end(EndKind::Exit).map_err(|_| self.holder().error(Cause::NotHeld, 0))?;
        end.run_with(true, on_unconfirmed).await
    }

    /// Records why the work is being stopped, and returns the first such reason. For the CLI; not part of the stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn give_up(&self, reason: Option<LossReason>) -> Option<LossReason> {
        let first = self.holder().acquisition.update(|lifecycle| lifecycle.give_up(reason));
        // The connection error is recorded now, because the client can reconnect while the work stops.
        first.inspect(|&reason| drop(self.holder().explain(reason)))
    }

    /// The message of a loss of these locks, with the connection error that has caused it. For the CLI; not part of the
    /// stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn describe_loss(&self, reason: LossReason) -> String {
        self.holder().explain(reason).message().to_string()
    }

    pub(crate) fn holder(&self) -> &Holder {
        self.first().holder()
    }

    /// See [`Ticket::into_grant`] and [`Tickets::into_grants`]. Grants are in the order of
    /// [`tickets`](Locks::tickets).
    #[must_use]
    pub fn into_grants(self) -> Vec<PortableGrant> {
        drop(self.holder().end(EndKind::Detach));
        self.tickets().iter().map(Ticket::detached_grant).collect()
    }
}
