//! A server on a thread of another program, for its unit tests.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use tokio::net::TcpListener;
use tokio::runtime::Builder;
use tokio::sync::{mpsc, oneshot};

use crate::client::listener::{self, bind};
use crate::clock::Clock;
use crate::config::{Config, Options, Secrets};
use crate::credentials::Credentials;
use crate::driver::commit::Commit;
use crate::driver::{Driver, PlaceWriter, Published};
use crate::engine::{engine, in_memory, random};
use crate::shared::Shared;

/// Loopback, on a port that the system picks.
const ANY_PORT: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// A server in this process, until it is dropped: the one that the command starts without a flag, but for its
/// port. It has no admin pages.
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
    /// The thread ends when this is dropped.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl InProcess {
    /// Starts its thread. It serves when this returns.
    ///
    /// # Errors
    /// What the system said: there is no port, no thread, or no random bytes.
    pub fn start() -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let (address, serving) = {
            let _inside = runtime.enter();
            Self::serve()?
        };

        let (stop, stopped) = oneshot::channel();
        let life = move || {
            runtime.block_on(async {
                tokio::select! {
                    () = serving => {}
                    _ = stopped => {}
                }
            });
        };
        let thread = thread::Builder::new().name("ticketing-test".to_owned()).spawn(life)?;
        Ok(Self { address, stop: Some(stop), thread: Some(thread) })
    }

    /// The same server for a tokio runtime of the caller's, within which this is called: where it serves, and
    /// the future that does.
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
    /// What the system said: there is no port, or no random bytes.
    pub fn serve() -> io::Result<(SocketAddr, impl Future<Output = ()> + Send)> {
        let (clients, address) = bind("listen", ANY_PORT).map_err(io::Error::other)?;
        Ok((address, serve(clients).map_err(io::Error::other)?))
    }

    /// Where it serves.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for InProcess {
    /// Ends it at once, and all its connections, as the death of its process would.
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            // If it has panicked, that was told.
            let _ = thread.join();
        }
    }
}

/// Serves clients for ever.
fn serve(
    clients: TcpListener,
) -> Result<impl Future<Output = ()> + Send, Box<dyn std::error::Error + Send + Sync>> {
    let config = Config::new(Options::default(), Secrets::default())?;
    let engine = engine(&config)?;
    let (decider, status) = in_memory(engine);
    let run = Some(u32::from_ne_bytes(random()?));
    let (shared, inbox) = Shared::new(&config, Credentials::load_here(&config)?, Clock::SYSTEM, status, run);
    let driver = Driver {
        decider,
        engine,
        commit: Commit::<std::convert::Infallible>::Memory,
        clock: shared.clock,
        inbox,
        published: Published::default(),
        status: shared.status.clone(),
        last_epoch: None,
        places: PlaceWriter::default(),
        handover: shared.handover(),
        // Nobody tells of them.
        expired: mpsc::channel(1).0,
        interceptor: (),
    };
    Ok(async move {
        tokio::spawn(driver.run());
        listener::run(clients, Arc::new(shared)).await;
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use ticketing_test_support::Raw;

    use super::*;

    #[test]
    fn it_serves_until_it_is_dropped() {
        let server = InProcess::start().unwrap();
        let mut one = Raw::open(server.address());
        let token = one.take("k", 1, 10);
        let mut other = Raw::open(server.address());
        other.acquire("k", 2, 10, 10);
        one.give_back("k", token);
        let later = other.expect_granted("k", 2);
        assert!(later > token);

        let address = server.address();
        drop(server);
        assert!(TcpStream::connect(address).is_err(), "it has ended");
    }

    #[test]
    fn several_are_strangers_to_each_other() {
        let servers = [InProcess::start().unwrap(), InProcess::start().unwrap()];
        for server in &servers {
            let _ = Raw::open(server.address()).take("k", 1, 10);
        }
    }
}
