//! The engine's responses to clients.

use super::inputs::Operation;
use super::values::Share;

/// Why a request was rejected without effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rejection {
    /// The request is invalid, or contradicts the state of the grant.
    Conflict,
    /// The request was [denied](super::Request::Denied).
    Forbidden,
    /// A quota of the tenant is reached.
    QuotaExceeded,
    /// A [chained acquire](super::Request::ChainedAcquire) could not be granted immediately.
    ChainBroken,
}

/// A response to a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer<'a> {
    /// The lock was granted with this token.
    Granted {
        /// Fencing token.
        token: u64,
        /// Owner of the acquire.
        owner: u64,
        /// Milliseconds from the receipt of the acquire, or of its latest attach or extension, to
        /// the proposal of its grant, rounded down, plus the lease.
        ends_ms: u32,
        /// `None` if the grant is exclusive.
        share: Option<Share>,
        /// The lock's name.
        key: &'a [u8],
    },
    /// The wait timed out.
    TimedOut {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// The acquire was rejected and will never be granted, or the observer exceeded a limit or was
    /// cancelled.
    Busy {
        /// Owner of the acquire, or ID of the observer.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to an acquire with a limit: it is unsupported, or the limit is 0.
    AcquireRejected {
        /// Owner of the acquire.
        owner: u64,
        /// The cause.
        reason: Rejection,
        /// The lock's name.
        key: &'a [u8],
    },
    /// The request was denied, exceeds a quota, is an unsupported deferral, or belongs to a broken chain.
    Rejected {
        /// The kind of the request.
        operation: Operation,
        /// The cause.
        reason: Rejection,
        /// The request's owner, token or ID.
        id: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to an extension.
    Extended {
        /// Owner of the acquire.
        owner: u64,
        /// The 1-based position, or 0 if no waiter was extended.
        place: u32,
        /// The length of the queue.
        waiters: u32,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to a declaration: the grant has this value.
    Declared {
        /// Token of the grant.
        token: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to a declaration: it is unsupported, the value is invalid, the grant already has
    /// another value, or the grant is a share.
    DeclareRejected {
        /// Token of the declaration.
        token: u64,
        /// The cause.
        reason: Rejection,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to an observer: the state of the key at some time during the request.
    Observed {
        /// ID of the request.
        id: u64,
        /// The token of the declared leader, or 0 if there is none.
        token: u64,
        /// The number of holders, whether or not one has declared a value.
        holders: u32,
        /// The length of the queue.
        waiters: u32,
        /// The lock's name.
        key: &'a [u8],
        /// The leader's value. Empty if there is no leader.
        value: &'a [u8],
    },
    /// Response to an observer: this node is not, or is no longer, the serving leader. The request
    /// can be sent again.
    ObserveRejected {
        /// ID of the request.
        id: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Released.
    Released {
        /// Token of the release.
        token: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// The release is deferred.
    ReleaseDeferred {
        /// Token of the grant.
        token: u64,
        /// Milliseconds from the receipt of the request to the release, rounded down.
        delay_ms: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// The response to a renewal.
    Renewed {
        /// Token of the grant.
        token: u64,
        /// Milliseconds from the receipt of the request to its proposal, rounded down, plus the
        /// lease. 0 means that the lease was not extended.
        ends_ms: u32,
        /// The lock's name.
        key: &'a [u8],
    },
    /// The lock is not held with that token.
    NotHeld {
        /// Token of the release, renewal or declaration.
        token: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// The queue position.
    Place {
        /// Owner of the acquire.
        owner: u64,
        /// The 1-based position, or 0 if the owner is not queued on this node.
        place: u32,
        /// The length of the queue.
        waiters: u32,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to a verify: the owner holds the key with this token.
    Verified {
        /// Fencing token.
        token: u64,
        /// Owner of the acquire.
        owner: u64,
        /// `None` if the grant is exclusive.
        share: Option<Share>,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to an adoption.
    Adopted {
        /// The new token. Without a lease, it is 0 if the grant is not held, and otherwise the unchanged token.
        token: u64,
        /// Owner of the request.
        owner: u64,
        /// The lease in seconds, from the decision. 0: the grant was not adopted.
        lease_secs: u8,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to an attach: the lock was granted in the meantime and has been granted again with
    /// this token.
    Claimed {
        /// Fencing token.
        token: u64,
        /// Owner of the acquire.
        owner: u64,
        /// Milliseconds from the receipt of the attach to the proposal of this grant, rounded
        /// down, plus the lease.
        ends_ms: u32,
        /// `None` if the grant is exclusive.
        share: Option<Share>,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to an attach or a replicated waiter: this node cannot serve it, and the client
    /// should attach at the leader. It asserts nothing about the queue entry.
    Elsewhere {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to an attach: the owner neither holds the key nor waits for it.
    Unknown {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to a verify: the owner does not hold the key and never will.
    VerifiedBusy {
        /// Owner of the acquire.
        owner: u64,
        /// The lock's name.
        key: &'a [u8],
    },
    /// Response to a release, renewal, verify or declaration: this node is not the leader and did
    /// nothing, so it can send only a leader hint. An acquire or observer gets [`Answer::Busy`] instead.
    NotLeader,
    /// The outcome is indeterminate, which the wire protocol signals by closing the connection.
    CloseUnknown,
}
