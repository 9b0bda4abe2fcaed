//! The listener of the admin pages: few connections at a time, each for a short time.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, Sleep, sleep, timeout_at};

use crate::config::ADMIN_CONNECTIONS;

/// A connection that sends more without getting a response is closed. The HTTP library alone would buffer
/// 400 KiB of headers and 2 MiB of body for each connection.
const MAX_REQUEST_BYTES: usize = 32 * 1024;

/// Response bytes that may wait for slow readers, over all connections. One page of locks can take 1 MiB.
/// A connection that would exceed this is closed.
const MAX_BLOCKED_BYTES: u32 = 4 << 20;

/// With all permits taken, the oldest connection makes room for the next when it has
/// had this time: whoever stalls does not keep the others out.
const LEAST_TIME: Duration = Duration::from_secs(1);

/// After this a connection is cut, whatever it is at.
const LONGEST_TIME: Duration = Duration::from_secs(10);

/// Pause after an accept that failed.
const RETRY: Duration = Duration::from_millis(100);

/// A descriptor that is given up when there is no other one for a connection: a server
/// whose clients have taken all of them can still be watched.
#[derive(Clone, Default)]
struct Spare(Arc<Mutex<Option<File>>>);

impl Spare {
    /// Whether there was one to be given up.
    fn give_up(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take().is_some()
    }

    fn refill(&self) {
        let mut file = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if file.is_none() {
            // Where there is no such file, there is no spare descriptor.
            *file = File::open("/dev/null").ok();
        }
    }
}

/// Refills the spare descriptor with that of a connection that ends.
struct Refill(Spare);

impl Drop for Refill {
    fn drop(&mut self) {
        self.0.refill();
    }
}

/// A listener that takes no more than so many connections at a time.
pub(crate) struct BoundedListener {
    listener: TcpListener,
    permits: Arc<Semaphore>,
    /// One permit for each of [`MAX_BLOCKED_BYTES`].
    blocked_bytes: Arc<Semaphore>,
    spare: Spare,
    /// Those that are open, the oldest first: since when, and how to cut them.
    open: VecDeque<(Instant, oneshot::Sender<()>)>,
}

impl BoundedListener {
    pub(crate) fn new(listener: TcpListener) -> Self {
        let spare = Spare::default();
        spare.refill();
        Self {
            blocked_bytes: Arc::new(Semaphore::new(MAX_BLOCKED_BYTES as usize)),
            listener,
            permits: Arc::new(Semaphore::new(ADMIN_CONNECTIONS)),
            spare,
            open: VecDeque::new(),
        }
    }

    /// A permit, if need be the oldest connection's.
    async fn permit(&mut self) -> Option<OwnedSemaphorePermit> {
        self.open.retain(|(_, cut)| !cut.is_closed());
        let oldest = self.open.front().map_or_else(Instant::now, |(since, _)| *since);
        let permits = Arc::clone(&self.permits).acquire_owned();
        // Nobody closes the semaphore.
        match timeout_at(oldest + LEAST_TIME, permits).await {
            Ok(permit) => permit.ok(),
            Err(_) => {
                if let Some((_, cut)) = self.open.pop_front() {
                    // It may have ended by itself.
                    let _ = cut.send(());
                }
                Arc::clone(&self.permits).acquire_owned().await.ok()
            }
        }
    }
}

impl axum::serve::Listener for BoundedListener {
    type Io = Brief;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Brief, SocketAddr) {
        let (tcp, peer) = loop {
            match self.listener.accept().await {
                Ok(accepted) => break accepted,
                Err(_) if self.spare.give_up() => {}
                Err(_) => sleep(RETRY).await,
            }
        };
        // The connection works with the default buffers, too.
        let _ = cap_buffers(&tcp);
        let permit = self.permit().await;
        let (cut, is_cut) = oneshot::channel();
        self.open.push_back((Instant::now(), cut));
        (
            Brief {
                tcp,
                end: Box::pin(sleep(LONGEST_TIME)),
                is_cut,
                request_bytes: 0,
                blocked_bytes: Arc::clone(&self.blocked_bytes),
                blocked: None,
                _refill: Refill(self.spare.clone()),
                _permit: permit,
            },
            peer,
        )
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

/// Socket buffers can grow to megabytes, and a cgroup counts them.
fn cap_buffers(tcp: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(tcp);
    #[cfg(any(target_os = "linux", target_os = "android"))]
    socket.set_tcp_notsent_lowat(32 * 1024)?;
    socket.set_recv_buffer_size(MAX_REQUEST_BYTES)
}

/// A connection whose time is limited.
pub(crate) struct Brief {
    // Closed before the spare descriptor is refilled.
    tcp: TcpStream,
    _refill: Refill,
    end: Pin<Box<Sleep>>,
    is_cut: oneshot::Receiver<()>,
    /// Read since the last write.
    request_bytes: usize,
    blocked_bytes: Arc<Semaphore>,
    /// Held from the first write that blocks until the response is flushed.
    blocked: Option<OwnedSemaphorePermit>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Brief {
    pub(crate) fn local_addr(&self) -> Option<SocketAddr> {
        self.tcp.local_addr().ok()
    }

    fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        let is_over = self.end.as_mut().poll(cx).is_ready() || Pin::new(&mut self.is_cut).poll(cx).is_ready();
        if is_over { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }
}

impl AsyncRead for Brief {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(cx)?;
        if self.request_bytes > MAX_REQUEST_BYTES {
            return Poll::Ready(Err(io::Error::other("request too large")));
        }
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.tcp).poll_read(cx, buf))?;
        self.request_bytes += buf.filled().len() - before;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Brief {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check(cx)?;
        let written = Pin::new(&mut self.tcp).poll_write_vectored(cx, bufs);
        if written.is_ready() {
            self.request_bytes = 0;
        } else if self.blocked.is_none() {
            let bytes = u32::try_from(bufs.iter().map(|buf| buf.len()).sum::<usize>()).unwrap_or(u32::MAX);
            let permit = Arc::clone(&self.blocked_bytes).try_acquire_many_owned(bytes.min(MAX_BLOCKED_BYTES));
            self.blocked = Some(permit.map_err(|_| io::Error::other("too many unread responses"))?);
        }
        written
    }

    /// Otherwise the HTTP library copies each response into a buffer that never shrinks.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.blocked = None;
        Pin::new(&mut self.tcp).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}
