//! Takes a node whose log has [regressed](super::regression) out of service.
//!
//! The node stops voting at once, and its process asks the leader for a new node ID like any empty one.
//! Its files stay in place until the leader has committed that ID, which proves that a quorum exists
//! without the old node. Catching up under the old ID would be unsafe: the node may have forgotten a later
//! term, and would then help a deposed leader to overwrite committed entries.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use ticketing_peer::PeerIdentity;
use tokio::task::spawn_blocking;
use tracing::{error, warn};

use crate::lifecycle::regression::notify_peers;
use crate::node::{Inner, Quarantined, lock};
use crate::storage::identity::random;
use crate::storage::marker::quarantine;
use crate::types::degradation::Degradation;

/// Whether an earlier process has quarantined the node in the data directory.
pub(crate) async fn is_marked(inner: &Inner) -> Result<bool, String> {
    let Some(data_dir) = inner.config.data_dir.clone() else { return Ok(false) };
    let read = move || {
        quarantine::is_marked(&data_dir)
            .map_err(|error| format!("cannot read {}: {error}", data_dir.display()))
    };
    spawn_blocking(read).await.map_err(|error| error.to_string())?
}

/// Returns this process to the uninitialized state. Raft must have stopped, and the log of `node`
/// must be closed.
pub(crate) async fn enter(inner: &Inner, node: PeerIdentity, last_token: u64) -> Result<(), String> {
    error!(
        node = node.node,
        "log regression: this node has lost entries that it had acknowledged, as after a restore from a backup. \
         It no longer votes, and rejoins under a new node ID as soon as the other nodes have a quorum"
    );
    // The leader would give the old incarnation its old node ID again.
    *lock(&inner.incarnation) = random().map_err(|error| format!("cannot generate random bytes: {error}"))?;
    *lock(&inner.quarantined) = Some(Quarantined { node, last_token });
    inner.set_running(None);
    inner.reset_state(|state| {
        state.degraded.insert(Degradation::LogRegression);
        state.log_regressions += 1;
    });
    if let Some(data_dir) = inner.config.data_dir.clone() {
        let mark = move || {
            quarantine::mark(&data_dir).map_err(|error| {
                format!("cannot record the log regression in {}: {error}", data_dir.display())
            })
        };
        spawn_blocking(mark).await.map_err(|error| error.to_string())??;
    }
    notify_peers(inner, node).await;
    Ok(())
}

/// Sets the files of the quarantined node aside, if there is one, to make room for its replacement.
pub(crate) async fn leave(inner: &Arc<Inner>) -> Result<(), String> {
    let Some(Quarantined { node, .. }) = lock(&inner.quarantined).take() else { return Ok(()) };
    let Some(data_dir) = inner.data_dir.clone() else { return Ok(()) };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let name = format!("regressed-{}-{}", node.node, now.as_secs());
    let moved = spawn_blocking(move || data_dir.set_aside(&name)).await;
    let path = moved.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    warn!(path = %path.display(), "moved the files of the regressed node aside; they can be deleted");
    Ok(())
}
