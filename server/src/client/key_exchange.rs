//! Runs the expensive step of TLS handshakes outside the server's runtime.
//!
//! An RSA signature takes milliseconds, so the connections of a redeployment would block every session for seconds.
//! The blocking pool would not do, because a hung disk can occupy all of its threads.

use std::io;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// Keeps a thread busy while the server's runtime does other work.
const JOBS_PER_THREAD: usize = 8;

/// The threads that sign handshakes, in FIFO order.
#[derive(Debug)]
pub(crate) struct KeyExchangePool {
    runtime: Handle,
    /// Further handshakes wait in their own tasks, where a timeout or an eviction closes their sockets.
    permits: Arc<Semaphore>,
}

impl KeyExchangePool {
    pub(crate) fn new(runtime: Handle) -> Self {
        Self { permits: Arc::new(Semaphore::new(JOBS_PER_THREAD * runtime.metrics().num_workers())), runtime }
    }

    /// Fails only if the server is stopping.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.map_err(io::Error::other)?;
        self.runtime.spawn(async move { (job(), permit).0 }).await.map_err(io::Error::other)
    }
}
