//! Connection attempts to one address.

use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::handshake::Domain;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::backoff::Backoff;
use super::shared::Shared;
use crate::config::address::Address;
use crate::connection::{Dialled, connect};
use crate::state::quota::QuotaClass;
use crate::types::connection_error::{At, ConnectionError, Stage, chain};

/// An attempt that takes longer is reported as slow.
const SLOW_CONNECT: Duration = Duration::from_millis(500);

/// The time between hedged attempts. It exceeds the delay with which a server rejects a handshake.
const HEDGE_INTERVAL: Duration = Duration::from_millis(600);

/// The time that a silent session has to respond once its replacement is ready. It does not grow with the duration of
/// the attempt, which may include a whole outage.
const REPLACEMENT_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Dialler {
    pub(super) shared: Arc<Shared>,
    pub(super) connection: usize,
    pub(super) address: Address,
    /// The domain that the server must belong to.
    pub(super) domain: Option<Domain>,
}

impl Dialler {
    /// Makes the first attempt to a configured address.
    pub(super) async fn first_dial(&self) -> Result<Dialled, ConnectionError> {
        self.dial_hedged(true).await
    }

    /// Makes an attempt with the current credential files.
    pub(super) async fn redial(&self) -> Result<Dialled, ConnectionError> {
        self.shared.config.reload().await;
        self.dial_hedged(false).await
    }

    /// An attempt that starts during an outage can hang long after it, and so can one that a load balancer sends to a
    /// dead server. A shorter timeout would exclude slow servers, so short attempts race the first one: while a lock
    /// or a queue position is at risk, and while a client with a single address needs a session.
    async fn dial_hedged(&self, is_first: bool) -> Result<Dialled, ConnectionError> {
        let (shared, stage) = (&self.shared, watch::Sender::new(Stage::Connection));
        let is_at_risk = || !is_first && shared.is_at_risk();
        let may_be_dead_backend = || {
            matches!(*stage.borrow(), Stage::Connection | Stage::Tls | Stage::Greeting)
                && (is_first || shared.quotas.pending(QuotaClass::Acquire) > 0)
                && shared.directory.is_only_address(self.connection)
                && shared.directory.route().handles.is_empty()
        };
        tokio::select! {
            biased;
            outcome = self.dial(&stage) => outcome,
            dialled = self.hedge(SLOW_CONNECT, || may_be_dead_backend() && !is_at_risk()) => Ok(dialled),
            dialled = self.hedge(HEDGE_INTERVAL, is_at_risk) => Ok(dialled),
            // A third pick within the second for which a try-lock waits.
            dialled = self.hedge(SLOW_CONNECT + HEDGE_INTERVAL / 2, may_be_dead_backend) => Ok(dialled),
        }
    }

    /// After `delay`, makes a short attempt in every interval in which one is needed.
    async fn hedge(&self, delay: Duration, is_needed: impl Fn() -> bool) -> Dialled {
        let mut next = Instant::now() + delay;
        loop {
            sleep_until(next).await;
            next = Instant::now() + HEDGE_INTERVAL;
            if is_needed()
                && let Ok(Ok(dialled)) =
                    timeout(HEDGE_INTERVAL, self.dial(&watch::Sender::new(Stage::Connection))).await
            {
                return dialled;
            }
        }
    }

    /// Makes one attempt. If it is slow, records its stage for callers that time out meanwhile.
    async fn dial(&self, stage: &watch::Sender<Stage>) -> Result<Dialled, ConnectionError> {
        let Self { shared, connection, address, domain } = self;
        let mut attempt = Box::pin(connect(&shared.config, address, *domain, stage));
        match timeout(SLOW_CONNECT, &mut attempt).await {
            Ok(outcome) => outcome,
            Err(_elapsed) => {
                let what = ConnectionError::NotYet(*stage.borrow());
                shared
                    .directory
                    .slow(*connection, &Arc::new(At { address: Arc::clone(&address.text), what }));
                attempt.await
            }
        }
    }

    /// Returns a new connection once the server has responded on it while the current session stayed silent.
    ///
    /// Silence alone does not distinguish a dead connection from a slow server, and closing a session with a
    /// slow server would make its acquires indeterminate. A session whose acquires cannot reattach is
    /// irreplaceable, and yields only to a lock that is at risk.
    pub(super) async fn replacement(
        &self,
        mut is_silent: watch::Receiver<bool>,
        is_irreplaceable: impl Fn() -> bool,
    ) -> Option<Dialled> {
        loop {
            is_silent.wait_for(|&is_silent| is_silent).await.ok()?;
            tokio::select! {
                biased;
                changed = is_silent.changed() => changed.ok()?,
                dialled = self.dial_replacement(&is_irreplaceable) => return Some(dialled),
            }
        }
    }

    async fn dial_replacement(&self, is_irreplaceable: impl Fn() -> bool) -> Dialled {
        let mut backoff = Backoff::new(self.shared.config.environment.random);
        loop {
            match self.redial().await {
                Ok(dialled) => {
                    // A server that was paused resumes its connections in any order.
                    sleep(REPLACEMENT_DELAY).await;
                    while is_irreplaceable() && !self.shared.is_at_risk() {
                        sleep(REPLACEMENT_DELAY).await;
                    }
                    return dialled;
                }
                Err(error) => {
                    let (address, reason) = (&self.address.text, chain(&error));
                    tracing::debug!(%address, reason, "cannot replace a silent connection");
                }
            }
            backoff.next().wait(&self.shared).await;
        }
    }
}
