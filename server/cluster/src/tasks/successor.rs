//! Chooses the target of a leadership transfer.

use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;

use crate::node::Running;
use crate::types::raft::NodeId;

impl Running {
    /// The voters that are responsive and have the whole log, except for entries in flight.
    pub(crate) fn transfer_targets(&self) -> Vec<NodeId> {
        self.known_transfer_targets().unwrap_or_default()
    }

    /// Returns `None` if this node is not the leader or no voter has responded yet.
    fn known_transfer_targets(&self) -> Option<Vec<NodeId>> {
        const MAX_LAG: u64 = 64;
        // A voter whose last response is this much older than the newest one may be down.
        const MAX_SILENCE: Duration = Duration::from_millis(250);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref()?;
        let last_ack = |id: NodeId| Some(metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?.elapsed());
        let has = |id: NodeId| Some(replication.get(&id)?.as_ref()?.index);
        let voters = metrics.membership_config.membership().voter_ids().filter(|&id| id != self.node);
        let voters = voters.filter_map(|id| Some((id, last_ack(id)?))).collect::<Vec<_>>();
        let latest = voters.iter().map(|(_, ago)| *ago).min()?;
        let transfer_targets =
            voters.iter().filter(|(_, ago)| *ago <= latest + MAX_SILENCE).map(|(id, _)| *id);
        let transfer_targets = transfer_targets.filter_map(|id| Some((id, has(id)?))).collect::<Vec<_>>();
        let highest = transfer_targets.iter().map(|(_, index)| *index).max()?;
        Some(
            transfer_targets
                .into_iter()
                .filter(|(_, index)| index + MAX_LAG >= highest)
                .map(|(id, _)| id)
                .collect(),
        )
    }
}
