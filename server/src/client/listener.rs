//! The accept loop.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use ticketing_protocol::{Reason, ServerFrame};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::client::admission::AdmissionQueue;
use crate::client::connection::{Accepted, serve};
use crate::client::refusals::RefusalKind;
use crate::config::Options;
use crate::shared::Shared;
use crate::start_error::StartError;

/// Connections that the system may hold for us between two turns of the loop.
const BACKLOG: u32 = 4096;

/// Pause after an accept that failed: as a rule descriptors have run out, and
/// the connection is still there to be accepted when one is free.
const RETRY: Duration = Duration::from_millis(100);

/// Listens on the address of a setting; returns which one that is.
pub(crate) fn bind(
    setting: &'static str,
    address: SocketAddr,
) -> Result<(TcpListener, SocketAddr), StartError> {
    let listen = || -> io::Result<_> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        // A restart does not wait for the connections of the last run to fade away.
        #[cfg(unix)]
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let listener = socket.listen(BACKLOG)?;
        let bound = listener.local_addr()?;
        Ok((listener, bound))
    };
    listen().map_err(|source| StartError::Listen { setting, address, source })
}

/// Linux grows the receive buffer of a busy socket to megabytes, and charges it to the cgroup. With a
/// reduced `--max-unread-output`, accepted sockets inherit a small fixed buffer instead.
fn cap_receive_buffers(listener: &TcpListener, unread_output: usize) {
    const MIN_BYTES: usize = 16 * 1024;

    if Options::defaults().max_unread_output.is_some_and(|default| unread_output < default as usize)
        && let Err(error) = SockRef::from(listener).set_recv_buffer_size((unread_output / 4).max(MIN_BYTES))
    {
        warn!(%error, "cannot limit the receive buffers of client sockets");
    }
}

/// Accepts connections for ever.
pub(crate) async fn run(listener: TcpListener, shared: Arc<Shared>) {
    cap_receive_buffers(&listener, shared.limits.unread_output);
    let mut queue = AdmissionQueue::new(shared.limits.unauthenticated);
    let mut failing = false;
    loop {
        match listener.accept().await {
            Ok((tcp, peer)) => {
                if failing {
                    info!("connections can be accepted again");
                    failing = false;
                }
                take(tcp, peer, &mut queue, &shared).await;
            }
            // The client gave up before its turn came.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                shared.counters.accept_failures.add(1);
                if !failing {
                    warn!(%error, "no connection can be accepted; those that are open go on (is the limit of open files too low?)");
                    failing = true;
                }
                sleep(RETRY).await;
            }
        }
    }
}

/// Serves the connection, or turns it away. While it waits to be admitted, the
/// system keeps those behind it, in their order.
async fn take(tcp: TcpStream, peer: SocketAddr, queue: &mut AdmissionQueue, shared: &Arc<Shared>) {
    let (counters, limits) = (&shared.counters, &shared.limits);
    counters.accepted.add(1);
    let has_room = counters.connections.get() < limits.connections.into();
    let counted = has_room.then(|| counters.count(|counters| &counters.connections));
    let admission = if has_room { queue.admit(counters).await } else { None };
    let Some((counted, admission)) = counted.zip(admission) else {
        counters.errors(Reason::TooManyConnections).add(1);
        if shared.may_log(RefusalKind::TooMany) {
            warn!(%peer, "a connection more than the limits allow was turned away");
        }
        turn_away(tcp, shared);
        return;
    };
    let accepted = Accepted { peer, at: Instant::now(), counted, admission };
    tokio::spawn(serve(tcp, accepted, Arc::clone(shared)));
}

/// Costs no task and no memory. A client under TLS could not read the reason.
fn turn_away(tcp: TcpStream, shared: &Shared) {
    if shared.credentials.current().tls.is_some() {
        return;
    }
    let mut frame = Vec::new();
    ServerFrame::Error { reason: Reason::TooManyConnections.as_str() }.encode(&mut frame);
    if let Ok(tcp) = tcp.into_std() {
        // There is room in the buffer of a new socket; and if not, it is closed all the same.
        let _ = io::Write::write(&mut &tcp, &frame);
    }
}
