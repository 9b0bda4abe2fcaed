//! The calls that query the identity, state and configuration of a peer.

use std::time::Duration;

use ticketing_peer::{CallError, Config, Peer, PeerIdentity};
use tokio::time::Instant;

use crate::types::calls::{Hello, UNKNOWN_KIND_SUFFIX, decode, kind};
use crate::types::description::Description;

/// Timeout of the call.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Queries the process at the peer's address.
pub(crate) async fn hello(peer: &Peer) -> Result<Hello, CallError> {
    let response = peer.call(kind::HELLO, Vec::new(), Instant::now() + TIMEOUT).await?;
    decode(&response).map_err(|problem| CallError::Failed(problem.into()))
}

/// Queries the configuration of the process at `address`, on a new connection: the address is an operator's
/// input, and must not stay in a pool. An error is a message for that operator.
pub(crate) async fn describe(address: &str, config: &Config) -> Result<Description, String> {
    let peer = Peer::new(address, PeerIdentity::ANONYMOUS, PeerIdentity::ANONYMOUS, config.clone());
    let deadline = Instant::now() + config.limits.connect_timeout + TIMEOUT;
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
