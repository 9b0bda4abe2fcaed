//! Socket writes that never raise SIGPIPE.
//!
//! Writing to a connection that the server has reset raises SIGPIPE, which by default kills a host
//! program, such as one written in C. The standard library suppresses the signal for `send` but cannot
//! for `writev`, which TLS uses where available. Without `writev`, TLS writes one record at a time, and
//! a batch of requests almost always fits in one record.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A socket that never uses `writev`: the default `poll_write_vectored` writes only the first buffer.
#[derive(Debug)]
pub(crate) struct Unvectored(pub(super) TcpStream);

impl AsyncRead for Unvectored {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, to)
    }
}

impl AsyncWrite for Unvectored {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::io::{ErrorKind, IoSlice};
    use std::{fs, thread};

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;
    use crate::threads::without_signals;

    /// Whether SIGPIPE is pending on this thread, which must have it blocked.
    fn sigpipe_was_raised() -> bool {
        const SIGPIPE: u32 = 13;
        let status = fs::read_to_string("/proc/thread-self/status").unwrap();
        let pending = status.lines().find_map(|line| line.strip_prefix("SigPnd:")).unwrap();
        u64::from_str_radix(pending.trim(), 16).unwrap() >> (SIGPIPE - 1) & 1 == 1
    }

    /// Writes as TLS does, until the write fails with a broken pipe.
    async fn write_to_closed_peer<S: AsyncWrite + Unpin>(wrap: impl FnOnce(TcpStream) -> S) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut socket = wrap(TcpStream::connect(listener.local_addr().unwrap()).await.unwrap());
        drop(listener.accept().await.unwrap());
        loop {
            match socket.write_vectored(&[IoSlice::new(b"one"), IoSlice::new(b"two")]).await {
                Err(error) if error.kind() == ErrorKind::BrokenPipe => return,
                Err(_) | Ok(_) => {}
            }
        }
    }

    #[test]
    fn write_to_a_closed_peer_does_not_raise_sigpipe() {
        let raised = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(write_to_closed_peer(Unvectored));
            let unvectored = sigpipe_was_raised();
            runtime.block_on(write_to_closed_peer(|socket| socket));
            (unvectored, sigpipe_was_raised())
        };
        let raised = without_signals(|| thread::spawn(raised)).join().unwrap();
        assert_eq!(raised, (false, true), "with this wrapper, and without it");
    }
}
