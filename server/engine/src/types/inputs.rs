//! The requests and events that the engine processes.

use super::values::{ConnId, Nanos, Seq};
use crate::quotas::TenantId;

/// A client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    /// Acquires the lock, waiting in its queue if necessary.
    Acquire {
        /// The maximum wait in seconds. 0 never queues.
        wait_secs: u8,
        /// Length of the lease, in seconds, 1 to 250.
        lease_secs: u8,
        /// The client-generated ID of this acquire.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
        /// When the frame arrived.
        received: Nanos,
        /// Whether the client can reattach to its queue entry, on another connection or at another leader.
        keeps_place: bool,
    },
    /// Acquires the lock together with up to `limit - 1` other holders. Its wait can be
    /// [extended](Self::Extend).
    AcquireWithLimit {
        /// The maximum wait in seconds. 0 never queues.
        wait_secs: u8,
        /// Length of the lease, in seconds, 1 to 250.
        lease_secs: u8,
        /// The maximum number of holders, including this one. 1 is an exclusive lock, and 0 is invalid.
        limit: u16,
        /// The client-generated ID of this acquire.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
        /// When the frame arrived.
        received: Nanos,
        /// Whether the client can reattach to its queue entry, on another connection or at another leader.
        keeps_place: bool,
    },
    /// Acquires a free key exclusively, provided that the connection's last immediate grant belongs to `previous`
    /// and is still held. It never queues: if it cannot be granted, it gets
    /// [`Rejection::ChainBroken`](super::Rejection::ChainBroken).
    ChainedAcquire {
        /// Length of the lease, in seconds, 1 to 250.
        lease_secs: u8,
        /// The client-generated ID of this acquire.
        owner: u64,
        /// Owner of the previous acquire of the chain.
        previous: u64,
        /// The lock's name.
        key: &'a [u8],
        /// When the frame arrived.
        received: Nanos,
        /// Whether the client can claim an undelivered grant, on another connection or at another leader.
        keeps_place: bool,
    },
    /// Extends the wait of an [`AcquireWithLimit`](Self::AcquireWithLimit) that is queued on this
    /// connection. It never shortens a wait, changes a position or creates a waiter.
    Extend {
        /// The minimum remaining wait, in seconds from `received`.
        wait_secs: u8,
        /// A value above 1 replaces the limit of a waiter for a share. Otherwise it is ignored.
        limit: u16,
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
        /// When the frame arrived. The grant's `ends_ms` then counts from this time.
        received: Nanos,
    },
    /// Attaches a value to an exclusive grant, which makes its holder the key's leader. A token can
    /// have only one value, which ends with the grant.
    Declare {
        /// The fencing token of the grant.
        token: u64,
        /// The lock's name.
        key: &'a [u8],
        /// The value, 1 to 255 bytes.
        value: &'a [u8],
    },
    /// Reads the key's declared leader, once its token differs from `seen` or the wait times out.
    Observe {
        /// The maximum wait in seconds. 0 is a plain read.
        wait_secs: u8,
        /// The client-generated ID of this request. It must be unique on its connection.
        id: u64,
        /// The token of the leader that the client knows, or 0 for no leader.
        seen: u64,
        /// The client's tenant. Charging the key's tenant would let one exhaust the quota of another.
        tenant: TenantId,
        /// The lock's name.
        key: &'a [u8],
        /// When the frame arrived.
        received: Nanos,
    },
    /// Releases the lock, or one share of it.
    Release {
        /// The fencing token of the grant.
        token: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Rejects every queued acquire and waiting observer with this connection, owner and key.
    Cancel {
        /// Owner of the acquire, or ID of the observer.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Queries the queue position of this owner, on any connection.
    Place {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Determines the outcome of an acquire whose response was lost.
    Verify {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Resumes, on this connection, an acquire that was sent on another one. It finds an existing
    /// queue entry or grant of that owner and never creates one.
    Attach {
        /// Length of the lease, in seconds, 1 to 250.
        lease_secs: u8,
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
        /// When the frame arrived.
        received: Nanos,
    },
    /// Extends the lease. A renewal never shortens it.
    Renew {
        /// Length of the lease from now on, in seconds, 1 to 250.
        lease_secs: u8,
        /// The fencing token of the grant.
        token: u64,
        /// The lock's name.
        key: &'a [u8],
        /// When the frame arrived.
        received: Nanos,
    },
    /// Takes over a grant under a new token and owner. A repetition with the same owner changes nothing.
    Adopt {
        /// The least lease in seconds, 1 to 250. A longer remainder of the current lease stands.
        lease_secs: u8,
        /// The current fencing token of the grant.
        token: u64,
        /// The new owner.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Releases a grant after a delay, which replaces its lease. A repetition changes nothing.
    DeferRelease {
        /// The fencing token of the grant.
        token: u64,
        /// Milliseconds from `received`.
        delay_ms: u64,
        /// The lock's name.
        key: &'a [u8],
        /// When the frame arrived.
        received: Nanos,
    },
    /// Stands for a request that the client has no right to send, so that its response keeps its order.
    Denied {
        /// The kind of the request.
        operation: Operation,
        /// Its owner, token or ID.
        id: u64,
        /// The lock's name.
        key: &'a [u8],
    },
}

/// The kind of a [`Request`] that has a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// [`Request::Acquire`].
    Acquire,
    /// [`Request::AcquireWithLimit`].
    AcquireWithLimit,
    /// [`Request::ChainedAcquire`].
    ChainedAcquire,
    /// [`Request::Extend`].
    Extend,
    /// [`Request::Declare`].
    Declare,
    /// [`Request::Observe`].
    Observe,
    /// [`Request::Release`].
    Release,
    /// [`Request::Place`].
    Place,
    /// [`Request::Verify`].
    Verify,
    /// [`Request::Attach`].
    Attach,
    /// [`Request::Renew`].
    Renew,
    /// [`Request::DeferRelease`].
    DeferRelease,
    /// [`Request::Adopt`].
    Adopt,
}

/// An event for the engine to process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Input<'a> {
    /// A request from a connection.
    Request(ConnId, Request<'a>),
    /// The client has stopped sending but is still reading. Its waiters and observers are removed,
    /// and responses already decided are still sent. [`Closed`](Self::Closed) follows.
    HalfClosed(ConnId),
    /// A connection ended. Its waiters and observers are removed, and its in-flight grants are
    /// revoked once they commit.
    Closed(ConnId),
    /// A connection ended, and its client may reconnect. Its waiters and unsent grants remain until
    /// the client [attaches](Request::Attach) or the [grace
    /// period](crate::Config::place_grace_secs) expires. Its observers are removed.
    Detached(ConnId),
    /// Like [`Undelivered`](Self::Undelivered), but the client may reconnect, so the grant waits
    /// for its owner.
    Unclaimed {
        /// The connection.
        connection: ConnId,
        /// Token of the grant.
        token: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// A grant was emitted, but the connection ended before any byte of the response was written to
    /// the socket. The lock is released immediately.
    Undelivered {
        /// Token of the grant.
        token: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Expires the waits and leases that are due, up to [`EngineLimits::timers_per_tick`](crate::EngineLimits).
    Tick,
    /// The batch with this sequence number has been applied.
    ///
    /// Every batch has exactly one outcome: this, [`Refused`](Self::Refused) or
    /// [`Unknown`](Self::Unknown). A second outcome, or one for a batch that was never sealed, is
    /// ignored. Batches commit in order, so a commit that is reported early waits for the outcomes
    /// of earlier batches. A commit that follows a rejected or indeterminate batch contradicts the
    /// log and is treated as indeterminate.
    Committed(Seq),
    /// The batch with this sequence number was definitely never appended to the log.
    ///
    /// All later decisions depend on it, so this also ends the engine's epoch; see [`Retire`](Self::Retire).
    Refused(Seq),
    /// The outcome of the batch with this sequence number is indeterminate. This also ends the epoch.
    Unknown(Seq),
    /// Replicates the queue entries of waiters that can reattach and were already waiting at the
    /// previous `WritePlaces`. If the leader sends this every 50 ms, each entry is replicated
    /// within 100 ms, and waits shorter than 50 ms are never replicated. One input replicates [a
    /// limited number](crate::EngineLimits::places_at_a_time), oldest first, and the next input
    /// continues; see [`Engine::is_behind_with_places`](crate::Engine::is_behind_with_places).
    WritePlaces,
    /// Replicates the queue entries of all waiters that can reattach, regardless of age.
    WriteAllPlaces,
    /// The server is draining. New acquires, unreplicated waiters and waiting observers are
    /// rejected; other requests are served.
    Drain,
    /// This node is not, or is no longer, the leader. Replicated waiters are redirected to the new
    /// leader, and other waiters, observers and further acquires are rejected. A release, renewal,
    /// verify or declaration gets `NotLeader`, and a position query or an extension finds no waiter.
    /// Batches in flight still wait for their outcomes.
    Retire,
}
