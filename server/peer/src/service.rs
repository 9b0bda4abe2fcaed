//! The interface through which a node handles calls from its peers.

use std::net::SocketAddr;

use bytes::Bytes;
use tokio::sync::mpsc::UnboundedSender;

use crate::identity::{Link, PeerIdentity};
use crate::refusal::Refusal;
use crate::resolver::Endpoint;

/// The server side of a node. It is queried on every handshake, because a process acquires its
/// cluster ID and node ID at run time.
pub trait Service: Send + Sync + 'static {
    /// The current identity of this process.
    fn identity(&self) -> PeerIdentity;

    /// Decides whether to admit a peer. The peer has authenticated, and the identities of both
    /// sides are consistent.
    ///
    /// # Errors
    /// The reason to send to the dialler, such as [`Refusal::Retired`] or [`Refusal::NotNow`].
    fn admit(&self, from: PeerIdentity, meant: PeerIdentity) -> Result<(), Refusal>;

    /// Returns the handler for a new connection. [`Link::answering`] is the identity that this
    /// process had at the handshake, and that the dialler assumes.
    fn connected(&self, link: Link) -> Box<dyn Handler>;

    /// The endpoint at which this process calls an admitted peer, unless `source`, the origin of the peer's
    /// connection, cannot be its own address. While that connection is open, the endpoint falls back to `source`,
    /// because a DNS cache can return a previous address for longer than a lease.
    fn endpoint_of(&self, _from: PeerIdentity, _source: SocketAddr) -> Option<Endpoint> {
        None
    }
}

/// Handles the calls on one connection. It is dropped when the connection closes.
pub trait Handler: Send + 'static {
    /// Receives the calls in the order in which they were made. Must not block. Responses may be
    /// sent later, from any task and in any order.
    fn call(&mut self, call: Call);

    /// Reports that more bytes of a large call have arrived. On a slow link, such a call takes many seconds to
    /// complete. Must not block.
    fn receiving(&mut self) {}
}

/// An inbound call.
#[derive(Debug)]
pub struct Call {
    /// The operation, which is opaque to the transport.
    pub kind: u8,
    /// The request body.
    pub body: Bytes,
    /// The handle for the response.
    pub reply: Reply,
}

/// Sends the response to one call. Dropping it without a response fails the call.
#[derive(Debug)]
pub struct Reply {
    response: Response,
    max_body: u32,
    to: Option<UnboundedSender<Response>>,
}

/// A response that has not been sent yet.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) kind: u8,
    pub(crate) id: u64,
    pub(crate) body: Bytes,
}

/// The frame kinds of a response.
pub(crate) const SUCCEEDED: u8 = 0;
pub(crate) const FAILED: u8 = 1;

/// The maximum length of an error message, in bytes.
const MAX_TEXT: usize = 1024;

impl Reply {
    /// `to` receives exactly one response, so its queue is bounded by the calls in flight.
    pub(crate) fn new(id: u64, max_body: u32, to: UnboundedSender<Response>) -> Self {
        let body = Bytes::from_static(b"the node dropped the call without a response");
        Self { response: Response { kind: FAILED, id, body }, max_body, to: Some(to) }
    }

    /// Sends a successful response.
    pub fn send(mut self, body: impl Into<Bytes>) {
        let (body, max) = (body.into(), self.max_body);
        if u32::try_from(body.len()).is_ok_and(|bytes| bytes <= max) {
            self.response.kind = SUCCEEDED;
            self.response.body = body;
        } else {
            self.fail(&format!("the response has {} bytes; the limit is {max}", body.len()));
        }
    }

    /// Sends an error response. The message is truncated to 1,024 bytes.
    pub fn fail(mut self, why: &str) {
        let why = why.get(..why.floor_char_boundary(MAX_TEXT)).unwrap_or(why);
        self.response.body = Bytes::copy_from_slice(why.as_bytes());
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        let Self { response: Response { kind, id, body }, to, .. } = self;
        if let Some(to) = to.take() {
            // The connection may have closed.
            let _ = to.send(Response { kind: *kind, id: *id, body: std::mem::take(body) });
        }
    }
}
