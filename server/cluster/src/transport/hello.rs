//! The `HELLO` call, which queries the identity and state of a peer.

use std::time::Duration;

use ticketing_peer::{CallError, Peer};
use tokio::time::Instant;

use crate::types::calls::{Hello, decode, kind};

/// Timeout of the call.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Queries the process at the peer's address.
pub(crate) async fn hello(peer: &Peer) -> Result<Hello, CallError> {
    let response = peer.call(kind::HELLO, Vec::new(), Instant::now() + TIMEOUT).await?;
    decode(&response).map_err(|problem| CallError::Failed(problem.into()))
}
