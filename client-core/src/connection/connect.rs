//! Connection setup: name resolution, TCP, TLS and handshake, within 5 s.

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

/// TCP keep-alive settings that detect a dead peer within about 10 s.
const KEEP_ALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEP_ALIVE_PROBES: u32 = 3;
#[cfg(any(target_os = "linux", target_os = "android"))]
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(10);

/// Settings shared by all connections of a client.
#[derive(Debug)]
pub(crate) struct Config {
    pub(crate) secret: Secret,
    pub(crate) tls: Option<Tls>,
    pub(crate) expected_domain: Option<Domain>,
    /// The name reported to servers; empty for none.
    pub(crate) client_name: String,
    /// The owner of the first acquire. Owners are sequential from a random start, so they are unique
    /// within a client, and across clients up to 64-bit collisions.
    pub(crate) first_owner: u64,
    pub(crate) environment: Environment,
}

/// A connected socket.
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<TlsStream<Unvectored>>),
    Simulated(Box<dyn ByteStream>),
}

/// Connects to a server of the expected domain, reporting progress through `stage`.
///
/// Returns the stream, the server's greeting and any bytes received after the handshake.
///
/// # Errors
/// The connection or the handshake failed, or timed out.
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
        Err(_elapsed) => Err(ConnectionError::Late(*stage.borrow())),
    }
}

/// Tries each resolved address in turn with a share of the remaining time, so that one that drops
/// packets does not use up the timeout.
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
            Err(_elapsed) => last = ConnectionError::Late(Stage::Connection),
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
        // Wine and Windows before 2017 cannot set the probe count, and send ten.
        .or_else(|_| socket.set_tcp_keepalive(&keep_alive))?;
    #[cfg(any(target_os = "linux", target_os = "android"))]
    socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT))?;
    Ok(())
}

/// Separates certificate and protocol errors, which are permanent, from IO errors during the handshake,
/// which may be transient.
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
