//! Requests and their codec.
//!
//! # Adding an operation
//! `git grep -w Declare` shows a complete example.
//!
//! 1. **Protocol.** Add a variant and its encoding here and in `response.rs`, behind a new extension, so that a
//!    session without it stays version 1. Update `docs/reference/protocol.md` and the test vectors.
//! 2. **Engine.** Add a `Request` and its `Answer` to `types/`, and handle it in `requests/decide.rs`. A response
//!    that asserts lock state must wait for its commit.
//! 3. **Replication**, if it changes state. Add an `Effect`, its encoding in `replication/record.rs`, and its
//!    handling in the table and the snapshot. Gate it on a new feature level, because nodes of the latest release
//!    cannot decode it during a rolling upgrade, and describe it in `docs/internals/formats.md`.
//! 4. **Server.** In `client/`, map it in `requests.rs` and `responses.rs`, and give it a right in `access.rs`.
//! 5. **Client.** Add it to the session, and decide whether it is safe to retry. Expose it in the async and
//!    blocking APIs, as a `bridge` request, and in each binding.
//! 6. **Tests.** Extend the engine's reference model, the conformance scenarios and the simulation.

use crate::direction::{Direction, Sealed};
use crate::error::Malformed;
use crate::extensions::Extensions;
use crate::fields::{end, end_with_value, key, key_and_value, one_number, two_numbers, u16_at, u64_at};
use crate::key::Key;
use crate::limits::LEASE_SECS;
use crate::value::Value;

/// A request, from client to server. Later extensions add variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request<'a> {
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
    /// `S` (extension 4): acquire the key together with other holders, or with a wait that can be extended.
    AcquireWithLimit {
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
    /// `H` (extension 8): release the lock after a delay, regardless of its lease.
    DeferRelease {
        /// The fencing token of the grant.
        token: u64,
        /// Milliseconds from the receipt of the request.
        delay_ms: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `I` (extension 9): take over a grant, under a new token.
    Adopt {
        /// The least lease in seconds, 1 to 250.
        lease: u8,
        /// The current fencing token of the grant.
        token: u64,
        /// The new owner, an ID that the client generates. A repetition must have the same one.
        owner: u64,
        /// The lock's name.
        key: Key<'a>,
    },
    /// `J` (extension 10): acquire a free key, provided that the previous acquire was granted immediately. It never queues.
    ChainedAcquire {
        /// The lease (TTL) in seconds, 1 to 250.
        lease: u8,
        /// An ID that the client generates, unique to this acquire.
        owner: u64,
        /// Owner of the previous acquire on this connection.
        previous: u64,
        /// The lock's name.
        key: Key<'a>,
    },
}

impl Request<'_> {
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
            Self::AcquireWithLimit { wait, lease, owner, limit, key } => {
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
            Self::DeferRelease { token, delay_ms, key } => {
                two_numbers(out, b'H', token, delay_ms);
                end(out, key.as_str());
            }
            Self::Adopt { lease, token, owner, key } => {
                out.extend_from_slice(&[b'I', lease]);
                out.extend_from_slice(&token.to_be_bytes());
                out.extend_from_slice(&owner.to_be_bytes());
                end(out, key.as_str());
            }
            Self::ChainedAcquire { lease, owner, previous, key } => {
                out.extend_from_slice(&[b'J', lease]);
                out.extend_from_slice(&owner.to_be_bytes());
                out.extend_from_slice(&previous.to_be_bytes());
                end(out, key.as_str());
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

impl Sealed for Request<'_> {}

impl Direction for Request<'_> {
    type Frame<'a> = Request<'a>;

    #[inline]
    fn header_bytes(op: u8, extensions: Extensions) -> Option<usize> {
        match op {
            b'A' => Some(10),
            b'R' => Some(8),
            b'C' | b'P' | b'V' if extensions.has(Extensions::FIRST) => Some(8),
            b'W' if extensions.has(Extensions::PLACES) => Some(9),
            b'K' if extensions.has(Extensions::RENEWALS) => Some(9),
            b'S' if extensions.has(Extensions::SHARES) => Some(12),
            b'X' if extensions.has(Extensions::SHARES) => Some(11),
            b'D' if extensions.has(Extensions::ELECTIONS) => Some(8),
            b'O' if extensions.has(Extensions::ELECTIONS) => Some(17),
            b'H' if extensions.has(Extensions::DEFERRALS) => Some(16),
            b'I' if extensions.has(Extensions::ADOPTIONS) => Some(17),
            b'J' if extensions.has(Extensions::CHAINS) => Some(17),
            _ => None,
        }
    }

    /// Fields are validated in wire order, which determines the error of a frame with several faults.
    #[inline]
    fn read<'a>(op: u8, header: &[u8], text: &'a [u8]) -> Result<Request<'a>, Malformed> {
        Ok(match op {
            b'A' => {
                let (wait, lease) = (header[0], lease(header[1])?);
                Request::Acquire { wait, lease, owner: u64_at(header, 2), key: key(text)? }
            }
            b'R' => Request::Release { token: u64_at(header, 0), key: key(text)? },
            b'C' => Request::Cancel { owner: u64_at(header, 0), key: key(text)? },
            b'P' => Request::Place { owner: u64_at(header, 0), key: key(text)? },
            b'V' => Request::Verify { owner: u64_at(header, 0), key: key(text)? },
            b'W' => Request::Attach { lease: lease(header[0])?, owner: u64_at(header, 1), key: key(text)? },
            b'K' => Request::Renew { lease: lease(header[0])?, token: u64_at(header, 1), key: key(text)? },
            b'S' => {
                let (wait, lease, limit) = (header[0], lease(header[1])?, u16_at(header, 10));
                if limit == 0 {
                    return Err(Malformed::BadLimit(limit));
                }
                Request::AcquireWithLimit { wait, lease, owner: u64_at(header, 2), limit, key: key(text)? }
            }
            b'X' => {
                let (wait, limit) = (header[0], u16_at(header, 9));
                if limit == 1 {
                    return Err(Malformed::BadLimit(limit));
                }
                Request::ExtendWait { wait, owner: u64_at(header, 1), limit, key: key(text)? }
            }
            b'D' => {
                let (key, value) = key_and_value(text)?;
                let value = Value::from_bytes(key, value.unwrap_or_default()).map_err(Malformed::BadValue)?;
                Request::Declare { token: u64_at(header, 0), key, value }
            }
            b'O' => Request::Observe {
                wait: header[0],
                id: u64_at(header, 1),
                seen: u64_at(header, 9),
                key: key(text)?,
            },
            b'H' => Request::DeferRelease {
                token: u64_at(header, 0),
                delay_ms: u64_at(header, 8),
                key: key(text)?,
            },
            b'I' => Request::Adopt {
                lease: lease(header[0])?,
                token: u64_at(header, 1),
                owner: u64_at(header, 9),
                key: key(text)?,
            },
            b'J' => Request::ChainedAcquire {
                lease: lease(header[0])?,
                owner: u64_at(header, 1),
                previous: u64_at(header, 9),
                key: key(text)?,
            },
            _ => return Err(Malformed::BadOp(op)),
        })
    }
}

#[inline]
fn lease(secs: u8) -> Result<u8, Malformed> {
    if LEASE_SECS.contains(&secs) { Ok(secs) } else { Err(Malformed::BadLease(secs)) }
}
