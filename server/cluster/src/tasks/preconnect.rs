//! Keeps open the connections that a follower would need as a candidate and as the leader.
//!
//! Opening a connection takes up to six round trips. Between distant nodes, that exceeds the election timeout
//! and the leader lease, so a leadership transfer would fail.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::node::Running;
use crate::transport::peers::Use;
use crate::types::calls::kind;

/// A lost connection is reopened within this time.
const INTERVAL: Duration = Duration::from_secs(2);

/// Generous, because a call that times out closes a connection that other calls share.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs until it is dropped.
pub(crate) async fn run(running: Arc<Running>) {
    let mut raft_changes = running.raft_changes.clone();
    loop {
        if running.follows_another_node() {
            for (node, member) in running.others() {
                for purpose in [Use::Messages, Use::Heartbeats] {
                    let peer = running.peers.connection(&member, node, purpose);
                    drop(peer.call(kind::HELLO, Vec::new(), Instant::now() + TIMEOUT));
                }
            }
        }
        if let Ok(Err(_stopped)) = timeout(INTERVAL, raft_changes.changed()).await {
            return;
        }
    }
}
