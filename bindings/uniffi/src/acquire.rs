//! A pending single-lock acquire.
//!
//! Waiting (`join`) and taking the ticket (`ticket`) are separate methods. With a single async method, a
//! ticket could leak on its way to a task that was just cancelled: dropping the foreign future discards a
//! raw handle without dropping the ticket behind it.

use std::sync::Arc;

use ticketing::Placement;
use ticketing::embed::Embedded;

use crate::acquire_task::AcquireTask;
use crate::error::TicketError;
use crate::process::ForkGuard;
use crate::ticket::Ticket;

/// A pending acquire. Call `join` to wait for it, then `ticket` to get the result.
///
/// Dropping the last reference leaves the queue and releases any late grant. Abandoning a `join` does
/// not: the acquire keeps its queue position until it is cancelled, is dropped or completes.
#[derive(Debug, uniffi::Object)]
pub struct Acquire {
    task: ForkGuard<AcquireTask>,
    placement: ForkGuard<Placement>,
}

/// The position of an acquire in its key's queue.
#[derive(Clone, Copy, Debug, uniffi::Record)]
pub struct Place {
    /// The queue position; 1 is the head. 0 means not queued: the acquire has not been sent yet or has
    /// completed.
    pub place: u32,
    /// The number of waiters for the key.
    pub waiters: u32,
}

#[uniffi::export]
impl Acquire {
    /// Waits for the acquire to complete, successfully or not. Abandoning the wait does not cancel it.
    pub async fn join(&self) -> Result<(), TicketError> {
        self.task()?.state.join().await;
        Ok(())
    }

    /// Takes the ticket from a completed acquire. The ticket can be taken only once.
    ///
    /// Fails with `Timeout`, `Busy`, `NotConnected`, `InsufficientLease`, `Auth`, `Tls`, `WrongDomain`,
    /// `InvalidInput`, `ClientCapacity` or `Closed` if the lock was definitely not acquired, and with
    /// `Cancelled` if the acquire was cancelled. Also fails with `InvalidInput` if the acquire is still
    /// pending or the ticket was already taken.
    ///
    /// Fails with `Indeterminate` if the request was sent but no response arrived. The request is never
    /// retried automatically. Do not enter the critical section; call `verify` to resolve the outcome.
    ///
    /// If the lease has expired or has less than `min_remaining` left by the time of this call, the lock
    /// is released and the call fails with `InsufficientLease`.
    pub fn ticket(&self) -> Result<Arc<Ticket>, TicketError> {
        Ok(Arc::new(Ticket(self.task()?.take()?)))
    }

    /// Leaves the queue. A pending acquire completes as `Cancelled`, and an untaken ticket or a late
    /// grant is released. Otherwise this has no effect.
    pub fn cancel(&self) -> Result<(), TicketError> {
        self.task()?.cancel();
        Ok(())
    }

    /// Queries the server for the current queue position.
    ///
    /// Fails with `Unsupported` without protocol extension 1, with `NotConnected` if no response arrives
    /// within 5 s, or with `ClientCapacity`, `Closed` or a configuration error.
    pub async fn place(&self) -> Result<Place, TicketError> {
        let ticketing::Place { place, waiters } = self.placement.get()?.place().await?;
        Ok(Place { place, waiters })
    }

    /// Resolves an `Indeterminate` acquire, waiting up to `timeout` seconds.
    ///
    /// Requires protocol extension 1. Returns true if the lock is held: call `ticket` to take it, with
    /// the lease of the original acquire. Returns false if the lock was not acquired and never will be.
    ///
    /// Fails with `Indeterminate` if the outcome is still unknown; retry in that case. Can also fail with
    /// `InsufficientLease`, `Unsupported`, `ClientCapacity` or `Closed`, or with `InvalidInput` if there
    /// is nothing to resolve.
    #[uniffi::method(default(timeout = 10.0))]
    pub async fn verify(&self, timeout: f64) -> Result<bool, TicketError> {
        self.task()?.state.verify(timeout).await
    }
}

