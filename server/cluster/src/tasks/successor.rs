//! Chooses the target of a leadership transfer.

use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;

use crate::node::Running;
use crate::types::raft::NodeId;

impl Running {
    /// Of the [heirs](Self::heirs) the one that has been a member for longest: clients may not yet have
    /// found their way to one that has just come.
    pub(crate) fn best_heir(&self) -> Option<NodeId> {
        self.heirs().into_iter().min()
    }

    /// The voters that are heard of and have the log, but for what is on its way.
    pub(crate) fn heirs(&self) -> Vec<NodeId> {
        self.known_heirs().unwrap_or_default()
    }

    /// `None`: this node does not lead, or has heard of nobody yet.
    fn known_heirs(&self) -> Option<Vec<NodeId>> {
        const ON_ITS_WAY: u64 = 64;
        // Longer behind the others, it may have died.
        const SILENCE: Duration = Duration::from_millis(250);
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.as_ref()?;
        let heard = |id: NodeId| Some(metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?.elapsed());
        let has = |id: NodeId| Some(replication.get(&id)?.as_ref()?.index);
        let voters = metrics.membership_config.membership().voter_ids().filter(|&id| id != self.node);
        let voters = voters.filter_map(|id| Some((id, heard(id)?))).collect::<Vec<_>>();
        let latest = voters.iter().map(|(_, ago)| *ago).min()?;
        let heirs = voters.iter().filter(|(_, ago)| *ago <= latest + SILENCE).map(|(id, _)| *id);
        let heirs = heirs.filter_map(|id| Some((id, has(id)?))).collect::<Vec<_>>();
        let most = heirs.iter().map(|(_, index)| *index).max()?;
        Some(heirs.into_iter().filter(|(_, index)| index + ON_ITS_WAY >= most).map(|(id, _)| id).collect())
    }
}
