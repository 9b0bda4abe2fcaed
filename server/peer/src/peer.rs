//! The client handle for one peer.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::Instant;

use crate::call::{CallError, CallResult, Completion, QueuedCall};
use crate::config::Config;
use crate::dialler::Dialler;
use crate::frame::HEADER;
use crate::identity::PeerIdentity;
use crate::resolver::{Endpoint, Resolver};

/// A connection to a peer, opened on the first call and reopened after a failure. Clones share the
/// connection. Dropping the last clone closes it, and calls in flight fail with
/// [`CallError::Closed`].
///
/// After a failed attempt, calls fail immediately during a backoff that grows from 20 ms to 500 ms.
///
/// Calls share one connection, so a large call delays those behind it. Send bulk data such as
/// snapshots in chunks of at most 1 MiB, preferably through a separate `Peer`.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Bounded by the in-flight limit.
    calls: mpsc::UnboundedSender<QueuedCall>,
    limit: Arc<InFlightLimit>,
    endpoint: Endpoint,
}

/// The limits on calls in flight.
#[derive(Debug)]
struct InFlightLimit {
    max_body: u32,
    calls: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

impl InFlightLimit {
    fn take(&self, body_bytes: usize) -> Result<[OwnedSemaphorePermit; 2], CallError> {
        let max = self.max_body;
        let weight = match u32::try_from(body_bytes) {
            Ok(bytes) if bytes <= max => bytes,
            Ok(_) | Err(_) => return Err(CallError::TooLarge { bytes: body_bytes, max }),
        };
        let call = Arc::clone(&self.calls).try_acquire_owned();
        let bytes = Arc::clone(&self.bytes).try_acquire_many_owned(weight);
        call.and_then(|call| Ok([call, bytes?])).map_err(|_| CallError::Overloaded)
    }
}

impl Peer {
    /// Creates a handle for the peer at `address` (`host:port`). It dials as `from`, and the
    /// listener must match `meant`. No connection is opened before the first call.
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    #[must_use]
    pub fn new(
        address: impl Into<Arc<str>>,
        from: PeerIdentity,
        meant: PeerIdentity,
        config: Config,
    ) -> Self {
        Self::at(Resolver::default().endpoint(&address.into()), from, meant, config)
    }

    /// Like [`Self::new`], with the addresses that a shared [`Resolver`] has cached.
    ///
    /// # Panics
    /// Outside of a Tokio runtime.
    #[must_use]
    pub fn at(endpoint: Endpoint, from: PeerIdentity, meant: PeerIdentity, config: Config) -> Self {
        let limits = config.limits;
        let bytes = limits.call_bytes.max(limits.max_body as usize + HEADER);
        let semaphore = |limit: usize| Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS)));
        let limit = InFlightLimit {
            max_body: limits.max_body,
            calls: semaphore(limits.calls),
            bytes: semaphore(bytes),
        };
        let (calls, queue) = mpsc::unbounded_channel();
        tokio::spawn(Dialler::new(endpoint.clone(), from, meant, config, queue).run());
        Self { calls, limit: Arc::new(limit), endpoint }
    }

    /// Waits for up to 30 seconds until the first lookup of the peer's name has succeeded or failed. Before
    /// that, a call can time out although the peer is reachable.
    pub async fn first_lookup(&self) {
        self.endpoint.first_lookup().await;
    }

    /// Makes a call. Calls are sent in order, whether or not their futures are polled. Dropping the
    /// future discards only the response.
    ///
    /// A missed deadline marks the connection as broken: it is closed, all its calls fail, and the
    /// next call reconnects. Give slow calls a suitable deadline, and a separate `Peer` if
    /// necessary. The timeout of a call that waits for a connection restarts once the connection is
    /// open, because connecting takes several round trips and says nothing about the connection's
    /// health.
    ///
    /// The future resolves to the response or a [`CallError`].
    pub fn call(&self, kind: u8, body: impl Into<Bytes>, deadline: Instant) -> PendingCall {
        self.make(kind, body.into(), deadline, false)
    }

    /// Like [`Self::call`], for pipelined calls that the peer handles one after another. The
    /// timeout restarts whenever any response arrives, so it only needs to cover one call,
    /// regardless of the pipeline depth and link speed.
    pub fn call_in_row(&self, kind: u8, body: impl Into<Bytes>, deadline: Instant) -> PendingCall {
        self.make(kind, body.into(), deadline, true)
    }

    fn make(&self, kind: u8, body: Bytes, deadline: Instant, pipelined: bool) -> PendingCall {
        let (caller, result) = oneshot::channel();
        match self.limit.take(body.len()) {
            Ok(taken) => {
                // If the task has exited, this drops the sender, which fails the call.
                let end = Completion { caller, _taken: taken };
                let _ = self.calls.send(QueuedCall {
                    kind,
                    body,
                    made: Instant::now(),
                    deadline,
                    pipelined,
                    end,
                });
            }
            Err(error) => {
                let _ = caller.send(Err(error));
            }
        }
        PendingCall(result)
    }
}

/// A future for the result of a call.
#[derive(Debug)]
#[must_use = "the call is sent, but its result is lost"]
pub struct PendingCall(oneshot::Receiver<CallResult>);

impl Future for PendingCall {
    type Output = CallResult;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<CallResult> {
        let gone =
            |_| Err(CallError::Closed("the peer's address has changed, or the runtime has shut down".into()));
        Pin::new(&mut self.0).poll(cx).map(|result| result.unwrap_or_else(gone))
    }
}
