//! The accept loop.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use socket2::SockRef;
use ticketing_protocol::Reason;
use ticketing_protocol::frame::Response;
use ticketing_sockets::shorten_retransmission_timeout;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::client::admission::{AdmissionQueue, ReserveQueue};
use crate::client::connection::{Accepted, serve};
use crate::client::rejection_log::RejectionKind;
use crate::config::Settings;
use crate::shared::Shared;
use crate::start_error::StartError;

/// The kernel's queue of connections that have not been accepted yet.
const BACKLOG: u32 = 4096;

/// The pause after a failed accept. The usual cause is a lack of descriptors, and the connection
/// stays queued until one is free.
const RETRY: Duration = Duration::from_millis(100);

/// Binds the address of a setting. Returns the listener and the bound address.
pub(crate) fn bind(
    setting: &'static str,
    address: SocketAddr,
) -> Result<(TcpListener, SocketAddr), StartError> {
    let listen = || -> io::Result<_> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        // A restart must not wait for the previous run's connections to leave TIME_WAIT.
        #[cfg(unix)]
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let listener = socket.listen(BACKLOG)?;
        let bound = listener.local_addr()?;
        Ok((listener, bound))
    };
    listen().map_err(|source| StartError::Listen { setting, address, source })
}

/// Like [`bind`], for the connections of clients or peers, on which a lost packet delays grants.
pub(crate) fn bind_low_latency(
    setting: &'static str,
    address: SocketAddr,
) -> Result<(TcpListener, SocketAddr), StartError> {
    bind(setting, address).inspect(|(listener, _)| shorten_retransmission_timeout(&SockRef::from(listener)))
}

/// Linux grows the receive buffer of a busy socket to megabytes, and charges it to the cgroup. With a
/// reduced `--max-unread-output`, accepted sockets inherit a small fixed buffer instead.
fn cap_receive_buffers(listener: &TcpListener, unread_output: usize) {
    const MIN_BYTES: usize = 16 * 1024;

    if Settings::defaults().max_unread_output.is_some_and(|default| unread_output < default as usize)
        && let Err(error) = SockRef::from(listener).set_recv_buffer_size((unread_output / 4).max(MIN_BYTES))
    {
        warn!(%error, "cannot limit the receive buffers of client sockets");
    }
}

/// Accepts connections until the task is dropped.
pub(crate) async fn run(listener: TcpListener, shared: Arc<Shared>) {
    cap_receive_buffers(&listener, shared.limits.unread_output);
    let mut queue = AdmissionQueue::new(shared.limits.unauthenticated);
    let reserved = shared.limits.connections - shared.limits.tenant_connections();
    let (mut reserve, has_tenants) =
        (ReserveQueue::new(reserved), shared.credentials.current().policy.is_some());
    let mut failing = false;
    loop {
        match listener.accept().await {
            Ok((tcp, peer)) => {
                if failing {
                    info!("accepting connections again");
                    failing = false;
                }
                if has_tenants {
                    let may_start = || {
                        has_room(&shared)
                            && shared.counters.unauthenticated.get() < shared.limits.unauthenticated.into()
                    };
                    // Overflow sessions never fill the server, unless some of them are closing.
                    reserve.wait(peer.ip(), may_start, || shared.overflow.open() > 0).await;
                }
                let admitted = admit(tcp, peer, &mut queue, &mut reserve, &shared).await;
                let Some((tcp, mut accepted)) = admitted else { continue };
                reserve.spawn(peer.ip(), |eviction| {
                    accepted.admission.eviction = Some(eviction);
                    serve(tcp, accepted, Arc::clone(&shared))
                });
            }
            // The client disconnected before it was accepted.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                shared.counters.accept_failures.add(1);
                if !failing {
                    warn!(%error, "cannot accept connections: check the open file limit (open connections are not affected)");
                    failing = true;
                }
                sleep(RETRY).await;
            }
        }
    }
}

fn has_room(shared: &Shared) -> bool {
    shared.counters.connections.get() < shared.limits.connections.into()
}

/// Admits or rejects the connection. While it waits for admission, later connections stay in the
/// kernel's queue, in order.
async fn admit(
    tcp: TcpStream,
    peer: SocketAddr,
    queue: &mut AdmissionQueue,
    reserve: &mut ReserveQueue,
    shared: &Shared,
) -> Option<(TcpStream, Accepted)> {
    let counters = &shared.counters;
    counters.accepted.add(1);
    let has_room = has_room(shared);
    let counted = has_room.then(|| counters.count(|counters| &counters.connections));
    shared.evict_excess_sessions();
    let mut admission = if has_room { queue.admit(counters).await } else { None };
    // A victim that was already closing returns no permit.
    while has_room && admission.is_none() && reserve.evict_other_host(peer.ip()).await {
        admission = queue.admit(counters).await;
    }
    let Some((counted, admission)) = counted.zip(admission) else {
        counters.errors(Reason::TooManyConnections).add(1);
        if shared.may_log(RejectionKind::TooMany) {
            let setting = if has_room { "max-unauthenticated" } else { "max-connections" };
            warn!(%peer, setting, "connection rejected: limit reached");
        }
        reject(tcp, shared);
        return None;
    };
    Some((tcp, Accepted { peer, at: Instant::now(), counted, admission }))
}

/// Rejects without a task or an allocation that lasts. A TLS client could not read the reason, so
/// it gets none.
fn reject(tcp: TcpStream, shared: &Shared) {
    if shared.credentials.current().tls.is_some() {
        return;
    }
    let mut frame = Vec::new();
    Response::Error { reason: Reason::TooManyConnections.as_str() }.encode(&mut frame);
    if let Ok(tcp) = tcp.into_std() {
        // A new socket's buffer has room, and the socket is closed even if the write fails.
        let _ = io::Write::write(&mut &tcp, &frame);
    }
}
