//! Every response and notification: [`ServerMessage`], plus the frames of extensions 4 to 6.

use crate::frame::{ServerFrame, end, end_with_value, one_number, two_numbers};
use crate::key::Key;
use crate::message::ServerMessage;
use crate::value::Value;

/// A response or notification of any extension, from server to client. Later extensions add variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ResponseFrame<'a> {
    /// A frame of the base protocol or extensions 1 to 3.
    Message(ServerMessage<'a>),
    /// `S` (extension 4, replaces `G` for a limit above 1): a share of the key was granted.
    ShareGranted {
        /// The fencing token, greater than all earlier tokens in this domain.
        token: u64,
        /// Owner of the acquire.
        owner: u64,
        /// Milliseconds from the receipt of the acquire, or of its last wait extension, to the end of the
        /// lease, rounded down. 0 means unknown.
        ends_ms: u32,
        /// The token of the grant that started the current uninterrupted run of shares.
        generation: u64,
        /// A number below `limit` that no concurrent holder has.
        slot: u16,
        /// The limit with which the share was granted.
        limit: u16,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `X` (extension 4): the result of a wait extension.
    WaitExtended {
        /// Owner of the acquire.
        owner: u64,
        /// The 1-based queue position. 0 means that the acquire is not queued on this connection, and that
        /// nothing changed.
        position: u32,
        /// The length of the queue.
        waiters: u32,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `F` (extension 4): the request was rejected and changed nothing. It replaces the usual response.
    Rejected {
        /// The op of the request, such as `b'S'`.
        op: u8,
        /// The cause.
        code: RejectCode,
        /// The owner, token or ID of the request.
        id: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `D` (extension 5): the value is committed.
    Declared {
        /// The fencing token of the grant.
        token: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `O` (extension 5): the state of a key at one instant during the request.
    Observed {
        /// ID of the request.
        id: u64,
        /// The fencing token of the declared leader, or 0 if there is none.
        token: u64,
        /// The number of holders, whether or not one has declared a value.
        holders: u32,
        /// The length of the queue.
        waiters: u32,
        /// The lock's name.
        key: Key<'a>,
        /// The leader's value, validated for `key`.
        value: Option<Value<'a>>,
    },
    /// `Z` (extension 6): an operator released this grant by force. Every session gets the notice.
    Revoked {
        /// The fencing token of the grant.
        token: u64,
    },
}

/// The cause in an `F` frame. A client treats an unknown code like `B`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RejectCode(pub u8);

impl RejectCode {
    /// The cluster's feature level does not allow the request yet.
    pub const UPGRADE_UNFINISHED: Self = Self(1);
    /// The grant already has a different value, or is a share.
    pub const CONFLICT: Self = Self(2);
    /// The node is not, or is no longer, the serving leader. The request can be sent again.
    pub const NOT_LEADER: Self = Self(5);
}

impl ResponseFrame<'_> {
    /// Appends the frame to `out`, LF included.
    #[inline(always)]
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Message(message) => message.encode(out),
            Self::ShareGranted { token, owner, ends_ms, generation, slot, limit, key } => {
                two_numbers(out, b'S', token, owner);
                out.extend_from_slice(&ends_ms.to_be_bytes());
                out.extend_from_slice(&generation.to_be_bytes());
                out.extend_from_slice(&slot.to_be_bytes());
                out.extend_from_slice(&limit.to_be_bytes());
                end(out, key.as_str());
            }
            Self::WaitExtended { owner, position, waiters, key } => {
                out.push(b'X');
                out.extend_from_slice(&owner.to_be_bytes());
                out.extend_from_slice(&position.to_be_bytes());
                out.extend_from_slice(&waiters.to_be_bytes());
                end(out, key.as_str());
            }
            Self::Rejected { op, code, id, key } => {
                out.extend_from_slice(&[b'F', op, code.0]);
                out.extend_from_slice(&id.to_be_bytes());
                end(out, key.as_str());
            }
            Self::Declared { token, key } => one_number(out, b'D', token, key),
            Self::Observed { id, token, holders, waiters, key, value } => {
                two_numbers(out, b'O', id, token);
                out.extend_from_slice(&holders.to_be_bytes());
                out.extend_from_slice(&waiters.to_be_bytes());
                end_with_value(out, key, value);
            }
            Self::Revoked { token } => {
                out.push(b'Z');
                out.extend_from_slice(&token.to_be_bytes());
                end(out, "");
            }
        }
    }
}

impl<'a> From<ServerMessage<'a>> for ResponseFrame<'a> {
    fn from(message: ServerMessage<'a>) -> Self {
        Self::Message(message)
    }
}

impl<'a> From<ServerFrame<'a>> for ResponseFrame<'a> {
    fn from(frame: ServerFrame<'a>) -> Self {
        Self::Message(frame.into())
    }
}
