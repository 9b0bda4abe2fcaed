//! The dialler's side of the handshake.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};

use super::incoming::{ForeignProtocol, Incoming, ReadError};
use super::messages::{self, Binding, CHALLENGE, DECISION, VERDICT, nonce, transcript};
use crate::identity::{Link, PeerIdentity};
use crate::refusal::{ACCEPTED, Refusal, VERSION};
use crate::secret::{Key, Role};

/// The reason why a connection attempt failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("{0:?} is not an address of the form host:port")]
    Address(String),
    #[error("cannot connect: {0}")]
    Connect(io::Error),
    #[error(
        "TLS failed: {} (check that both nodes use TLS, and that each certificate is valid for its host and signed by a CA that the other node trusts)",
        ticketing_inputs::describe_handshake_error(.0)
    )]
    Tls(io::Error),
    #[error("connection timed out after {0:?}")]
    Timeout(Duration),
    #[error("{0}")]
    ForeignProtocol(ForeignProtocol),
    #[error("connection closed during the handshake: {0}")]
    Closed(io::Error),
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("the remote side failed to prove that it knows the peer secret")]
    Unauthenticated,
    #[error("cannot generate random bytes: {0}")]
    Random(getrandom::Error),
}

impl ConnectError {
    /// In TLS 1.3, the rejection of a client certificate surfaces on a read after the TLS handshake.
    fn ended(error: io::Error) -> Self {
        let of_tls = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()).is_some();
        if of_tls { Self::Tls(error) } else { Self::Closed(error) }
    }

    /// The key for rate-limiting log lines.
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Address(_) => "address",
            Self::Connect(_) => "connect",
            Self::Tls(_) => "TLS failed",
            Self::Timeout(_) => "late",
            Self::ForeignProtocol(protocol) => protocol.kind(),
            Self::Closed(_) => "ended",
            Self::Refused(refusal) => refusal.kind(),
            Self::Unauthenticated => "unproven",
            Self::Random(_) => "random",
        }
    }
}

impl From<ReadError> for ConnectError {
    fn from(broken: ReadError) -> Self {
        match broken {
            ReadError::ForeignProtocol(protocol) => Self::ForeignProtocol(protocol),
            ReadError::Io(error) => Self::ended(error),
        }
    }
}

/// Performs mutual authentication and returns the listener's identity.
pub(crate) async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    from: PeerIdentity,
    meant: PeerIdentity,
    secret: &Key,
    binding: &Binding,
) -> Result<PeerIdentity, ConnectError> {
    let hello = messages::hello(from, meant, &nonce().map_err(ConnectError::Random)?);
    send(stream, &hello).await?;

    let mut challenge = Incoming::<CHALLENGE>::new();
    let version = challenge.version(stream).await?;
    if version != VERSION {
        return Err(Refusal::Version { other: version }.into());
    }
    let challenge = challenge.read_all(stream).await.map_err(ConnectError::ended)?;
    let mut transcript = transcript(&hello, challenge, binding);
    send(stream, &secret.prove(Role::Dialler, &transcript)).await?;

    let mut verdict = Incoming::<VERDICT>::new();
    let verdict = verdict.read_all(stream).await.map_err(ConnectError::ended)?;
    let (code, answering, proof) = messages::read_verdict(verdict);
    if code == Refusal::Secret.code() {
        return Err(Refusal::Secret.into());
    }
    transcript.extend_from_slice(verdict.get(..DECISION).unwrap_or_default());
    if !secret.verifies(Role::Listener, &transcript, &proof) {
        return Err(ConnectError::Unauthenticated);
    }
    let link = Link { from, meant, answering };
    if code != ACCEPTED {
        return Err(Refusal::from_code(code, &link).into());
    }
    link.check()?;
    Ok(answering)
}

async fn send<S: AsyncWrite + Unpin>(stream: &mut S, message: &[u8]) -> Result<(), ConnectError> {
    stream.write_all(message).await.map_err(ConnectError::ended)?;
    stream.flush().await.map_err(ConnectError::ended)
}
