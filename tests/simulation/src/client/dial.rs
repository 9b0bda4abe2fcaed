//! Simulated outgoing connections.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::time::Duration;

use ticketing::sans_io::{ByteStream, Connecting};
use tokio::time::sleep;

use crate::context;
use crate::events::WorldEvent;
use crate::executor;
use crate::network::endpoint::Endpoint;
use crate::server::address;
use crate::socket::Socket;

/// Connects the current process to `host:port`.
pub(super) fn connect(to: &str) -> Connecting {
    let slot = (0..u8::MAX).find(|&slot| address(slot) == to);
    Box::pin(async move {
        let (Some((Endpoint::Client(client), incarnation)), Some(slot)) = (executor::current(), slot) else {
            return Err(ErrorKind::AddrNotAvailable.into());
        };
        let (this, other) = (Endpoint::Client(client), Endpoint::Node(slot));
        let link = context::with(|ctx| {
            let open = ctx.network.connected(this, other);
            open.then(|| ctx.network.delay(&mut ctx.random, this, other))
        });
        // A partition drops the SYN, so the client keeps waiting.
        let Some(delay) = link.flatten() else { return pending().await };
        sleep(Duration::from_nanos(delay)).await;
        accepted(client, incarnation, slot).await
    })
}

/// Delivers the connection attempt to the server's kernel.
async fn accepted(client: u8, incarnation: u32, slot: u8) -> io::Result<Box<dyn ByteStream>> {
    let (answer, accepted) = tokio::sync::oneshot::channel();
    context::with(|ctx| ctx.world_in(0, WorldEvent::Connect { client, slot, answer }));
    match accepted.await {
        Ok(Some(conn)) => Ok(Box::new(Socket::of_client(conn, (client, incarnation)))),
        Ok(None) => Err(ErrorKind::ConnectionRefused.into()),
        Err(_) => pending().await,
    }
}
