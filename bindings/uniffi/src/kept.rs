//! Monitoring of an auto-renewed lock.

use std::sync::Arc;

use ticketing::embed::Embedded;

use crate::error::TicketError;
use crate::process::ForkGuard;

/// A handle for monitoring an auto-renewed lock, returned by `keep`. It does not own the lock; the ticket
/// does.
#[derive(Debug, uniffi::Object)]
pub struct Kept(ForkGuard<Watched>);

#[derive(Debug)]
pub(crate) struct Watched {
    pub(crate) kept: ticketing::Kept,
    pub(crate) embedded: Embedded,
}

#[uniffi::export]
impl Kept {
    /// Waits until the lock is lost (true) or released normally (false).
    ///
    /// A lock counts as lost when another client may soon acquire it: renewal failed and the lease is
    /// about to expire, the requested or server-imposed maximum hold time was reached, or the client was
    /// closed. This returns ahead of lease expiry, by a fifth of the lease or 2 s. Stop the protected
    /// work when it does.
    pub async fn lost(&self) -> Result<bool, TicketError> {
        Ok(self.watched()?.kept.lost().await)
    }

    /// Whether the lock is lost. Always true in a forked child.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.watched().map_or(true, |watched| watched.kept.is_lost())
    }
}

impl Kept {
    pub(crate) fn new(kept: ticketing::Kept, embedded: &Embedded) -> Arc<Self> {
        Arc::new(Self(ForkGuard::new(Watched { kept, embedded: embedded.clone() })))
    }

    pub(crate) fn watched(&self) -> Result<&Watched, TicketError> {
        self.0.get()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use ticketing::embed::block_on;

    use crate::acquire::tests::{connect, joined};
    use crate::error::TicketError;

    #[test]
    fn auto_renewal_runs_until_release_or_shutdown() {
        let (_server, broker) = connect();
        let ticket = joined(&broker).ticket().unwrap();
        block_on(ticket.renew(200.0)).unwrap();
        assert!(ticket.remaining() > 100.0);
        let kept = ticket.keep(3600.0).unwrap();
        assert!(matches!(ticket.keep(3600.0), Err(TicketError::InvalidInput { .. })));
        assert!(!kept.is_lost());
        block_on(ticket.release()).unwrap();
        assert!(!block_on(kept.lost()).unwrap() && !kept.is_lost());
        assert!(matches!(block_on(ticket.renew(10.0)), Err(TicketError::NotHeld { .. })));
        assert!(matches!(ticket.keep(10.0), Err(TicketError::NotHeld { .. })));

        let ticket = joined(&broker).ticket().unwrap();
        let kept = ticket.keep(3600.0).unwrap();
        block_on(broker.shutdown()).unwrap();
        assert!(block_on(kept.lost()).unwrap() && kept.is_lost());
    }

    /// A caller that polls every second for hours must not leak a task per call.
    #[cfg(unix)]
    #[test]
    fn closing_a_wait_cancels_its_task() {
        let (_server, broker) = connect();
        let ticket = joined(&broker).ticket().unwrap();
        let waiting = ticket.keep(3600.0).unwrap().begin_lost().unwrap();
        assert!(waiting.answer().is_err(), "still pending");
        waiting.close().unwrap();
        while waiting.answer().is_err() {
            std::thread::yield_now();
        }
    }
}
