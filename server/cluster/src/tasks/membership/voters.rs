//! Publishes the committed voters, and compares them with this node's configuration.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{info, warn};

use crate::node::{Cluster, Inner, Running};
use crate::storage::store::Write;
use crate::types::cluster_state::Voters;

/// The configuration is compared once Raft has been stable for this long. A node that replays the log passes
/// through earlier memberships.
const SETTLE_TIME: Duration = Duration::from_secs(1);

impl Cluster {
    /// Subscribes to the committed voters. `None` on a standalone server, and until this process has joined.
    #[must_use]
    pub fn voters(&self) -> watch::Receiver<Option<Voters>> {
        self.0.voters.subscribe()
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, running: Arc<Running>) {
    let mut raft_changes = running.raft_changes.clone();
    let mut is_relocating = !running.relocations.0.is_empty();
    let mut reported = inner.config.slots.clone();
    loop {
        let voters = running.committed_voters();
        let is_known = voters.is_some();
        inner.voters.send_if_modified(|known| std::mem::replace(known, voters) != *known);
        if is_known && std::mem::take(&mut is_relocating) {
            store_addresses(&running).await;
        }
        match timeout(SETTLE_TIME, raft_changes.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_stopped)) => return,
            Err(_settled) => {
                let Some(members) = running.view().member_list(running.node) else { continue };
                if members != reported && !members.has_same_members(&inner.config.slots) {
                    warn!(%members, "the members differ from --cluster: update it before this server's next restart");
                }
                reported = members;
            }
        }
    }
}

/// This release takes a node's addresses from its log, but an earlier one checks the stored identity.
async fn store_addresses(running: &Running) {
    let Some(member) = running.member(running.node) else { return };
    match running.log.write(Write::Addresses(member)).await {
        Ok(()) => info!("the new addresses are committed"),
        Err(error) => warn!(%error, "cannot store this node's new addresses"),
    }
}

impl Running {
    /// `None` while the committed log lacks the actual address of a voter.
    fn committed_voters(&self) -> Option<Voters> {
        let committed = Arc::clone(&self.raft.server_metrics().borrow_watched().committed_membership_config);
        let addresses = committed.membership().get_joint_config().last()?.iter().map(|node| {
            let logged = committed.membership().get_node(node)?;
            let is_actual = !logged.is_standalone() && self.relocations.locate(*node, logged) == *logged;
            is_actual.then(|| logged.client.clone())
        });
        Some(Voters {
            index: committed.log_id().as_ref()?.index,
            addresses: addresses.collect::<Option<_>>()?,
        })
    }
}
