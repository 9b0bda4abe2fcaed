//! A set of held locks that were acquired together.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::error::{Failure, TicketError};
use crate::held::Held;
use crate::kept::Kept;
use crate::ticket::Grant;

/// A set of held locks that were acquired together. Used like a `Ticket`.
///
/// Call `release`, which reports any locks that were no longer held. Tickets dropped without it are
/// released in the background, but the timing depends on the garbage collector.
///
/// Each lock has its own fencing token. A resource protected by two locks must store both tokens and
/// accept a write only if neither stored token is greater than the writer's.
#[derive(Debug, uniffi::Object)]
pub struct Tickets {
    pub(crate) held: Arc<Held>,
    /// Additional errors from the last failed call, which `TicketError` cannot carry.
    others: Mutex<Vec<TicketError>>,
}

/// The key and fencing token of one lock in a set.
#[derive(uniffi::Record)]
pub struct LockToken {
    /// The lock's key.
    pub key: String,
    /// The lock's fencing token.
    pub token: u64,
}

#[uniffi::export]
impl Tickets {
    /// Returns the key and fencing token of each lock, in acquisition order (bytewise by key).
    #[must_use]
    pub fn tokens(&self) -> Vec<LockToken> {
        self.held.tokens.iter().map(|(key, token)| LockToken { key: key.clone(), token: *token }).collect()
    }

    /// Returns the fencing token for `key`, or no value if the key is not in this set.
    #[must_use]
    pub fn token(&self, key: String) -> Option<u64> {
        self.held.tokens.iter().find(|(name, _)| *name == key).map(|(_, token)| *token)
    }

    /// The fencing domain (32 hexadecimal digits), if the server reported one. Tokens are comparable only
    /// within a domain.
    #[must_use]
    pub fn domain(&self) -> Option<String> {
        self.held.domain.clone()
    }

    /// A lower bound on the shortest remaining lease, in seconds. 0 once it has run down, or after
    /// `release`, `detach` or `give_back`.
    #[must_use]
    pub fn remaining(&self) -> f64 {
        self.held.remaining()
    }

    /// Renews all leases concurrently for `lease` seconds from now (1 to 250). The tokens do not change.
    /// Retries for up to 5 s.
    ///
    /// Fails with the same errors as `Ticket.renew`. The error describes one lock; `others` returns the
    /// errors for the rest.
    pub async fn renew(&self, lease: f64) -> Result<(), TicketError> {
        self.record_errors(self.held.renew(lease).await)
    }

    /// Auto-renews all leases in the background until `release`, `detach` or `give_back`, for at most
    /// `up_to` seconds from now. The returned handle gives advance notice when any of the locks is about
    /// to be lost.
    ///
    /// Fails with the same errors as `Ticket.keep`.
    pub fn keep(&self, up_to: f64) -> Result<Arc<Kept>, TicketError> {
        self.held.keep(up_to)
    }

    /// Releases all locks concurrently. Retries for up to 5 s, and continues in the background if the
    /// caller stops waiting.
    ///
    /// Fails with the same errors as `Ticket.release`. The error describes one lock, with `NotHeld`
    /// taking precedence; `others` returns the errors for the rest. Locks reported in neither were
    /// released.
    pub async fn release(&self) -> Result<(), TicketError> {
        self.record_errors(self.held.release().await)
    }

    /// Returns the errors for the other locks in the last failed `renew` or `release`. Each error
    /// includes its key.
    #[must_use]
    pub fn others(&self) -> Vec<TicketError> {
        self.last_others().clone()
    }

    /// Converts the tickets to plain data, in the order of `tokens`. The locks are then no longer
    /// released automatically, except by lease expiry.
    pub fn detach(&self) -> Result<Vec<Grant>, TicketError> {
        Ok(self.held.detach()?.into_iter().map(Grant::from).collect())
    }

    /// Releases all locks in the background without waiting, best effort for up to 5 s. A lock whose
    /// release fails expires with its lease. Has no effect after `release`, `detach` or `give_back`.
    pub fn give_back(&self) {
        self.held.give_back();
    }
}

impl Tickets {
    pub(crate) fn new(held: Arc<Held>) -> Arc<Self> {
        Arc::new(Self { held, others: Mutex::default() })
    }

    fn record_errors(&self, outcome: Result<(), Failure>) -> Result<(), TicketError> {
        outcome.map_err(|Failure { first, others }| {
            *self.last_others() = others;
            first
        })
    }

    /// Ignores poisoning: a panic cannot leave this state inconsistent.
    fn last_others(&self) -> MutexGuard<'_, Vec<TicketError>> {
        self.others.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use ticketing::embed::block_on;

    use super::*;
    use crate::acquire::tests::{connect, joined};
    use crate::acquire_all::AcquireAll;
    use crate::broker::TicketBroker;

    fn acquire(broker: &TicketBroker, keys: &[&str]) -> Arc<AcquireAll> {
        let keys = keys.iter().map(|&key| key.to_owned()).collect();
        broker.acquire_all(keys, Some(60.0), Some(60.0), None).unwrap()
    }

    #[test]
    fn acquires_all_locks_and_reports_every_failure() {
        let (_server, broker) = connect();
        let acquire = acquire(&broker, &["c", "a", "b"]);
        block_on(acquire.join()).unwrap();
        let tickets = acquire.tickets().unwrap();
        assert!(matches!(acquire.tickets(), Err(TicketError::InvalidInput { .. })));
        assert!(matches!(block_on(acquire.verify(1.0)), Err(TicketError::InvalidInput { .. })));
        let tokens = tickets.tokens();
        assert_eq!(tokens.iter().map(|lock| &*lock.key).collect::<Vec<_>>(), ["a", "b", "c"]);
        assert_eq!(tickets.token("c".to_owned()), tokens.last().map(|lock| lock.token));
        assert_eq!(tickets.token("d".to_owned()), None);

        block_on(tickets.renew(200.0)).unwrap();
        assert!(tickets.remaining() > 100.0 && tickets.others().is_empty());
        for lock in tokens.into_iter().skip(1) {
            block_on(broker.release(lock.key, lock.token)).unwrap();
        }
        for outcome in [block_on(tickets.renew(200.0)), block_on(tickets.release())] {
            assert!(matches!(outcome, Err(TicketError::NotHeld { key: Some(key), .. }) if key == "b"));
            let others = tickets.others();
            assert!(
                matches!(&*others, [TicketError::NotHeld { key: Some(key), .. }] if key == "c"),
                "{others:?}"
            );
        }
        assert!(matches!(block_on(tickets.release()), Err(TicketError::NotHeld { .. })));
        assert!(tickets.others().is_empty());
    }

    #[test]
    fn cancel_or_drop_releases_all_locks() {
        let (_server, broker) = connect();
        let held = joined(&broker).ticket().unwrap();
        let cancelled = acquire(&broker, &["a", "k"]);
        cancelled.cancel().unwrap();
        block_on(cancelled.join()).unwrap();
        assert!(matches!(cancelled.tickets(), Err(TicketError::Cancelled { .. })));
        drop(acquire(&broker, &["a", "k"]));
        block_on(held.release()).unwrap();

        let taken = acquire(&broker, &["k", "a"]);
        block_on(taken.join()).unwrap();
        assert_eq!(taken.tickets().unwrap().detach().unwrap().len(), 2);
    }
}
