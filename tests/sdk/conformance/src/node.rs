//! One scripted server: its port, and the assignment of scripts to connections.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Weak};

use anyhow::{Context as _, Result};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::case_state::{CaseState, ConnectionId};
use crate::connection::{Connection, Stop};
use crate::scenario::{Listen, Node, Open, Step, Then};
use crate::stream::{self, Stream};

/// The listen backlog.
const BACKLOG: i32 = 64;

/// Below the ephemeral port range. Clients of other tests may still be reconnecting to ephemeral
/// ports whose servers have exited, and would interfere with a scenario.
const PORTS: Range<u16> = 20_000..32_000;

/// A port that is bound but not listening yet, so connections are refused and no other process can take it.
pub(crate) struct Port {
    socket: Socket,
    pub(crate) address: SocketAddr,
}

impl Port {
    pub(crate) fn reserve(host: std::net::IpAddr) -> std::io::Result<Self> {
        let socket = Socket::new(Domain::for_address(SocketAddr::new(host, 0)), Type::STREAM, None)?;
        socket.set_nonblocking(true)?;
        loop {
            let address = SocketAddr::new(host, rand::random_range(PORTS));
            match socket.bind(&address.into()) {
                Ok(()) => return Ok(Self { socket, address }),
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                // Windows reserves port ranges for Hyper-V.
                Err(error) if cfg!(windows) && error.kind() == ErrorKind::PermissionDenied => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn listen(self) -> Result<TcpListener> {
        self.socket.listen(BACKLOG)?;
        Ok(TcpListener::from_std(self.socket.into())?)
    }
}

/// A node that is ready to start.
pub(crate) struct PreparedNode {
    pub(crate) name: String,
    pub(crate) node: Node,
    pub(crate) port: Port,
    pub(crate) tls: Option<TlsAcceptor>,
}

impl PreparedNode {
    /// The connections whose scripts must complete.
    pub(crate) fn scripts(&self) -> impl Iterator<Item = ConnectionId> {
        let name = self.name.clone();
        (1..=self.node.connections.len()).map(move |number| ConnectionId { node: name.clone(), number })
    }

    /// Starts the node. With `listen: at_start`, the port is open before this returns, and so
    /// before the client learns the address.
    pub(crate) fn start(self, case_state: &Arc<CaseState>) -> Result<()> {
        let Self { name, node, port, tls } = self;
        let own_address = port.address.to_string();
        let case_state = Arc::clone(case_state);
        let running = RunningNode { name, node, own_address, tls };
        match running.node.listen.clone() {
            Listen::AtStart => {
                let listener = port.listen()?;
                tokio::spawn(async move { running.serve(listener, &case_state).await });
            }
            Listen::After(signal) => {
                tokio::spawn(async move {
                    case_state.signalled(&signal).await;
                    match port.listen() {
                        Ok(listener) => running.serve(listener, &case_state).await,
                        Err(error) => case_state.fail(format!("cannot listen: {error:#}")),
                    }
                });
            }
            Listen::Never => {
                tokio::spawn(async move {
                    let _reserved = port;
                    std::future::pending::<()>().await;
                });
            }
        }
        Ok(())
    }
}

struct RunningNode {
    name: String,
    node: Node,
    own_address: String,
    tls: Option<TlsAcceptor>,
}

impl RunningNode {
    async fn serve(self, listener: TcpListener, case_state: &Arc<CaseState>) {
        let running = Arc::new(self);
        let mut number = 0;
        let mut handshake = Weak::new();
        loop {
            let stream = match listener.accept().await.context("accept") {
                Ok((stream, _)) => stream,
                Err(error) => return case_state.fail(format!("{}: {error:#}", running.name)),
            };
            if running.node.resets_hedges && handshake.strong_count() > 0 {
                case_state.record(format_args!("{} resets a hedged attempt", running.name));
                let _ = stream::reset(&stream);
                continue;
            }
            number += 1;
            // The client hedges only when it reconnects.
            let opening = (number > 1 && running.starts_with_open(number)).then(|| Arc::new(()));
            handshake = opening.as_ref().map_or_else(Weak::new, Arc::downgrade);
            let id = ConnectionId { node: running.name.clone(), number };
            case_state.at_step(&id, Some("accepted".into()));
            case_state.record(format_args!("{id} accepted"));
            if running.node.max_connections.is_some_and(|max| number > max) {
                case_state.fail(format!("{id}: max_connections exceeded"));
            }
            let (running, case_state) = (Arc::clone(&running), Arc::clone(case_state));
            tokio::spawn(async move {
                running.play(&id, stream, opening, &case_state).await;
                case_state.ended(&id);
            });
        }
    }

    fn starts_with_open(&self, number: usize) -> bool {
        let mut steps = self.node.connections.get(number - 1).into_iter().flatten();
        let first = steps.find(|step| !matches!(step, Step::Await(_) | Step::Signal(_) | Step::Since(_)));
        matches!(first, Some(Step::Open(_)))
    }

    async fn play(
        &self,
        id: &ConnectionId,
        stream: TcpStream,
        opening: Option<Arc<()>>,
        case_state: &CaseState,
    ) {
        let idle = [Step::Open(Open::default())];
        let listed = self.node.connections.get(id.number - 1).map(Vec::as_slice);
        let script = match (listed, self.node.then, self.node.connections.last()) {
            (Some(script), _, _) => script,
            (None, Then::RepeatLast, Some(last)) => last,
            (None, Then::Idle | Then::RepeatLast, _) => &idle,
            (None, Then::Reset, _) => {
                let _ = stream::reset(&stream);
                return;
            }
        };
        let (tls_fails, script) = match script {
            [Step::TlsFails(_), rest @ ..] => (true, rest),
            all => (false, all),
        };
        let stream = match (Stream::accept(stream, self.tls.as_ref()).await, tls_fails) {
            (Err(_), true) => return case_state.at_step(id, None),
            (Ok(_), true) => return case_state.fail(format!("{id}: the TLS handshake was expected to fail")),
            (Err(_), false) if listed.is_none() => return,
            (Err(error), false) => return case_state.fail(format!("{id}: TLS handshake failed: {error}")),
            (Ok(stream), false) => stream,
        };
        match Connection::new(id.clone(), case_state, &self.own_address, stream).play(script, opening).await {
            Ok(()) => {}
            Err(Stop::Mismatch(why)) => case_state.fail(why),
            // A connection beyond the listed scripts does not have to complete its script.
            Err(Stop::Ended) if listed.is_none() => {}
            Err(Stop::Ended) => {
                case_state
                    .fail(format!("{id}: the client closed the connection early{}", case_state.positions()));
            }
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn ports_are_below_the_ephemeral_range() {
        let range = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap();
        let first: u16 = range.split_whitespace().next().unwrap().parse().unwrap();
        assert!(PORTS.end <= first, "{range}");
        let port = Port::reserve([127, 0, 0, 1].into()).unwrap();
        assert!(PORTS.contains(&port.address.port()));
    }
}
