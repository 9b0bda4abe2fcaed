//! TCP socket options and wrappers.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustls::ConnectionCommon;
use socket2::{SockRef, TcpKeepalive};
use ticketing_sockets::{optional, shorten_retransmission_timeout};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};

use crate::handshake::messages::Binding;

/// A plain or TLS connection.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Connects with the options that must precede the handshake.
pub(crate) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    shorten_retransmission_timeout(&SockRef::from(&socket));
    socket.connect(address).await
}

/// Disables Nagle's algorithm, and configures keepalives to detect a dead host in about 5 seconds.
pub(crate) fn tune(tcp: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(tcp);
    socket.set_tcp_nodelay(true)?;
    let keep_alive =
        TcpKeepalive::new().with_time(Duration::from_secs(2)).with_interval(Duration::from_secs(1));
    #[cfg(not(target_os = "windows"))]
    let keep_alive = keep_alive.with_retries(3);
    optional("SO_KEEPALIVE", socket.set_tcp_keepalive(&keep_alive));
    #[cfg(any(target_os = "linux", target_os = "android"))]
    optional("TCP_USER_TIMEOUT", socket.set_tcp_user_timeout(Some(Duration::from_secs(5))));
    Ok(())
}

/// Makes closing the socket send a reset, which discards unsent data.
///
/// A dialler that abandons a connection also abandons its calls. If they still arrived after a
/// partition heals or a process resumes, they would be older than they appear.
pub(crate) fn reset_on_close(tcp: &TcpStream) -> io::Result<()> {
    SockRef::from(tcp).set_linger(Some(Duration::ZERO))
}

/// The listener's socket. It discards received data once the dialler has reset the connection.
#[derive(Debug)]
pub(crate) struct Accepted(pub(crate) TcpStream);

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(Pin::new(&mut self.0).poll_read(cx, buf))?;
        // The OS delivers data that arrived before a reset first, so check for the reset explicitly.
        Poll::Ready(self.0.take_error()?.map_or(Ok(()), Err))
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// The `tls-exporter` channel binding (RFC 9266), which only the two ends of this TLS connection know.
pub(crate) fn binding<Side>(tls: &ConnectionCommon<Side>) -> io::Result<Binding> {
    tls.export_keying_material(Binding::default(), b"EXPORTER-Channel-Binding", Some(b""))
        .map_err(io::Error::other)
}
