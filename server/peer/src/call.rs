//! An outbound call and its result.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use crate::refusal::Refusal;

/// The result of a call.
pub type CallResult = Result<Bytes, CallError>;

/// The reason why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// There is no connection. The call was never sent.
    #[error("peer is unreachable: {0}")]
    Unreachable(Arc<str>),
    /// One side rejected the handshake. The call was never sent.
    #[error("peer handshake rejected: {0}")]
    Refused(Refusal),
    /// Too many calls or bytes are in flight. The call was never sent.
    #[error("too many calls to the peer are in flight")]
    Overloaded,
    /// The body exceeds the size limit. The call was never sent.
    #[error("the request has {bytes} bytes; the limit is {max}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// [`Limits::max_body`](crate::Limits::max_body).
        max: u32,
    },
    /// No response arrived before the deadline. The peer may have executed the call.
    #[error("peer call timed out")]
    TimedOut,
    /// The connection closed, or the [`Peer`](crate::Peer) was dropped, before a response arrived.
    /// The peer may have executed the call.
    #[error("peer connection closed: {0}")]
    Closed(Arc<str>),
    /// The peer responded with an error.
    #[error("peer returned an error: {0}")]
    Failed(Arc<str>),
}

/// A call that has not been sent yet.
#[derive(Debug)]
pub(crate) struct QueuedCall {
    pub(crate) kind: u8,
    pub(crate) body: Bytes,
    pub(crate) made: Instant,
    pub(crate) deadline: Instant,
    /// Whether the call is pipelined: its timeout restarts with every response.
    pub(crate) pipelined: bool,
    pub(crate) end: Completion,
}

impl QueuedCall {
    /// The call's timeout.
    pub(crate) fn timeout(&self) -> Duration {
        self.deadline.saturating_duration_since(self.made)
    }
}

/// The channel for a call's result, and the in-flight permits that the call holds until then.
#[derive(Debug)]
pub(crate) struct Completion {
    pub(crate) caller: oneshot::Sender<CallResult>,
    pub(crate) _taken: [OwnedSemaphorePermit; 2],
}

impl Completion {
    pub(crate) fn with(self, result: CallResult) {
        // The caller may have dropped its future.
        let _ = self.caller.send(result);
    }
}
