//! The stream of an admin connection, which bounds its lifetime, its requests and its unread responses.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep};

use crate::admin::listener::pool::{Connection, Stage, TENANT_BLOCKED_BYTES};
use crate::admin::listener::spare::Refill;
use crate::admin::socket::{Socket, Stream};
use crate::client::closing::LINGER;

/// A larger request is rejected. The HTTP library alone would buffer 400 KiB of headers and 2 MiB of body for each
/// connection.
pub(super) const MAX_REQUEST_BYTES: usize = 32 * 1024;

/// Response bytes that may wait for slow readers, over all connections. One page of locks can take 1 MiB.
/// A connection that would exceed this is closed.
pub(super) const MAX_BLOCKED_BYTES: u32 = 4 << 20;

/// Every connection is closed at this age.
const MAX_LIFETIME: Duration = Duration::from_secs(10);

/// A connection with a limited lifetime.
pub(crate) struct DeadlineStream {
    // Closed before the spare descriptor is refilled.
    socket: Socket,
    _refill: Refill,
    pub(crate) local_addr: Option<SocketAddr>,
    pub(crate) connection: Arc<Connection>,
    end: Pin<Box<Sleep>>,
    /// Read since the last write.
    request_bytes: usize,
    /// Whether those bytes include the end of the request line.
    has_request_line: bool,
    /// The unsent part of the response to an oversized request.
    rejection: Option<Vec<u8>>,
    is_shut_down: bool,
    blocked_bytes: Arc<Semaphore>,
    /// Held from the first write that blocks until the response is flushed.
    blocked: Vec<OwnedSemaphorePermit>,
    _permit: OwnedSemaphorePermit,
}

impl DeadlineStream {
    pub(super) fn new(
        socket: Socket,
        local_addr: Option<SocketAddr>,
        (connection, permit): (Arc<Connection>, OwnedSemaphorePermit),
        blocked_bytes: Arc<Semaphore>,
        refill: Refill,
    ) -> Self {
        Self {
            socket,
            _refill: refill,
            local_addr,
            connection,
            end: Box::pin(sleep(MAX_LIFETIME)),
            request_bytes: 0,
            has_request_line: false,
            rejection: None,
            is_shut_down: false,
            blocked_bytes,
            blocked: Vec::new(),
            _permit: permit,
        }
    }

    /// Performs I/O until the connection expires. An eviction fails only I/O that would block, so a request that
    /// has arrived is served even if the server was too busy to read it.
    fn poll_io<T>(
        &mut self,
        cx: &mut Context<'_>,
        io: impl FnOnce(Pin<&mut dyn Stream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if self.end.as_mut().poll(cx).is_pending() {
            if let Poll::Ready(stream) = self.socket.poll_open(cx)?
                && let Poll::Ready(result) = io(stream, cx)
            {
                return Poll::Ready(result);
            }
            if self.connection.state().stage != Stage::Transferring {
                return Poll::Pending;
            }
            ready!(self.connection.poll_evicted(cx));
        }
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    fn too_large(&self) -> Vec<u8> {
        let status = match self.connection.state().stage {
            Stage::Queued | Stage::Running => "413 Content Too Large",
            Stage::Transferring | Stage::Closed if self.has_request_line => {
                "431 Request Header Fields Too Large"
            }
            Stage::Transferring | Stage::Closed => "414 URI Too Long",
        };
        let message = format!("the request is larger than {} KiB\n", MAX_REQUEST_BYTES / 1024);
        let headers =
            format!("content-type: text/plain\r\ncontent-length: {}\r\nconnection: close", message.len());
        format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{message}").into()
    }

    /// Sends any rejection, and discards input until the caller closes. Closing with an unread request would
    /// reset the connection, and could discard the response.
    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "the method is not generic over the lifetime"
    )]
    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(mut unsent) = self.rejection.clone().filter(|unsent| !unsent.is_empty()) {
            let written = ready!(self.poll_io(cx, |stream, cx| stream.poll_write(cx, &unsent)))?;
            self.rejection = Some(unsent.split_off(written));
        }
        if !self.is_shut_down {
            ready!(self.poll_io(cx, |stream, cx| stream.poll_shutdown(cx)))?;
            self.is_shut_down = true;
            let deadline = self.end.deadline().min(Instant::now() + LINGER);
            self.end.as_mut().reset(deadline);
        }
        let mut discarded = [0; 8 * 1024];
        loop {
            let mut buf = ReadBuf::new(&mut discarded);
            ready!(self.poll_io(cx, |stream, cx| stream.poll_read(cx, &mut buf)))?;
            if buf.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Charges a response that waits for its reader. Tenants leave the size of one page to the operator.
    fn charge(&self, bytes: u32) -> Option<Vec<OwnedSemaphorePermit>> {
        let take =
            |budget: &Arc<Semaphore>, max| Arc::clone(budget).try_acquire_many_owned(bytes.min(max)).ok();
        let Some(tenant) = self.connection.state().permit.clone() else {
            return Some(vec![take(&self.blocked_bytes, MAX_BLOCKED_BYTES)?]);
        };
        let permits = vec![
            take(&tenant.blocked_bytes, TENANT_BLOCKED_BYTES)?,
            take(&self.blocked_bytes, MAX_BLOCKED_BYTES)?,
        ];
        (self.blocked_bytes.available_permits() >= TENANT_BLOCKED_BYTES as usize).then_some(permits)
    }
}

impl Drop for DeadlineStream {
    fn drop(&mut self) {
        self.connection.enter(Stage::Closed);
    }
}

impl AsyncRead for DeadlineStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.rejection.is_none() {
            let before = buf.filled().len();
            ready!(self.poll_io(cx, |stream, cx| stream.poll_read(cx, buf)))?;
            let (_, read) = buf.filled().split_at(before);
            let (allowed, _) = read.split_at(read.len().min(MAX_REQUEST_BYTES - self.request_bytes));
            self.request_bytes += allowed.len();
            self.has_request_line |= allowed.contains(&b'\n');
            if allowed.len() == read.len() {
                return Poll::Ready(Ok(()));
            }
            buf.set_filled(before);
            self.rejection = Some(self.too_large());
        }
        ready!(self.poll_close(cx))?;
        Poll::Ready(Err(io::Error::other("request too large")))
    }
}

impl AsyncWrite for DeadlineStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.rejection.is_some() {
            ready!(self.poll_close(cx))?;
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let written = self.poll_io(cx, |stream, cx| stream.poll_write_vectored(cx, bufs));
        if written.is_ready() {
            (self.request_bytes, self.has_request_line) = (0, false);
        } else if self.blocked.is_empty() {
            let bytes = u32::try_from(bufs.iter().map(|buf| buf.len()).sum::<usize>()).unwrap_or(u32::MAX);
            self.blocked = self.charge(bytes).ok_or_else(|| io::Error::other("too many unread responses"))?;
        }
        written
    }

    /// Otherwise the HTTP library copies each response into a buffer that never shrinks.
    fn is_write_vectored(&self) -> bool {
        true
    }

    #[expect(
        clippy::redundant_closure_for_method_calls,
        reason = "the method is not generic over the lifetime"
    )]
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.blocked.clear();
        let mut state = self.connection.state();
        if state.stage == Stage::Transferring {
            state.permit = None;
        }
        drop(state);
        self.poll_io(cx, |stream, cx| stream.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_close(cx)
    }
}
