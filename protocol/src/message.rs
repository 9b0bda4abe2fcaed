//! The frames up to extension 3: [`ClientFrame`] and [`ServerFrame`], plus those of extensions 2 and 3.

use crate::frame::{ClientFrame, ServerFrame, end, one_number};
use crate::key::Key;

/// A request up to extension 3, from client to server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientMessage<'a> {
    /// A frame of the base protocol or extension 1.
    Frame(ClientFrame<'a>),
    /// `W` (extension 2): resume waiting for an acquire that was sent on another connection.
    Attach {
        /// The lease (TTL) in seconds, 1 to 250.
        lease: u8,
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `K` (extension 3): renew the lease.
    Renew {
        /// The new lease in seconds from now, 1 to 250.
        lease: u8,
        /// The fencing token of the grant.
        token: u64,
        /// The lock's name.
        key: Key<'a>,
    },
}

/// A response or notification up to extension 3, from server to client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerMessage<'a> {
    /// A frame of the base protocol or extension 1.
    Frame(ServerFrame<'a>),
    /// `W` (extension 2): this server is not the leader. The client should reattach at the leader.
    Elsewhere {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `U` (extension 2): this owner neither holds the key nor waits for it here.
    Unknown {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `K` (extension 3): the result of a renewal.
    Renewed {
        /// The fencing token of the grant.
        token: u64,
        /// Milliseconds from the receipt of the request to the new end of the lease. 0 means that
        /// the lease was not extended and its previous end still applies.
        ends_ms: u32,
        /// The lock's name.
        key: Key<'a>,
    },
}

impl ClientMessage<'_> {
    /// Appends the frame to `out`, LF included.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Frame(frame) => frame.encode(out),
            Self::Attach { lease, owner, key } => {
                out.extend_from_slice(&[b'W', lease]);
                out.extend_from_slice(&owner.to_be_bytes());
                end(out, key.as_str());
            }
            Self::Renew { lease, token, key } => {
                out.extend_from_slice(&[b'K', lease]);
                out.extend_from_slice(&token.to_be_bytes());
                end(out, key.as_str());
            }
        }
    }
}

impl ServerMessage<'_> {
    /// Appends the frame to `out`, LF included.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Frame(frame) => frame.encode(out),
            Self::Elsewhere { owner, key } => one_number(out, b'W', owner, key),
            Self::Unknown { owner, key } => one_number(out, b'U', owner, key),
            Self::Renewed { token, ends_ms, key } => {
                out.push(b'K');
                out.extend_from_slice(&token.to_be_bytes());
                out.extend_from_slice(&ends_ms.to_be_bytes());
                end(out, key.as_str());
            }
        }
    }
}

impl<'a> From<ClientFrame<'a>> for ClientMessage<'a> {
    fn from(frame: ClientFrame<'a>) -> Self {
        Self::Frame(frame)
    }
}

impl<'a> From<ServerFrame<'a>> for ServerMessage<'a> {
    fn from(frame: ServerFrame<'a>) -> Self {
        Self::Frame(frame)
    }
}
