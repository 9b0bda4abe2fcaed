//! Reads a fixed-size handshake message.

use std::fmt;
use std::io;

use tokio::io::{AsyncRead, AsyncReadExt as _};

use super::messages::{MAGIC, PREFIX};

/// A partially received message of `N` bytes.
#[derive(Debug)]
pub(crate) struct Incoming<const N: usize> {
    bytes: [u8; N],
    len: usize,
}

/// The reason why a message could not be read.
#[derive(Debug)]
pub(super) enum ReadError {
    /// The bytes belong to another protocol.
    ForeignProtocol(ForeignProtocol),
    /// The connection closed.
    Io(io::Error),
}

impl<const N: usize> Incoming<N> {
    pub(crate) const fn new() -> Self {
        Self { bytes: [0; N], len: 0 }
    }

    /// Whether no bytes have been received.
    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Reads magic and version, and returns the version.
    pub(super) async fn version<S: AsyncRead + Unpin>(&mut self, stream: &mut S) -> Result<u16, ReadError> {
        let mut ended = false;
        while self.len < PREFIX && !ended {
            ended = self.read(stream, PREFIX).await.map_err(ReadError::Io)? == 0;
        }
        let received = self.received();
        if !received.iter().zip(&MAGIC).all(|(byte, expected)| byte == expected) {
            return Err(ReadError::ForeignProtocol(ForeignProtocol::of(received)));
        }
        match received.split_last_chunk() {
            Some((_, version)) if !ended => Ok(u16::from_le_bytes(*version)),
            Some(_) | None => Err(ReadError::Io(io::ErrorKind::UnexpectedEof.into())),
        }
    }

    /// Reads the whole message.
    pub(super) async fn read_all<S: AsyncRead + Unpin>(&mut self, stream: &mut S) -> io::Result<&[u8; N]> {
        while self.len < N {
            if self.read(stream, N).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(&self.bytes)
    }

    async fn read<S: AsyncRead + Unpin>(&mut self, stream: &mut S, until: usize) -> io::Result<usize> {
        let read = stream.read(self.bytes.get_mut(self.len..until).unwrap_or_default()).await?;
        self.len += read;
        Ok(read)
    }

    fn received(&self) -> &[u8] {
        self.bytes.get(..self.len).unwrap_or_default()
    }
}

/// Another protocol, identified by its first bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ForeignProtocol {
    /// Ticketing's client protocol.
    ClientPort,
    /// TLS, while this side is not configured for it.
    Tls,
    /// An unknown protocol, with its first bytes.
    Unknown(Box<[u8]>),
}

impl ForeignProtocol {
    fn of(first: &[u8]) -> Self {
        match first {
            // A TLS handshake or alert record of any version.
            [0x16 | 0x15, 0x03, ..] => Self::Tls,
            _ if first.starts_with(b"TICKETING/") => Self::ClientPort,
            // An error frame instead of a greeting, as sent at the connection limit.
            [b'E', b'a'..=b'z', ..] => Self::ClientPort,
            _ => Self::Unknown(first.into()),
        }
    }

    pub(crate) const fn kind(&self) -> &'static str {
        match self {
            Self::ClientPort => "client port",
            Self::Tls => "TLS",
            Self::Unknown(_) => "unknown protocol",
        }
    }
}

impl fmt::Display for ForeignProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClientPort => f.write_str("this is a client port, not a peer port"),
            Self::Tls => f.write_str("the remote side uses TLS, but this node has no peer certificate"),
            Self::Unknown(first) => {
                write!(
                    f,
                    "the remote side uses an unknown protocol, starting with \"{}\"",
                    first.escape_ascii()
                )
            }
        }
    }
}
