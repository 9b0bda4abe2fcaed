//! The calls that query the identity, state and configuration of a peer.

use std::time::Duration;

use ticketing_peer::{CallError, Peer};
use tokio::time::Instant;

use crate::types::calls::{Hello, UNKNOWN_KIND_SUFFIX, decode, kind};
use crate::types::description::Description;

/// It allows for a new connection at the longest round-trip time.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(4);

/// Timeout of [`hello`].
const TIMEOUT: Duration = Duration::from_secs(1);

/// Queries the process at the peer's address. A slow first lookup does not count as a failure.
pub(crate) async fn hello(peer: &Peer) -> Result<Hello, CallError> {
    peer.first_lookup().await;
    prompt_hello(peer).await
}

/// Like [`hello`], for a caller that retries, and must not wait for the name of a member that is down.
pub(crate) async fn prompt_hello(peer: &Peer) -> Result<Hello, CallError> {
    let response = peer.call(kind::HELLO, Vec::new(), Instant::now() + TIMEOUT).await?;
    decode(&response).map_err(|problem| CallError::Failed(problem.into()))
}

/// Queries the configuration of the process at the peer's address. An error is a message for the operator.
pub(crate) async fn describe(peer: &Peer) -> Result<Description, String> {
    peer.first_lookup().await;
    let deadline = Instant::now() + DESCRIBE_TIMEOUT;
    match peer.call(kind::DESCRIBE, Vec::new(), deadline).await.map_err(|error| error.to_string()) {
        Ok(response) => decode(&response),
        Err(error) if error.ends_with(UNKNOWN_KIND_SUFFIX) => {
            Err("it runs an earlier release: upgrade it".to_owned())
        }
        Err(error) => {
            Err(format!("it is unreachable ({error}): check that it runs, with the same peer secret"))
        }
    }
}
