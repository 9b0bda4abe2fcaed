//! Connection attempts to one address.

use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::handshake::Domain;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::backoff::Backoff;
use super::shared::Shared;
use crate::config::address::Address;
use crate::connection::{ServerInfo, Stream, connect};
use crate::types::connection_error::{At, ConnectionError, Stage, chain};

/// An attempt that takes longer is reported as slow.
const SLOW_CONNECT: Duration = Duration::from_millis(500);

/// The time between hedged attempts. It exceeds the delay with which a server rejects a handshake.
const HEDGE_INTERVAL: Duration = Duration::from_millis(600);

/// The time that a silent session has to respond once its replacement is ready. It does not grow with the duration of
/// the attempt, which may include a whole outage.
const REPLACEMENT_DELAY: Duration = Duration::from_millis(100);

/// A connection that has completed its handshake.
pub(super) struct Dialled {
    pub(super) stream: Stream,
    pub(super) server_info: ServerInfo,
    /// The bytes received after the handshake.
    pub(super) first: Vec<u8>,
}

pub(super) struct Dialler {
    pub(super) shared: Arc<Shared>,
    pub(super) connection: usize,
    pub(super) address: Address,
    /// The domain that the server must belong to.
    pub(super) domain: Option<Domain>,
}

impl Dialler {
    /// Makes one attempt. If it is slow, records its stage for callers that time out meanwhile.
    pub(super) async fn dial(&self) -> Result<Dialled, ConnectionError> {
        let Self { shared, connection, address, domain } = self;
        let (stage, reached) = watch::channel(Stage::Connection);
        let mut attempt = Box::pin(connect(&shared.config, address, *domain, &stage));
        let (stream, server_info, first) = match timeout(SLOW_CONNECT, &mut attempt).await {
            Ok(outcome) => outcome,
            Err(_elapsed) => {
                let what = ConnectionError::NotYet(*reached.borrow());
                shared
                    .directory
                    .slow(*connection, &Arc::new(At { address: Arc::clone(&address.text), what }));
                attempt.await
            }
        }?;
        Ok(Dialled { stream, server_info, first })
    }

    /// Makes an attempt with the current credential files.
    ///
    /// An attempt that starts during an outage can hang long after it, but a shorter timeout would exclude slow
    /// servers. So while a lock or a queue position is at risk, short attempts race the first one.
    pub(super) async fn redial(&self) -> Result<Dialled, ConnectionError> {
        self.shared.config.reload().await;
        let hedge = async {
            let mut next = Instant::now() + HEDGE_INTERVAL;
            loop {
                tokio::time::sleep_until(next).await;
                next = Instant::now() + HEDGE_INTERVAL;
                if self.shared.is_at_risk()
                    && let Ok(Ok(dialled)) = timeout(HEDGE_INTERVAL, self.dial()).await
                {
                    return dialled;
                }
            }
        };
        tokio::select! {
            biased;
            outcome = self.dial() => outcome,
            dialled = hedge => Ok(dialled),
        }
    }

    /// Returns a new connection once the server has responded on it while the current session stayed silent.
    ///
    /// Silence alone does not distinguish a dead connection from a slow server, and closing a session with a
    /// slow server would make its acquires indeterminate.
    pub(super) async fn replacement(&self, mut is_silent: watch::Receiver<bool>) -> Option<Dialled> {
        loop {
            is_silent.wait_for(|&is_silent| is_silent).await.ok()?;
            tokio::select! {
                biased;
                changed = is_silent.changed() => changed.ok()?,
                dialled = self.dial_replacement() => return Some(dialled),
            }
        }
    }

    async fn dial_replacement(&self) -> Dialled {
        let mut backoff = Backoff::new(self.shared.config.environment.random);
        loop {
            match self.redial().await {
                Ok(dialled) => {
                    // A server that was paused resumes its connections in any order.
                    sleep(REPLACEMENT_DELAY).await;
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