impl Acquire {
    pub(crate) fn begin(embedded: &Embedded, acquire: ticketing::Acquire) -> Arc<Self> {
        let placement = ForkGuard::new(acquire.placement());
        Arc::new(Self { task: ForkGuard::new(AcquireTask::new(embedded, acquire)), placement })
    }

    pub(crate) fn task(&self) -> Result<&AcquireTask, TicketError> {
        self.task.get()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    #![allow(clippy::unwrap_used, clippy::panic, reason = "tests")]

    use std::future::Future;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use ticketing::embed::block_on;
    use ticketing_test_support::Server;

    use super::*;
    use crate::broker::TicketBroker;
    use crate::settings::BrokerSettings;

    /// Starts a server and connects to it. These tests cover the async API, which the Ruby tests do not.
    pub(crate) fn connect() -> (Server, TicketBroker) {
        let server = Server::start(&[]);
        let addresses = vec![server.addr().to_string()];
        let settings = BrokerSettings {
            addresses,
            secret: None,
            token: None,
            tls: None,
            expect_domain: None,
            max_pending: None,
            only_configured: false,
            client_name: None,
        };
        let broker = TicketBroker::new(settings).unwrap();
        block_on(broker.wait_ready(60.0)).unwrap();
        (server, broker)
    }

    fn acquire(broker: &TicketBroker) -> Arc<Acquire> {
        broker.acquire("k".to_owned(), Some(60.0), Some(60.0), None).unwrap()
    }

    pub(crate) fn joined(broker: &TicketBroker) -> Arc<Acquire> {
        let acquire = acquire(broker);
        block_on(acquire.join()).unwrap();
        acquire
    }

    #[test]
    fn ticket_can_be_taken_once_after_join() {
        let (_server, broker) = connect();
        let first = joined(&broker);
        let ticket = first.ticket().unwrap();
        assert!(matches!(first.ticket(), Err(TicketError::InvalidInput { .. })));
        assert!(ticket.remaining() > 0.0);

        let second = acquire(&broker);
        assert!(matches!(second.ticket(), Err(TicketError::InvalidInput { .. })), "still pending");
        block_on(ticket.release()).unwrap();
        assert!(matches!(block_on(ticket.release()), Err(TicketError::NotHeld { .. })));
        block_on(second.join()).unwrap();
        assert!(second.ticket().unwrap().token() > ticket.token());
        block_on(broker.shutdown()).unwrap();
        block_on(broker.shutdown()).unwrap();
    }

    #[test]
    fn ticket_taken_too_late_is_released() {
        let (_server, broker) = connect();
        for (lease, min_remaining) in [(1.0, None), (60.0, Some(59.0))] {
            let late = broker.acquire("k".to_owned(), Some(60.0), Some(lease), min_remaining).unwrap();
            block_on(late.join()).unwrap();
            std::thread::sleep(std::time::Duration::from_secs(1));
            for _ in 0..2 {
                assert!(matches!(late.ticket(), Err(TicketError::InsufficientLease { .. })));
            }

            assert!(joined(&broker).ticket().unwrap().remaining() > 30.0);
        }
    }

    #[test]
    fn abandoned_join_stays_queued_and_cancel_leaves_the_queue() {
        let (_server, broker) = connect();
        let held = joined(&broker).ticket().unwrap();

        let waiting = acquire(&broker);
        let mut context = Context::from_waker(Waker::noop());
        assert_eq!(pin!(waiting.join()).poll(&mut context), Poll::Pending);
        while block_on(waiting.place()).unwrap().place != 1 {}
        waiting.cancel().unwrap();
        block_on(waiting.join()).unwrap();
        assert!(matches!(waiting.ticket(), Err(TicketError::Cancelled { .. })));
        block_on(held.release()).unwrap();
    }

    #[test]
    fn untaken_ticket_is_released() {
        let (_server, broker) = connect();
        let cancelled = joined(&broker);
        cancelled.cancel().unwrap();
        assert!(matches!(cancelled.ticket(), Err(TicketError::Cancelled { .. })));
        drop(joined(&broker));
        // Dropped while still pending.
        drop(acquire(&broker));

        block_on(joined(&broker).ticket().unwrap().release()).unwrap();
    }
}
