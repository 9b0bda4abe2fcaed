//! Responses, notifications and their codec.

use crate::direction::{Direction, Sealed};
use crate::error::Malformed;
use crate::extensions::Extensions;
use crate::fields::{
    end, end_with_value, key, key_and_value, one_number, two_numbers, u16_at, u32_at, u64_at,
};
use crate::holder::{self, HolderReport};
use crate::key::Key;
use crate::value::Value;

/// A response or notification, from server to client. Later extensions add variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Response<'a> {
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
    /// `Y` (extension 7): one entry of the cluster's member list.
    Member {
        /// The log index of the membership. Within a fencing domain, a higher index is newer.
        index: u64,
        /// The 0-based position of this entry in the list.
        position: u8,
        /// The length of the list.
        count: u8,
        /// `host:port` at which the member serves clients: 1 to 181 bytes without LF.
        address: &'a str,
    },
    /// `H` (extension 8): the deferred release is committed.
    ReleaseDeferred {
        /// Token of the request.
        token: u64,
        /// Milliseconds from the receipt of the request to the release. The server can cap the requested delay.
        delay_ms: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `I` (extension 9): the committed outcome of an adoption.
    Adopted {
        /// The lease in seconds, from the first receipt of the request. 0: the grant was not adopted.
        lease: u8,
        /// The new token. Without a lease, it is 0 if the grant is not held, and otherwise the unchanged token.
        token: u64,
        /// Owner of the request.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `Q` (extension 11): the holder of an acquire's key. The `T` or `B` of that acquire is the next frame.
    Holder(HolderReport<'a>),
}

/// The cause in an `F` frame. A client treats an unknown code like `B`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RejectCode(pub u8);

impl RejectCode {
    /// The cluster's feature level does not allow the request yet.
    pub const UPGRADE_UNFINISHED: Self = Self(1);
    /// The grant already has a different value, or is a share.
    pub const CONFLICT: Self = Self(2);
    /// The session's credential lacks the right to this request for this key.
    pub const FORBIDDEN: Self = Self(3);
    /// A quota of the tenant is reached.
    pub const QUOTA_EXCEEDED: Self = Self(4);
    /// The node is not, or is no longer, the serving leader. The request can be sent again.
    pub const NOT_LEADER: Self = Self(5);
    /// A chained acquire could not be granted immediately. This says nothing about its key.
    pub const CHAIN_BROKEN: Self = Self(6);
}

impl Response<'_> {
    /// Appends the frame to `out`, LF included.
    ///
    /// A leader address that does not fit in a frame is encoded as empty (unknown), because omitting the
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
            Self::Elsewhere { owner, key } => one_number(out, b'W', owner, key),
            Self::Unknown { owner, key } => one_number(out, b'U', owner, key),
            Self::Renewed { token, ends_ms, key } => {
                out.push(b'K');
                out.extend_from_slice(&token.to_be_bytes());
                out.extend_from_slice(&ends_ms.to_be_bytes());
                end(out, key.as_str());
            }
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
            Self::Member { index, position, count, address } => {
                out.push(b'Y');
                out.extend_from_slice(&index.to_be_bytes());
                out.extend_from_slice(&[position, count]);
                end(out, address);
            }
            Self::ReleaseDeferred { token, delay_ms, key } => {
                two_numbers(out, b'H', token, delay_ms);
                end(out, key.as_str());
            }
            Self::Adopted { lease, token, owner, key } => {
                out.extend_from_slice(&[b'I', lease]);
                out.extend_from_slice(&token.to_be_bytes());
                out.extend_from_slice(&owner.to_be_bytes());
                end(out, key.as_str());
            }
            Self::Holder(report) => report.encode(out),
            Self::Revoked { token } => {
                out.push(b'Z');
                out.extend_from_slice(&token.to_be_bytes());
                end(out, "");
            }
        }
    }
}

impl Sealed for Response<'_> {}

