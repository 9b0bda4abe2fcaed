//! The client: the entry point for acquiring locks.

use std::sync::Arc;

use ticketing::embed::Embedded;
use ticketing::{AcquireOptions, ConnectionStatus};

use crate::acquire::Acquire;
use crate::acquire_all::AcquireAll;
use crate::error::TicketError;
use crate::process::ForkGuard;
use crate::settings::{BrokerSettings, duration};

/// A Ticketing client. It maintains connections to all servers in the background and reconnects
/// automatically. It is thread-safe; create one per process.
#[derive(Debug, uniffi::Object)]
pub struct TicketBroker(ForkGuard<Embedded>);

#[uniffi::export]
impl TicketBroker {
    /// Creates a client. Returns immediately and connects in the background, retrying servers that are
    /// not yet reachable.
    ///
    /// Fails with `InvalidInput` for invalid settings, or with `Tls` for unusable certificates or server
    /// names.
    #[uniffi::constructor]
    pub fn new(settings: BrokerSettings) -> Result<Self, TicketError> {
        let embedded = Embedded::start(settings.into_builder()?)?;
        Ok(Self(ForkGuard::new(embedded)))
    }

    /// Starts acquiring the lock for a key. Acquires of the same key are queued in call order.
    ///
    /// Durations are in seconds; fractions are rounded up. `wait` is the maximum time in the queue: 0 (a
    /// single immediate attempt) to 255, default 30. `lease` is the time after which the server releases
    /// the lock automatically: 1 to 250, default 60. `min_remaining` is the minimum lease time that must
    /// remain when the lock is granted; with less, the lock is released and the acquire fails with
    /// `InsufficientLease`.
    ///
    /// The lock is not reentrant: its holder queues like any other caller. An invalid duration fails
    /// immediately; all other errors are reported by the returned acquire.
    #[uniffi::method(default(wait = None, lease = None, min_remaining = None))]
    pub fn acquire(
        &self,
        key: String,
        wait: Option<f64>,
        lease: Option<f64>,
        min_remaining: Option<f64>,
    ) -> Result<Arc<Acquire>, TicketError> {
        let embedded = self.embedded()?;
        let options = options(wait, lease, min_remaining)?;
        Ok(Acquire::begin(embedded, embedded.broker().acquire_with(&key, options)))
    }

    /// Starts acquiring 2 to 32 locks, all or nothing.
    ///
    /// All clients acquire the locks sequentially in the same order, so calls that list the same keys in
    /// different orders cannot deadlock.
    ///
    /// The options are the same as for `acquire`, with `wait` covering all locks together. Locks already
    /// acquired are renewed until the last one is granted. `min_remaining` applies to every lease at that
    /// point.
    ///
    /// An invalid duration fails immediately; all other errors are reported by the returned acquire.
    #[uniffi::method(default(wait = None, lease = None, min_remaining = None))]
    pub fn acquire_all(
        &self,
        keys: Vec<String>,
        wait: Option<f64>,
        lease: Option<f64>,
        min_remaining: Option<f64>,
    ) -> Result<Arc<AcquireAll>, TicketError> {
        let embedded = self.embedded()?;
        let options = options(wait, lease, min_remaining)?;
        Ok(AcquireAll::begin(embedded, embedded.broker().acquire_all_with(keys, options)))
    }

    /// Makes a single immediate attempt without queuing. The acquire fails with `Timeout` if the lock is
    /// held. `lease` is the same as for `acquire`.
    #[uniffi::method(default(lease = None))]
    pub fn try_acquire(&self, key: String, lease: Option<f64>) -> Result<Arc<Acquire>, TicketError> {
        let embedded = self.embedded()?;
        let lease = match lease {
            Some(secs) => duration("lease", secs)?,
            None => AcquireOptions::default().lease,
        };
        Ok(Acquire::begin(embedded, embedded.broker().try_acquire(&key, lease)))
    }

    /// Releases the lock that was granted with exactly this fencing token.
    ///
    /// Fails with the same errors as `Ticket.release`.
    pub async fn release(&self, key: String, token: u64) -> Result<(), TicketError> {
        Ok(self.embedded()?.broker().release(&key, token).await?)
    }

    /// Waits up to `timeout` seconds for an open session that can serve acquires.
    ///
    /// Fails with `Auth`, `Tls` or `WrongDomain` as soon as every connection fails for that reason, with
    /// `NotConnected` on timeout, or with `Closed`.
    #[uniffi::method(default(timeout = 10.0))]
    pub async fn wait_ready(&self, timeout: f64) -> Result<(), TicketError> {
        let timeout = duration("timeout", timeout)?;
        Ok(self.embedded()?.broker().wait_ready(timeout).await?)
    }

    /// Returns the status of each connection, in address order.
    pub fn connections(&self) -> Result<Vec<Connection>, TicketError> {
        Ok(self.embedded()?.broker().connections().into_iter().map(Connection::from).collect())
    }

    /// Shuts the client down gracefully.
    ///
    /// New acquires are rejected, and pending ones fail with `Closed`, or with `Indeterminate` if their
    /// outcome is unknown. Every lock still held by a ticket is released, so first detach any ticket
    /// whose lock must outlive the client. Takes up to 5 s, or up to 2 s if no server responds.
    /// Idempotent.
    ///
    /// A client that is dropped without this call shuts down once its last ticket is gone.
    pub async fn shutdown(&self) -> Result<(), TicketError> {
        self.embedded()?.broker().close().await;
        Ok(())
    }
}

impl TicketBroker {
    pub(crate) fn embedded(&self) -> Result<&Embedded, TicketError> {
        self.0.get()
    }
}

fn options(
    wait: Option<f64>,
    lease: Option<f64>,
    min_remaining: Option<f64>,
) -> Result<AcquireOptions, TicketError> {
    let mut options = AcquireOptions::default();
    if let Some(secs) = wait {
        options.wait = duration("wait", secs)?;
    }
    if let Some(secs) = lease {
        options.lease = duration("lease", secs)?;
    }
    if let Some(secs) = min_remaining {
        options.min_remaining = Some(duration("min_remaining", secs)?);
    }
    Ok(options)
}

/// The status of one connection.
#[derive(uniffi::Record)]
pub struct Connection {
    /// The configured address.
    pub address: String,
    /// Whether a session is open.
    pub open: bool,
    /// The server's fencing domain: 32 hexadecimal digits.
    pub domain: Option<String>,
    /// The server's node ID.
    pub node: Option<u64>,
    /// Whether the node is the leader.
    pub leads: Option<bool>,
    /// Whether protocol extension 1 is in use.
    pub extension: bool,
    /// The reason no session is open.
    pub last_error: Option<String>,
}

impl From<ConnectionStatus> for Connection {
    fn from(status: ConnectionStatus) -> Self {
        let ConnectionStatus { address, open, domain, node, leads, extension, last_error } = status;
        let domain = domain.map(|domain| domain.to_string());
        Self { address, open, domain, node, leads, extension, last_error }
    }
}
