//! From an address to an open session: names, TCP, TLS, handshake, in 5 s.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use ticketing_protocol::handshake::{Domain, Introduction, owner_prefix};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::client::TlsStream;

use super::handshake::{ServerInfo, handshake};
use super::unvectored::Unvectored;
use crate::address::Address;
use crate::connection_error::{ConnectionError, Stage};
use crate::environment::{ByteStream, Environment};
use crate::options::Secret;
use crate::tls::{Tls, Unverified};

/// For connect, TLS and handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// A peer that vanished without a word is noticed within about 10 s.
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_PROBES: u32 = 3;
#[cfg(any(target_os = "linux", target_os = "android"))]
const UNACKNOWLEDGED: Duration = Duration::from_secs(10);

/// What every connection of a broker needs.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) secret: Secret,
    pub(crate) tls: Option<Tls>,
    pub(crate) expected_domain: Option<Domain>,
    /// How this client calls itself; empty: not at all.
    pub(crate) client_name: String,
    /// Of its first acquire. A random start and then one after the other: unique here for ever, and
    /// among all clients as far as 64 bits go.
    pub(crate) first_owner: u64,
    pub(crate) environment: Environment,
}

/// A connected socket.
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<Unvectored>>),
    Simulated(Box<dyn ByteStream>),
}

/// Opens a session with a server of the expected domain, and shows how far it has come.
/// Gives back what the server said of itself, and the bytes that it sent behind the handshake.
///
/// # Errors
/// Why no session is open.
pub(crate) async fn connect(
    config: &Config,
    address: &Address,
    expected: Option<Domain>,
    stage: &watch::Sender<Stage>,
) -> Result<(Stream, ServerInfo, Vec<u8>), ConnectionError> {
    let deadline = Instant::now() + CONNECT_TIMEOUT;
    let introduction = Introduction {
        name: Some(&config.client_name),
        owner_prefix: Some(owner_prefix(config.first_owner)),
    };
    let opening = async {
        if let Some(connect) = config.environment.connect {
            let mut stream = connect(&address.text).await.map_err(ConnectionError::Connect)?;
            let (server_info, rest) =
                handshake(&mut stream, (&config.secret, introduction), expected, stage).await?;
            return Ok((Stream::Simulated(stream), server_info, rest));
        }
        let tcp = dial(address, deadline).await?;
        let Some(tls) = &config.tls else {
            let mut tcp = tcp;
            let (server_info, rest) =
                handshake(&mut tcp, (&config.secret, introduction), expected, stage).await?;
            return Ok((Stream::Plain(tcp), server_info, rest));
        };
        stage.send_replace(Stage::Tls);
        let mut stream = Box::new(tls.connect(&address.host, Unvectored(tcp)).await.map_err(tls_error)?);
        let (server_info, rest) =
            handshake(&mut *stream, (&config.secret, introduction), expected, stage).await?;
        Ok((Stream::Tls(stream), server_info, rest))
    };
    match timeout_at(deadline, opening).await {
        Ok(outcome) => outcome,
        Err(_late) => Err(ConnectionError::Late(*stage.borrow())),
    }
}

/// Tries the addresses of a name one after the other, each for its share of the
/// time: one that swallows packets must not hide the next.
async fn dial(address: &Address, deadline: Instant) -> Result<TcpStream, ConnectionError> {
    let resolved =
        tokio::net::lookup_host((&*address.host, address.port)).await.map_err(ConnectionError::Resolve)?;
    let candidates = resolved.collect::<Vec<SocketAddr>>();
    let mut last = ConnectionError::NoAddress;
    for (tried, candidate) in candidates.iter().enumerate() {
        let left = u32::try_from(candidates.len() - tried).unwrap_or(u32::MAX);
        let share = deadline.saturating_duration_since(Instant::now()) / left;
        match timeout(share, TcpStream::connect(candidate)).await {
            Ok(Ok(socket)) => {
                tune(&socket).map_err(ConnectionError::Connect)?;
                return Ok(socket);
            }
            Ok(Err(error)) => last = ConnectionError::Connect(error),
            Err(_late) => last = ConnectionError::Late(Stage::Connection),
        }
    }
    Err(last)
}

fn tune(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let socket = SockRef::from(socket);
    let keep_alive = TcpKeepalive::new().with_time(KEEP_ALIVE_IDLE).with_interval(KEEP_ALIVE_INTERVAL);
    socket
        .set_tcp_keepalive(&keep_alive.clone().with_retries(KEEP_ALIVE_PROBES))
        // Windows before 2017, and Wine, take no number of probes, and send ten.
        .or_else(|_| socket.set_tcp_keepalive(&keep_alive))?;
    #[cfg(any(target_os = "linux", target_os = "android"))]
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED))?;
    Ok(())
}

/// A certificate or a protocol that is wrong stays wrong; a connection that
/// broke during the handshake may be better next time.
fn tls_error(error: io::Error) -> ConnectionError {
    let refused = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    if let Some(refused) = refused {
        ConnectionError::Tls(io::Error::new(error.kind(), Unverified(refused.clone())))
    } else if error.kind() == io::ErrorKind::UnexpectedEof {
        ConnectionError::ClosedBefore(Stage::Tls)
    } else {
        ConnectionError::Io(error)
    }
}
