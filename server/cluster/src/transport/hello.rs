//! The calls that query the identity, state and configuration of a peer.

use std::time::Duration;

use futures_util::future::join;
use ticketing_peer::{CallError, ClusterId, Peer};
use tokio::time::{Instant, timeout_at};

use crate::types::calls::{Hello, decode, kind};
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
    let response = peer.call(kind::DESCRIBE, Vec::new(), deadline).await;
    let unreachable =
        |error| format!("it is unreachable ({error}): check that it runs, with the same peer secret");
    decode(&response.map_err(unreachable)?)
}

/// Queries the cluster ID and the version of the process at the peer's address. `None` if it does not respond.
pub(crate) async fn release(peer: &Peer, deadline: Instant) -> Option<(ClusterId, String)> {
    let call = |kind| peer.call(kind, Vec::new(), deadline);
    let (hello, version) = timeout_at(deadline, join(call(kind::HELLO), call(kind::RELEASE))).await.ok()?;
    let cluster = ClusterId(decode::<Hello>(&hello.ok()?).ok()?.cluster.to_be_bytes());
    // Only the first release rejects this call.
    if let Err(CallError::Failed(_)) = version {
        return Some((cluster, "0.1.0".to_owned()));
    }
    Some((cluster, decode(&version.ok()?).ok()?))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use ticketing_peer::{Call, Handler, Link, PeerIdentity, Refusal, Service};
    use tokio::net::TcpListener;

    use super::*;
    use crate::lifecycle::idle_node::IdleNode;
    use crate::storage::tests::config;

    /// Has only its response to [`kind::HELLO`].
    #[derive(Clone)]
    struct FirstRelease(Bytes);

    impl Service for FirstRelease {
        fn identity(&self) -> PeerIdentity {
            PeerIdentity::ANONYMOUS
        }

        fn admit(&self, _: PeerIdentity, _: PeerIdentity) -> Result<(), Refusal> {
            Ok(())
        }

        fn connected(&self, _: Link) -> Box<dyn Handler> {
            Box::new(self.clone())
        }
    }

    impl Handler for FirstRelease {
        fn call(&mut self, call: Call) {
            if call.kind == kind::HELLO {
                call.reply.send(self.0.to_vec());
            } else {
                call.reply.fail("unknown call");
            }
        }
    }

    /// Otherwise the member would count as unreachable, and a node would join its cluster.
    #[tokio::test]
    async fn a_member_that_rejects_the_query_runs_the_first_release() {
        let (node, deadline) = (IdleNode::start(1).await, Instant::now() + Duration::from_secs(60));
        let current = node.connect_anonymously();
        let member = FirstRelease(current.call(kind::HELLO, Vec::new(), deadline).await.unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(ticketing_peer::serve(
            listener,
            Arc::new(member),
            config().peer,
            std::future::pending(),
        ));

        let peer = Peer::new(address, PeerIdentity::ANONYMOUS, PeerIdentity::ANONYMOUS, config().peer);
        assert_eq!(release(&peer, deadline).await, Some((node.running.identity, "0.1.0".to_owned())));
    }
}
