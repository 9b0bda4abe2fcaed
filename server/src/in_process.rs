//! An embedded server for the unit tests of other programs.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};

use crate::client::listener::{self, bind_low_latency};
use crate::clock::Clock;
use crate::config::ValidSettings;
use crate::credentials::Credentials;
use crate::driver::commit::Commit;
use crate::driver::recorder::Recorder;
use crate::driver::{Driver, Published, QueueWriter};
use crate::engine::{engine, in_memory, random};
use crate::shared::Shared;

/// Loopback, on a port that the system picks.
const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// An embedded server that runs until it is dropped. It has the default settings, except for its
/// port, and no admin API.
///
/// ```
/// use ticketing_server::InProcess;
///
/// let server = InProcess::start()?;
/// println!("connect to {}", server.address());
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Debug)]
pub struct InProcess {
    address: SocketAddr,
    /// Dropping this stops the thread.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl InProcess {
    /// Starts the server on a new thread. It accepts connections when this returns.
    ///
    /// # Errors
    /// If the system cannot provide a port, a thread or random bytes.
    pub fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (address, serving) = {
            let _inside = runtime.enter();
            Self::serve()?
        };

        let (stop, stopped) = oneshot::channel();
        let run = move || {
            runtime.block_on(async {
                tokio::select! {
                    () = serving => {}
                    _ = stopped => {}
                }
            });
        };
        let thread = thread::Builder::new().name("ticketing-test".to_owned()).spawn(run)?;
        Ok(Self { address, stop: Some(stop), thread: Some(thread) })
    }

    /// Creates the server on the caller's tokio runtime, and must be called within it. Returns the
    /// address and the future that runs the server.
    ///
    /// ```
    /// use ticketing_server::InProcess;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> std::io::Result<()> {
    /// let (address, server) = InProcess::serve()?;
    /// tokio::spawn(server);
    /// println!("connect to {address}");
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the system cannot provide a port or random bytes.
    pub fn serve() -> io::Result<(SocketAddr, impl Future<Output = ()> + Send)> {
        let (clients, address) = bind_low_latency("listen", ANY_PORT).map_err(io::Error::other)?;
        Ok((address, serve(clients).map_err(io::Error::other)?))
    }

    /// The listen address.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for InProcess {
    /// Stops the server and closes all connections immediately, like a process crash.
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

/// Returns a future that serves clients and never completes.
fn serve(
    clients: TcpListener,
) -> Result<impl Future<Output = ()> + Send, Box<dyn std::error::Error + Send + Sync>> {
    let config = ValidSettings::default();
    let (shared, driver) = assemble(&config, Clock::SYSTEM, ())?;
    Ok(async move {
        tokio::spawn(driver.run());
        listener::run(clients, Arc::new(shared)).await;
    })
}

/// Creates the shared state and the driver of an in-memory server.
pub(crate) fn assemble<I>(
    config: &ValidSettings,
    clock: Clock,
    interceptor: I,
) -> Result<(Shared, Driver<Infallible, I>), Box<dyn std::error::Error + Send + Sync>> {
    let engine = engine(config)?;
    let (decider, status) = in_memory(engine)?;
    let run = Some(u32::from_ne_bytes(random()?));
    let (shared, inbox) = Shared::new(config, Credentials::load_blocking(config)?, clock, status, run);
    let driver = Driver {
        decider,
        engine,
        commit: Commit::Memory,
        clock,
        inbox,
        published: Published::default(),
        status: shared.status.clone(),
        last_epoch: None,
        places: QueueWriter::default(),
        handover: shared.handover(),
        // Expired leases are not logged.
        expired: mpsc::channel(1).0,
        recorder: Recorder::default(),
        addresses: Arc::clone(&shared.addresses),
        interceptor,
    };
    Ok((shared, driver))
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use ticketing_test_support::Raw;

    use super::*;

    #[test]
    fn serves_until_dropped() {
        let server = InProcess::start().unwrap();
        let mut one = Raw::open(server.address());
        let token = one.take("k", 1, 10);
        let mut other = Raw::open(server.address());
        other.acquire("k", 2, 10, 10);
        one.release_held("k", token);
        let later = other.expect_granted("k", 2);
        assert!(later > token);

        let address = server.address();
        drop(server);
        assert!(TcpStream::connect(address).is_err(), "the server has stopped");
    }

    #[test]
    fn instances_are_independent() {
        let servers = [InProcess::start().unwrap(), InProcess::start().unwrap()];
        for server in &servers {
            let _ = Raw::open(server.address()).take("k", 1, 10);
        }
    }
}
