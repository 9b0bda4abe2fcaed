//! A simulated socket.

use std::io;
use std::pin::Pin;
use std::task::{Context as Waking, Poll};

use ticketing_server::sans_io::Transport;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::context::{self, Context};
use crate::network::endpoint::Side;
use crate::wire::Wire;

/// One end of a connection.
#[derive(Debug)]
pub(crate) struct Socket {
    conn: u64,
    side: Side,
    /// The checkers observe the client's side.
    wire: Option<Wire>,
}

impl Socket {
    pub(crate) const fn of_server(conn: u64) -> Self {
        Self { conn, side: Side::Server, wire: None }
    }

    pub(crate) fn of_client(conn: u64, client: (u8, u32)) -> Self {
        Self { conn, side: Side::Client, wire: Some(Wire::new(client, conn)) }
    }
}

impl Transport for Socket {
    const FAILED_WRITE_MAY_SEND: bool = false;
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Waking<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let (end, wire) = ((self.conn, self.side), self.wire.as_mut());
        let read = context::with(|ctx| {
            let read = ctx.network.read(end, buffer, cx.waker());
            if let Some(wire) = wire {
                wire.received(ctx, buffer.filled().get(before..).unwrap_or_default());
            }
            read
        });
        read.unwrap_or(Poll::Pending)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Waking<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let (link, wire) = ((self.conn, self.side.other()), self.wire.as_mut());
        let written = context::with(|ctx| {
            let Context { now, queue, random, network, .. } = ctx;
            let written = network.write(*now, queue, random, link, bytes, cx.waker());
            if let (Some(wire), Poll::Ready(Ok(taken))) = (wire, &written) {
                wire.sent(ctx, bytes.get(..*taken).unwrap_or_default());
            }
            written
        });
        written.unwrap_or(Poll::Pending)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Waking<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Waking<'_>) -> Poll<io::Result<()>> {
        context::with(|Context { now, queue, random, network, .. }| {
            network.shut_down(*now, queue, random, (self.conn, self.side));
        });
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        context::with(|ctx| {
            if let Some(wire) = &mut self.wire {
                wire.ends(ctx);
            }
            let Context { now, queue, random, network, .. } = ctx;
            network.close(*now, queue, random, (self.conn, self.side));
        });
    }
}
