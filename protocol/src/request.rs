//! Every request: [`ClientMessage`], plus the frames of extensions 4 and 5.

use crate::frame::{ClientFrame, end, end_with_value};
use crate::key::Key;
use crate::message::ClientMessage;
use crate::value::Value;

/// A request of any extension, from client to server. Later extensions add variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestFrame<'a> {
    /// A frame of the base protocol or extensions 1 to 3.
    Message(ClientMessage<'a>),
    /// `S` (extension 4): acquire the key together with other holders, or with a wait that can be extended.
    Acquire {
        /// The maximum wait in seconds. 0 tries once without queueing.
        wait: u8,
        /// The lease (TTL) in seconds, 1 to 250.
        lease: u8,
        /// An ID that the client generates, unique to this acquire.
        owner: u64,
        /// The maximum number of holders, this one included. 1 is an exclusive lock, and 0 is invalid.
        limit: u16,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `X` (extension 4): extend the wait of a queued `S` acquire, which keeps its position.
    ExtendWait {
        /// The new minimum wait in seconds from now. A later deadline stands.
        wait: u8,
        /// Owner of the acquire.
        owner: u64,
        /// The new limit of a shared acquire, or 0 to keep its limit. 1 is invalid.
        limit: u16,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `D` (extension 5): publish a value for as long as this exclusive grant lasts.
    Declare {
        /// The fencing token of the grant.
        token: u64,
        /// The lock's name.
        key: Key<'a>,
        /// The value, validated for `key`.
        value: Value<'a>,
    },
    /// `O` (extension 5): read the declared leader of a key, or wait for it to change.
    Observe {
        /// The maximum wait for a change, in seconds. 0 is a read.
        wait: u8,
        /// An ID that the client generates from the same sequence as owners.
        id: u64,
        /// The token of the leader that the client last saw, or 0 for none.
        seen: u64,
        /// The lock's name.
        key: Key<'a>,
    },
}

impl RequestFrame<'_> {
    /// Appends the frame to `out`, LF included.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Message(message) => message.encode(out),
            Self::Acquire { wait, lease, owner, limit, key } => {
                out.extend_from_slice(&[b'S', wait, lease]);
                out.extend_from_slice(&owner.to_be_bytes());
                out.extend_from_slice(&limit.to_be_bytes());
                end(out, key.as_str());
            }
            Self::ExtendWait { wait, owner, limit, key } => {
                out.extend_from_slice(&[b'X', wait]);
                out.extend_from_slice(&owner.to_be_bytes());
                out.extend_from_slice(&limit.to_be_bytes());
                end(out, key.as_str());
            }
            Self::Declare { token, key, value } => {
                out.push(b'D');
                out.extend_from_slice(&token.to_be_bytes());
                end_with_value(out, key, Some(value));
            }
            Self::Observe { wait, id, seen, key } => {
                out.extend_from_slice(&[b'O', wait]);
                out.extend_from_slice(&id.to_be_bytes());
                out.extend_from_slice(&seen.to_be_bytes());
                end(out, key.as_str());
            }
        }
    }
}

impl<'a> From<ClientMessage<'a>> for RequestFrame<'a> {
    fn from(message: ClientMessage<'a>) -> Self {
        Self::Message(message)
    }
}

impl<'a> From<ClientFrame<'a>> for RequestFrame<'a> {
    fn from(frame: ClientFrame<'a>) -> Self {
        Self::Message(frame.into())
    }
}
