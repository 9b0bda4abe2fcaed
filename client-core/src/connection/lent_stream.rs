//! A TCP stream whose readiness comes from an event loop's [`Poller`], instead of the client thread's runtime.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::system::poller::Poller;

/// Bounds the work of one turn. A later turn, or the client thread after the lapse, reads any remaining input.
const MAX_READS: u8 = 16;

/// The state that a [`LentStream`] shares with the turns that check its poller.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    reads_left: AtomicU8,
    reader: AtomicWaker,
    was_full: AtomicBool,
}

impl Readiness {
    /// The stream's token in the poller. It is never 0.
    pub(crate) fn token(&self) -> u64 {
        std::ptr::from_ref(self).addr() as u64
    }

    /// Whether a write has found the socket full. The poller does not report when it has space again.
    pub(crate) fn was_full(&self) -> bool {
        self.was_full.load(Ordering::Acquire)
    }

    /// Wakes the stream's task to read.
    pub(crate) fn set(&self) {
        self.reads_left.store(MAX_READS, Ordering::Release);
        self.reader.wake();
    }
}

#[derive(Debug)]
pub(super) struct LentStream {
    pub(super) stream: TcpStream,
    /// Weak, so that the descriptor closes with its event loop.
    pub(super) poller: Weak<Poller>,
    pub(super) readiness: Arc<Readiness>,
}

impl LentStream {
    /// Leaves the poller. Closing the socket would not do that while a child process has a copy.
    pub(super) fn into_std(self) -> TcpStream {
        self.poller.upgrade().inspect(|poller| poller.remove(&self.stream));
        self.stream
    }
}

fn pending_if_blocked(result: io::Result<usize>) -> Poll<io::Result<usize>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

impl AsyncRead for LentStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, to: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Readiness { reads_left, reader, .. } = &*self.readiness;
        reader.register(cx.waker());
        let Some(left) = reads_left.swap(0, Ordering::AcqRel).checked_sub(1) else { return Poll::Pending };
        pending_if_blocked((&self.stream).read(to.initialize_unfilled())).map_ok(|count| {
            to.advance(count);
            // A short read has emptied the socket.
            if to.remaining() == 0 {
                reads_left.store(left, Ordering::Release);
            }
        })
    }
}

impl AsyncWrite for LentStream {
    /// A full socket ends the loan, and the client thread then repeats the write.
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = pending_if_blocked((&self.stream).write(bytes));
        if written.is_pending() {
            self.readiness.was_full.store(true, Ordering::Release);
        }
        written
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.stream.shutdown(std::net::Shutdown::Write))
    }
}
