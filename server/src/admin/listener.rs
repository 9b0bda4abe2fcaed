//! The admin listener, which bounds the number of connections and their lifetime.

pub(super) mod pool;
mod spare;
mod stream;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::admin::socket::Socket;
use crate::shared::Shared;
use pool::Pool;
use spare::{Refill, Spare};
use stream::{DeadlineStream, MAX_BLOCKED_BYTES, MAX_REQUEST_BYTES};

/// The pause after a failed accept.
const RETRY: Duration = Duration::from_millis(100);

/// A listener that limits the number of concurrent connections.
pub(crate) struct BoundedListener {
    listener: TcpListener,
    /// Has the certificate, which a reload can replace.
    shared: Arc<Shared>,
    pool: Pool,
    /// One permit for each of [`MAX_BLOCKED_BYTES`].
    blocked_bytes: Arc<Semaphore>,
    spare: Spare,
}

impl BoundedListener {
    pub(crate) fn new(listener: TcpListener, shared: Arc<Shared>) -> Self {
        let spare = Spare::default();
        spare.refill();
        let blocked_bytes = Arc::new(Semaphore::new(MAX_BLOCKED_BYTES as usize));
        Self { listener, shared, pool: Pool::new(), blocked_bytes, spare }
    }
}

impl axum::serve::Listener for BoundedListener {
    type Io = DeadlineStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (DeadlineStream, SocketAddr) {
        let (tcp, peer) = loop {
            match self.listener.accept().await {
                Ok(accepted) => break accepted,
                Err(_) if self.spare.release() => {}
                Err(_) => sleep(RETRY).await,
            }
        };
        cap_buffers(&tcp);
        let (opened, local_addr) = (self.pool.open(peer.ip()).await, tcp.local_addr().ok());
        let socket = Socket::new(tcp, self.shared.credentials.admin_tls());
        let refill = Refill(self.spare.clone());
        (DeadlineStream::new(socket, local_addr, opened, Arc::clone(&self.blocked_bytes), refill), peer)
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// Socket buffers can grow to megabytes, and a cgroup counts them. The connection works without either limit, too.
fn cap_buffers(tcp: &TcpStream) {
    let socket = SockRef::from(tcp);
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let _ = socket.set_tcp_notsent_lowat(32 * 1024);
    let _ = socket.set_recv_buffer_size(MAX_REQUEST_BYTES);
}
