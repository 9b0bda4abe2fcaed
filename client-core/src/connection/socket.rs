//! The TCP socket. Its writes never raise SIGPIPE, and a forked child does not keep it open.
//!
//! Writing to a connection that the server has reset raises SIGPIPE, which by default kills a host
//! program, such as one written in C. The standard library suppresses the signal for `send` but cannot
//! for `writev`, which TLS uses where available. Without `writev`, TLS writes one record at a time, and
//! a batch of requests almost always fits in one record.

use std::io;
use std::mem::MaybeUninit;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::Either;
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use ticketing_sockets::{optional, shorten_retransmission_timeout};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::lent_stream::{LentStream, Readiness};
use crate::system::descriptors::above_standard;
use crate::system::environment::ByteStream;
#[cfg(unix)]
use crate::system::fork::CloseInChild;
use crate::system::fork::without_fork;
use crate::system::poller::Poller;

/// TCP keep-alive settings that detect a dead peer within about 10 s.
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_PROBES: u32 = 3;
#[cfg(any(target_os = "linux", target_os = "android"))]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(10);

/// A socket that never uses `writev`: the default `poll_write_vectored` writes only the first buffer.
#[derive(Debug)]
pub(crate) struct TcpSocket {
    #[cfg(unix)]
    registration: Option<CloseInChild>,
    /// `None` after a failed [move](Self::move_here).
    stream: Option<Either<TcpStream, LentStream>>,
}

impl TcpSocket {
    /// Connects by hand, because tokio would own the descriptor during the attempt, and close it while it is
    /// still registered.
    pub(crate) async fn connect(address: SocketAddr) -> io::Result<Self> {
        let socket = without_fork(|| Self::start_connect(address))?;
        let stream = socket.in_runtime()?;
        stream.writable().await?;
        match stream.take_error()? {
            Some(error) => Err(error),
            None => tune(stream).map(|()| socket),
        }
    }

    /// Registers the socket with the current runtime instead of its poller or its previous runtime, which may have shut
    /// down.
    pub(crate) fn move_here(&mut self) -> io::Result<()> {
        self.stream = Some(Either::Left(TcpStream::from_std(self.take_std()?)?));
        Ok(())
    }

    /// Moves the socket from its runtime to an event loop's poller. It stays where it is if the poller rejects it.
    pub(crate) fn lend(&mut self, poller: &Arc<Poller>, readiness: &Arc<Readiness>) -> io::Result<()> {
        poller.add(self.in_runtime()?, readiness.token())?;
        let (poller, readiness) = (Arc::downgrade(poller), Arc::clone(readiness));
        self.stream = Some(Either::Right(LentStream { stream: self.take_std()?, poller, readiness }));
        Ok(())
    }

    /// Whether the kernel has unread bytes.
    pub(crate) fn has_input(&self) -> bool {
        let socket = match &self.stream {
            Some(Either::Left(stream)) => SockRef::from(stream),
            Some(Either::Right(lent)) => SockRef::from(&lent.stream),
            None => return false,
        };
        socket.peek(&mut [MaybeUninit::uninit()]).is_ok_and(|count| count > 0)
    }

    fn stream(&mut self) -> io::Result<Pin<&mut dyn ByteStream>> {
        match self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)? {
            Either::Left(stream) => Ok(Pin::new(stream)),
            Either::Right(lent) => Ok(Pin::new(lent)),
        }
    }

    fn in_runtime(&self) -> io::Result<&TcpStream> {
        let Some(Either::Left(stream)) = &self.stream else { return Err(io::ErrorKind::NotConnected.into()) };
        Ok(stream)
    }

    /// Removes the socket from its runtime or its poller.
    fn take_std(&mut self) -> io::Result<std::net::TcpStream> {
        match self.stream.take().ok_or(io::ErrorKind::NotConnected)? {
            Either::Left(stream) => stream.into_std(),
            Either::Right(lent) => Ok(lent.into_std()),
        }
    }

    fn start_connect(address: SocketAddr) -> io::Result<Self> {
        let socket = above_standard(|| Socket::new(Domain::for_address(address), Type::STREAM, None))?;
        socket.set_nonblocking(true)?;
        shorten_retransmission_timeout(&socket);
        #[cfg(windows)]
        if address.ip().is_loopback() {
            crate::system::windows::disable_syn_retransmission(&socket);
        }
        match socket.connect(&address.into()) {
            #[cfg(unix)]
            Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => {}
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let stream = TcpStream::from_std(socket.into())?;
        Ok(Self {
            #[cfg(unix)]
            registration: Some(CloseInChild::register(&stream)),
            stream: Some(Either::Left(stream)),
        })
    }
}

#[cfg(unix)]
impl Drop for TcpSocket {
    /// Unregisters the descriptor while it is still open, and does not close another file that has its number.
    fn drop(&mut self) {
        if self.registration.take().is_some_and(|it| !it.is_unchanged()) {
            std::mem::forget(self.stream.take());
        }
        drop(self.take_std());
    }
}

fn tune(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let socket = SockRef::from(socket);
    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE_IDLE).with_interval(KEEP_ALIVE_INTERVAL);
    let result = socket
        .set_tcp_keepalive(&keep_alive.clone().with_retries(KEEP_ALIVE_PROBES))
        // Wine and Windows before 2017 cannot set the probe count, and send ten.
        .or_else(|_| socket.set_tcp_keepalive(&keep_alive));
    optional("SO_KEEPALIVE", result);
    #[cfg(any(target_os = "linux", target_os = "android"))]
    optional("TCP_USER_TIMEOUT", socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT)));
    Ok(())
}

impl AsyncRead for TcpSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(cx, to)
    }
}

impl AsyncWrite for TcpSocket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(cx)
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
    use crate::system::threads::without_signals;

    /// Whether SIGPIPE is pending on this thread, which must have it blocked.
    fn sigpipe_was_raised() -> bool {
        const SIGPIPE: u32 = 13;
        let status = fs::read_to_string("/proc/thread-self/status").unwrap();
        let pending = status.lines().find_map(|line| line.strip_prefix("SigPnd:")).unwrap();
        u64::from_str_radix(pending.trim(), 16).unwrap() >> (SIGPIPE - 1) & 1 == 1
    }

    /// Writes as TLS does, until the write fails with a broken pipe.
    async fn write_to_closed_peer<S: AsyncWrite + Unpin>(
        connect: impl AsyncFnOnce(SocketAddr) -> io::Result<S>,
    ) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut socket = connect(listener.local_addr().unwrap()).await.unwrap();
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
            runtime.block_on(write_to_closed_peer(TcpSocket::connect));
            let unvectored = sigpipe_was_raised();
            runtime.block_on(write_to_closed_peer(TcpStream::connect));
            (unvectored, sigpipe_was_raised())
        };
        let raised = without_signals(|| thread::spawn(raised)).join().unwrap();
        assert_eq!(raised, (false, true), "with this wrapper, and without it");
    }
}