impl Direction for Response<'_> {
    type Frame<'a> = Response<'a>;

    #[inline]
    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'A' => Some(16),
            b'G' if extensions.has(Extensions::FIRST) => Some(20),
            b'P' if extensions.has(Extensions::FIRST) => Some(16),
            b'T' | b'B' | b'R' | b'N' => Some(8),
            b'M' | b'L' | b'E' => Some(0),
            b'W' | b'U' if extensions.has(Extensions::PLACES) => Some(8),
            b'K' if extensions.has(Extensions::RENEWALS) => Some(12),
            b'S' if extensions.has(Extensions::SHARES) => Some(32),
            b'X' if extensions.has(Extensions::SHARES) => Some(16),
            b'F' if extensions.has(Extensions::SHARES) => Some(10),
            b'D' if extensions.has(Extensions::ELECTIONS) => Some(8),
            b'O' if extensions.has(Extensions::ELECTIONS) => Some(24),
            b'Z' if extensions.has(Extensions::REVOCATIONS) => Some(8),
            b'Y' if extensions.has(Extensions::MEMBERS) => Some(10),
            b'H' if extensions.has(Extensions::DEFERRALS) => Some(16),
            b'I' if extensions.has(Extensions::ADOPTIONS) => Some(17),
            b'Q' if extensions.has(Extensions::HOLDERS) => Some(holder::HEADER_BYTES),
            _ => None,
        }
    }

    #[inline]
    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<Response<'a>, Malformed> {
        Ok(match op {
            b'A' => Response::Granted { token: u64_at(header, 0), owner: u64_at(header, 8), key: key(text)? },
            b'G' => Response::GrantedUntil {
                token: u64_at(header, 0),
                owner: u64_at(header, 8),
                ends_ms: u32_at(header, 16),
                key: key(text)?,
            },
            b'T' => Response::TimedOut { owner: u64_at(header, 0), key: key(text)? },
            b'B' => Response::Busy { owner: u64_at(header, 0), key: key(text)? },
            b'R' => Response::Released { token: u64_at(header, 0), key: key(text)? },
            b'N' => Response::NotHeld { token: u64_at(header, 0), key: key(text)? },
            b'P' => Response::Place {
                owner: u64_at(header, 0),
                place: u32_at(header, 8),
                waiters: u32_at(header, 12),
                key: key(text)?,
            },
            b'M' => Response::Moved { address: address(op, text)? },
            b'L' => Response::Leader { address: address(op, text)? },
            b'E' => Response::Error { reason: reason(text)? },
            b'W' => Response::Elsewhere { owner: u64_at(header, 0), key: key(text)? },
            b'U' => Response::Unknown { owner: u64_at(header, 0), key: key(text)? },
            b'K' => {
                Response::Renewed { token: u64_at(header, 0), ends_ms: u32_at(header, 8), key: key(text)? }
            }
            b'S' => Response::ShareGranted {
                token: u64_at(header, 0),
                owner: u64_at(header, 8),
                ends_ms: u32_at(header, 16),
                generation: u64_at(header, 20),
                slot: u16_at(header, 28),
                limit: u16_at(header, 30),
                key: key(text)?,
            },
            b'X' => Response::WaitExtended {
                owner: u64_at(header, 0),
                position: u32_at(header, 8),
                waiters: u32_at(header, 12),
                key: key(text)?,
            },
            b'F' => Response::Rejected {
                op: header[0],
                code: RejectCode(header[1]),
                id: u64_at(header, 2),
                key: key(text)?,
            },
            b'D' => Response::Declared { token: u64_at(header, 0), key: key(text)? },
            b'O' => {
                let (key, value) = key_and_value(text)?;
                let value = value.map(|value| Value::from_bytes(key, value)).transpose();
                Response::Observed {
                    id: u64_at(header, 0),
                    token: u64_at(header, 8),
                    holders: u32_at(header, 16),
                    waiters: u32_at(header, 20),
                    key,
                    value: value.map_err(|_| Malformed::BadText('O'))?,
                }
            }
            b'H' => Response::ReleaseDeferred {
                token: u64_at(header, 0),
                delay_ms: u64_at(header, 8),
                key: key(text)?,
            },
            b'I' => Response::Adopted {
                lease: header[0],
                token: u64_at(header, 1),
                owner: u64_at(header, 9),
                key: key(text)?,
            },
            b'Q' => Response::Holder(HolderReport::read(header, text)?),
            b'Z' if text.is_empty() => Response::Revoked { token: u64_at(header, 0) },
            b'Y' if !text.is_empty() => Response::Member {
                index: u64_at(header, 0),
                position: header[8],
                count: header[9],
                address: address(op, text)?,
            },
            b'Y' | b'Z' => return Err(Malformed::BadText(char::from(op))),
            _ => return Err(Malformed::BadOp(op)),
        })
    }
}

fn hint(out: &mut Vec<u8>, op: u8, address: &str) {
    let fits = address.len() < crate::limits::MAX_FRAME_BYTES && !address.contains('\n');
    out.push(op);
    end(out, if fits { address } else { "" });
}

fn address(op: u8, text: &[u8]) -> Result<&str, Malformed> {
    std::str::from_utf8(text).map_err(|_| Malformed::BadText(char::from(op)))
}

fn reason(text: &[u8]) -> Result<&str, Malformed> {
    let is_valid = !text.is_empty() && text.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'_'));
    if is_valid { address(b'E', text) } else { Err(Malformed::BadText('E')) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unencodable_leader_hint_is_sent_as_unknown() {
        let written = |address: &str| {
            let mut out = Vec::new();
            Response::Moved { address }.encode(&mut out);
            Response::Leader { address }.encode(&mut out);
            out
        };
        let longest = "h".repeat(191);
        assert_eq!(written(&longest), format!("M{longest}\nL{longest}\n").into_bytes());
        assert_eq!(written(&"h".repeat(192)), b"M\nL\n");
        assert_eq!(written("a:1\nEbad_key"), b"M\nL\n");
    }
}
