//! Frame types and their encoding.
//!
//! A frame is `op | fixed header of that op | text | LF`. The header is binary and may contain
//! 0x0A, so a decoder skips it by length before searching for the LF.

use crate::key::Key;
use crate::value::Value;

/// A request, from client to server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientFrame<'a> {
    /// `A`: acquire the lock, waiting in its queue if necessary.
    Acquire {
        /// The maximum wait in seconds. 0 tries once without queueing.
        wait: u8,
        /// The lease (TTL) in seconds, 1 to 250.
        lease: u8,
        /// An ID that the client generates, unique to this acquire.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `R`: release the lock.
    Release {
        /// The fencing token of the grant.
        token: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `C` (extension 1): leave the queue.
    Cancel {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `P` (extension 1): query the queue position.
    Place {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `V` (extension 1): determine the outcome of an acquire whose response was lost.
    Verify {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
}

/// A response or notification from server to client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerFrame<'a> {
    /// `A`: the lock was granted.
    Granted {
        /// The fencing token, greater than all earlier tokens in this domain.
        token: u64,
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `G` (extension 1, replaces `A`): the lock was granted, with the end of its lease.
    GrantedUntil {
        /// The fencing token, greater than all earlier tokens in this domain.
        token: u64,
        /// Owner of the acquire.
        owner: u64,
        /// Milliseconds from the receipt of the acquire to the end of the lease, rounded down. 0
        /// means unknown.
        ends_ms: u32,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `T`: the wait timed out.
    TimedOut {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `B`: the acquire was rejected and will never be granted.
    Busy {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `R`: released.
    Released {
        /// Token of the release.
        token: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `N`: the lock is not held with that token.
    NotHeld {
        /// Token of the release.
        token: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `P` (extension 1): the queue position.
    Place {
        /// Owner of the acquire.
        owner: u64,
        /// The 1-based queue position, or 0 if the owner is not queued on this node.
        place: u32,
        /// The length of the queue.
        waiters: u32,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `M`: this node is not the leader. Carries a leader hint.
    Moved {
        /// `host:port` of the leader, or empty if unknown.
        address: &'a str,
    },
    /// `L`: announces the current leader.
    Leader {
        /// `host:port` of the leader, or empty if unknown.
        address: &'a str,
    },
    /// `E`: the server is closing the connection for this [`Reason`](crate::Reason).
    Error {
        /// Matches `[a-z_]+`. Clients must tolerate unknown reasons.
        reason: &'a str,
    },
}

impl ClientFrame<'_> {
    /// Appends the frame to `out`, LF included.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Acquire { wait, lease, owner, key } => {
                out.extend_from_slice(&[b'A', wait, lease]);
                out.extend_from_slice(&owner.to_be_bytes());
                end(out, key.as_str());
            }
            Self::Release { token, key } => one_number(out, b'R', token, key),
            Self::Cancel { owner, key } => one_number(out, b'C', owner, key),
            Self::Place { owner, key } => one_number(out, b'P', owner, key),
            Self::Verify { owner, key } => one_number(out, b'V', owner, key),
        }
    }
}

impl ServerFrame<'_> {
    /// Appends the frame to `out`, LF included.
    ///
    /// An address that does not fit in a frame is encoded as empty (unknown), because omitting the
    /// hint is better than breaking the connection.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match *self {
            Self::Granted { token, owner, key } => {
                two_numbers(out, b'A', token, owner);
                end(out, key.as_str());
            }
            Self::GrantedUntil { token, owner, ends_ms, key } => {
                two_numbers(out, b'G', token, owner);
                out.extend_from_slice(&ends_ms.to_be_bytes());
                end(out, key.as_str());
            }
            Self::TimedOut { owner, key } => one_number(out, b'T', owner, key),
            Self::Busy { owner, key } => one_number(out, b'B', owner, key),
            Self::Released { token, key } => one_number(out, b'R', token, key),
            Self::NotHeld { token, key } => one_number(out, b'N', token, key),
            Self::Place { owner, place, waiters, key } => {
                out.push(b'P');
                out.extend_from_slice(&owner.to_be_bytes());
                out.extend_from_slice(&place.to_be_bytes());
                out.extend_from_slice(&waiters.to_be_bytes());
                end(out, key.as_str());
            }
            Self::Moved { address } => hint(out, b'M', address),
            Self::Leader { address } => hint(out, b'L', address),
            Self::Error { reason } => {
                out.push(b'E');
                end(out, reason);
            }
        }
    }
}

pub(crate) fn one_number(out: &mut Vec<u8>, op: u8, number: u64, key: Key<'_>) {
    out.push(op);
    out.extend_from_slice(&number.to_be_bytes());
    end(out, key.as_str());
}

pub(crate) fn two_numbers(out: &mut Vec<u8>, op: u8, first: u64, second: u64) {
    out.push(op);
    out.extend_from_slice(&first.to_be_bytes());
    out.extend_from_slice(&second.to_be_bytes());
}

fn hint(out: &mut Vec<u8>, op: u8, address: &str) {
    let fits = address.len() < crate::limits::MAX_FRAME_BYTES && !address.contains('\n');
    out.push(op);
    end(out, if fits { address } else { "" });
}

pub(crate) fn end(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(text.as_bytes());
    out.push(b'\n');
}

/// Ends a frame with `key`, or `key SP value`.
pub(crate) fn end_with_value(out: &mut Vec<u8>, key: Key<'_>, value: Option<Value<'_>>) {
    out.extend_from_slice(key.as_bytes());
    if let Some(value) = value {
        out.push(b' ');
        out.extend_from_slice(value.as_bytes());
    }
    out.push(b'\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unencodable_leader_hint_is_sent_as_unknown() {
        let written = |address: &str| {
            let mut out = Vec::new();
            ServerFrame::Moved { address }.encode(&mut out);
            ServerFrame::Leader { address }.encode(&mut out);
            out
        };
        let longest = "h".repeat(191);
        assert_eq!(written(&longest), format!("M{longest}\nL{longest}\n").into_bytes());
        assert_eq!(written(&"h".repeat(192)), b"M\nL\n");
        assert_eq!(written("a:1\nEbad_key"), b"M\nL\n");
    }
}
