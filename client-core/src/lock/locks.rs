//! One type for a single lock and a multi-lock.

use std::future::Future;
use std::time::Duration;

use futures_util::future::{Either, FutureExt as _, join_all};
use ticketing_protocol::handshake::Domain;

use crate::lease::monitor::Kept;
use crate::lease::renewal::Monitors;
use crate::lock::grant::PortableGrant;
use crate::lock::multi_lock::Tickets;
use crate::lock::ticket::Ticket;
use crate::operation::error::TicketError;
use crate::types::loss_reason::LossReason;

/// The result of an acquire: one lock, or several that were acquired together.
///
/// Both are held, renewed and released in the same way, so a binding needs only one type.
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # use std::time::Duration;
/// # use ticketing::embed::{Embedded, Locks, block_on};
/// # use ticketing::{TicketBroker, TicketError};
/// let embedded = Embedded::start(TicketBroker::builder().address(address))?;
/// let second = Duration::from_secs(1);
/// let one = Locks::from(block_on(embedded.broker().acquire("seat:12", second, second))?);
/// let two = Locks::from(block_on(embedded.broker().acquire_all(["b", "a"], second, second))?);
/// let keys = |locks: &Locks| locks.tickets().iter().map(|ticket| ticket.key().to_owned()).collect::<Vec<_>>();
/// assert_eq!((keys(&one), keys(&two)), (vec!["seat:12".into()], vec!["a".into(), "b".into()]));
/// block_on(one.release())?;
/// block_on(two.release())?;
/// # Ok::<(), TicketError>(())
/// ```
#[derive(Debug)]
pub struct Locks(Held);

#[derive(Debug)]
enum Held {
    One(Ticket),
    All(Tickets),
}

impl From<Ticket> for Locks {
    fn from(ticket: Ticket) -> Self {
        Self(Held::One(ticket))
    }
}

impl From<Tickets> for Locks {
    fn from(tickets: Tickets) -> Self {
        Self(Held::All(tickets))
    }
}

impl Locks {
    /// The ticket of a single-lock acquire; `None` for a multi-lock acquire.
    #[must_use]
    pub const fn one(&self) -> Option<&Ticket> {
        match &self.0 {
            Held::One(ticket) => Some(ticket),
            Held::All(_) => None,
        }
    }

    /// The ticket of each lock, in acquisition order.
    pub fn tickets(&self) -> &[Ticket] {
        match &self.0 {
            Held::One(ticket) => std::slice::from_ref(ticket),
            Held::All(tickets) => tickets.each(),
        }
    }

    pub(crate) fn first(&self) -> &Ticket {
        match &self.0 {
            Held::One(ticket) => ticket,
            #[expect(clippy::indexing_slicing, reason = "a multi-lock acquire rejects an empty list")]
            Held::All(tickets) => &tickets.each()[0],
        }
    }

    /// The fencing domain, within which tokens are comparable, if the server reported one.
    #[must_use]
    pub fn domain(&self) -> Option<Domain> {
        self.tickets().first().and_then(Ticket::domain)
    }

    /// A lower bound on the time left on the lease that expires first.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.tickets().iter().map(Ticket::remaining).min().unwrap_or_default()
    }

    /// Rechecks that each lease has the minimum remaining time that the acquire required.
    ///
    /// # Errors
    /// `InsufficientLease`, or `Closed` if the client was closed after the grant.
    pub fn check_lease(&self) -> Result<(), TicketError> {
        self.tickets().iter().try_for_each(Ticket::check_lease)
    }

    /// See [`Ticket::renew`] and [`Tickets::renew`].
    ///
    /// # Errors
    /// The same as those methods.
    pub fn renew(&self, lease: Duration) -> impl Future<Output = Result<(), TicketError>> + Send + use<> {
        match &self.0 {
            Held::One(ticket) => Either::Left(ticket.renew(lease)),
            Held::All(tickets) => Either::Right(tickets.renew(lease)),
        }
    }

    /// See [`Ticket::keep`] and [`Tickets::keep`].
    ///
    /// # Errors
    /// The same as those methods.
    pub fn keep(&self, up_to: Duration) -> Result<Kept, TicketError> {
        match &self.0 {
            Held::One(ticket) => ticket.keep(up_to),
            Held::All(tickets) => tickets.keep(up_to),
        }
    }

    /// See [`Ticket::release`] and [`Tickets::release`].
    ///
    /// # Errors
    /// The same as those methods.
    pub fn release(self) -> impl Future<Output = Result<(), TicketError>> + Send {
        match self.0 {
            Held::One(ticket) => Either::Left(ticket.release()),
            // Boxed so that the single-lock future stays small.
            Held::All(tickets) => Either::Right(Box::pin(tickets.release())),
        }
    }

    pub(crate) fn exit(self) -> impl Future<Output = Result<(), TicketError>> + Send {
        match self.0 {
            Held::One(ticket) => Either::Left(ticket.exit()),
            Held::All(tickets) => Either::Right(Box::pin(tickets.exit())),
        }
    }

    /// Like [`keep`](Self::keep), but replaces a running auto-renewal, which continues if that fails.
    pub(crate) fn replace_keep(&mut self, up_to: Duration) -> Result<Kept, TicketError> {
        let Some(previous) = self.monitors_mut().renewal.take() else { return self.keep(up_to) };
        let kept = self.keep(up_to);
        match kept {
            Ok(_) => previous.discard(),
            Err(_) => self.monitors_mut().renewal = previous.into(),
        }
        kept
    }

    fn monitors_mut(&mut self) -> &mut Monitors {
        match &mut self.0 {
            Held::One(ticket) => &mut ticket.monitors,
            Held::All(tickets) => &mut tickets.monitors,
        }
    }

    /// Stops auto-renewal, and reports a loss or, with `None`, a release.
    pub(crate) fn end_monitors(&self, outcome: Option<LossReason>) {
        match &self.0 {
            Held::One(ticket) => ticket.monitors.end(outcome),
            Held::All(tickets) => tickets.monitors.end(outcome),
        }
    }

    /// The outcome of a `hold` that ends while other work still uses its locks.
    pub(crate) fn confirm_hold(&self) -> impl Future<Output = Result<(), TicketError>> + Send + use<> {
        if let Some(reason) = self.monitor().loss_only().loss_reason() {
            return Either::Left(std::future::ready(Err(self.first().lost(reason))));
        }
        Either::Right(join_all(self.tickets().iter().map(Ticket::confirm_hold)).map(TicketError::merge))
    }

    pub(crate) fn start_hold(&self) -> Kept {
        match &self.0 {
            Held::One(ticket) => ticket.start_hold(),
            Held::All(tickets) => tickets.start_hold(&self.first().params),
        }
    }

    pub(crate) fn monitor(&self) -> Kept {
        match &self.0 {
            Held::One(ticket) => ticket.monitor(),
            Held::All(tickets) => tickets.monitor(),
        }
    }

    /// See [`Ticket::into_grant`] and [`Tickets::into_grants`]. Grants are in the order of
    /// [`tickets`](Locks::tickets).
    #[must_use]
    pub fn into_grants(self) -> Vec<PortableGrant> {
        match self.0 {
            Held::One(ticket) => vec![ticket.into_grant()],
            Held::All(tickets) => tickets.into_grants(),
        }
    }
}
