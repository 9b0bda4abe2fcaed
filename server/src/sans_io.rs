//! The server core without sockets, disks or the system clock, for tests and simulations.
//!
//! This module is not part of the stable API and may change in any release.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;

use ticketing_engine::{Decider, Engine, Epoch, Nanos};
use ticketing_protocol::Extensions;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::client::admission::AdmissionQueue;
use crate::client::connection::{Accepted, serve_stream};
use crate::client::mailbox::Message;
use crate::clock::Clock;
use crate::config::{ClientSecrets, SecretSource, ValidSettings};
use crate::credentials::Credentials;
use crate::driver::commit::{Commit, Proposals};
use crate::driver::recorder::Recorder;
use crate::driver::{Driver, Published, QueueWriter};
use crate::in_process::assemble;
use crate::phase::Phase;
use crate::shared::Shared;
use crate::status::{Leader, Status};

pub use crate::client::output::Transport;
pub use crate::driver::commit::Log;
pub use crate::driver::interceptor::Interceptor;

impl Transport for DuplexStream {
    const FAILED_WRITE_MAY_SEND: bool = false;
}

/// The state that a server's connections share. The driver runs as a separate future.
#[derive(Clone, Debug)]
pub struct Core(Arc<Shared>);

impl Core {
    /// Returns a server with the default settings, and the driver future, which the caller must run.
    ///
    /// # Errors
    /// If the defaults cannot be used.
    pub fn new(
        clock: fn() -> Nanos,
        engine: ticketing_engine::Config,
        log: impl Log,
        interceptor: impl Interceptor,
    ) -> Result<(Self, impl Future<Output = ()> + Send), Box<dyn Error + Send + Sync>> {
        let config = ValidSettings::default();
        let credentials = Credentials::load_blocking(&config)?;
        let status = Status { domain: None, node: None, leader: Leader::Unknown };
        let (shared, inbox) = Shared::new(&config, credentials, Clock::of(clock), status, None);
        let driver = Driver {
            decider: Decider::new(engine),
            engine,
            commit: Commit::Log(Proposals::new(log)),
            clock: shared.clock,
            inbox,
            published: Published::default(),
            status: shared.status.clone(),
            last_epoch: None,
            places: QueueWriter::default(),
            handover: shared.handover(),
            expired: mpsc::channel(1).0,
            recorder: Recorder::default(),
            addresses: Arc::clone(&shared.addresses),
            interceptor,
        };
        Ok((Self(Arc::new(shared)), driver.run()))
    }

    /// Like [`new`](Self::new), for a standalone server without a log. It offers only the extensions in
    /// `offered`, and requires `secret` from its clients, if there is one. Its tokens start at 1.
    ///
    /// # Errors
    /// If the secret is invalid, or the system cannot provide random bytes.
    pub fn in_memory(
        clock: fn() -> Nanos,
        offered: Extensions,
        secret: Option<Vec<u8>>,
        interceptor: impl Interceptor,
    ) -> Result<(Self, impl Future<Output = ()> + Send), Box<dyn Error + Send + Sync>> {
        let mut config = ValidSettings::default();
        if let Some(secret) = secret {
            config.client_secret = SecretSource::Environment(ClientSecrets::single(secret)?);
        }
        let (shared, mut driver) = assemble(&config, Clock::of(clock), interceptor)?;
        // Replaces the decider whose tokens come from the system clock.
        driver.decider = Decider::new(driver.engine);
        driver.decider.begin_epoch(0, Epoch { term: 0, run: 0 }, Engine::new(driver.engine));
        Ok((Self(Arc::new(Shared { offered, ..shared })), driver.run()))
    }

    /// Serves one client from handshake to close. `own_address` is the address that the client connected to.
    pub async fn serve(self, stream: impl Transport + Send, own_address: String) {
        let Self(shared) = self;
        let Some(admission) = AdmissionQueue::new(1).admit(&shared.counters).await else { return };
        let accepted = Accepted {
            peer: SocketAddr::from(([127, 0, 0, 1], 0)),
            at: Instant::now(),
            counted: shared.counters.count(|counters| &counters.connections),
            admission,
        };
        let current = shared.credentials.current();
        serve_stream(stream, accepted, shared, current, own_address).await;
    }

    /// Starts rejecting new acquires and connections, as in a graceful shutdown.
    pub fn drain(&self) {
        self.0.phase.send_replace(Phase::Draining);
        // The channel reserves capacity for this message, so sending fails only if the driver has exited.
        let _ = self.0.driver.try_send(Message::Drain);
    }

    /// The number of open connections.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.0.counters.connections.get()
    }
}
