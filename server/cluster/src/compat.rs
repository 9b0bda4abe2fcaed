//! Released names, as aliases of the current ones.

#[cfg(feature = "raft")]
use {
    crate::lifecycle::start::StartError, crate::node::Cluster, ticketing_engine::Epoch, tokio::sync::watch,
};

#[cfg(feature = "raft")]
pub use crate::lifecycle::standalone::StandaloneConfig as Alone;
pub use crate::types::cluster_state::ClusterState as Standing;
use crate::types::cluster_state::Stage;

#[doc(hidden)]
#[allow(non_upper_case_globals, reason = "an alias of a variant")]
impl Stage {
    pub const Over: Self = Self::QuorumLost;
}

#[doc(hidden)]
#[cfg(feature = "raft")]
impl Cluster {
    pub async fn alone(config: Alone) -> Result<Self, StartError> {
        Self::standalone(config).await
    }

    pub fn standing(&self) -> watch::Receiver<Standing> {
        self.state()
    }

    pub fn renounce(&self, epoch: Epoch) {
        self.abandon_epoch(epoch);
    }
}
