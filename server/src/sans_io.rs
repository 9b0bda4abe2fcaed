//! A server without sockets, disks and the system's clock, for simulations that bring their own.
//!
//! No part of the stable interface: any release may change it.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;

use ticketing_engine::{Decider, Nanos};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::client::admission::AdmissionQueue;
use crate::client::connection::{Accepted, serve_stream};
use crate::client::mailbox::Message;
use crate::clock::Clock;
use crate::config::{Config, Options, Secrets};
use crate::credentials::Credentials;
use crate::driver::commit::{Commit, Proposals};
use crate::driver::{Driver, PlaceWriter, Published};
use crate::phase::Phase;
use crate::shared::Shared;
use crate::status::{Leader, Status};

pub use crate::client::output::Transport;
pub use crate::driver::commit::Log;
pub use crate::driver::interceptor::Interceptor;

/// What the connections of a server share. Its driver, which decides, is a future beside it.
#[derive(Clone, Debug)]
pub struct Core(Arc<Shared>);

impl Core {
    /// A server with the default settings, and its driver, which is to be run.
    ///
    /// # Errors
    /// If the defaults cannot be used.
    pub fn new(
        clock: fn() -> Nanos,
        engine: ticketing_engine::Config,
        log: impl Log,
        interceptor: impl Interceptor,
    ) -> Result<(Self, impl Future<Output = ()> + Send), Box<dyn Error + Send + Sync>> {
        let config = Config::new(Options::default(), Secrets::default())?;
        let credentials = Credentials::load_here(&config)?;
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
            places: PlaceWriter::default(),
            handover: shared.handover(),
            expired: mpsc::channel(1).0,
            interceptor,
        };
        Ok((Self(Arc::new(shared)), driver.run()))
    }

    /// Serves a client that knows this server by that address, from its handshake to its end.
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

    /// Refuses new acquires and connections from now on, as a server does that was told to stop.
    pub fn drain(&self) {
        self.0.phase.send_replace(Phase::Draining);
        // There is room for it beside what connections may send; without a driver all is over.
        let _ = self.0.driver.try_send(Message::Drain);
    }

    /// How many connections there are.
    #[must_use]
    pub fn connections(&self) -> u64 {
        self.0.counters.connections.get()
    }
}
