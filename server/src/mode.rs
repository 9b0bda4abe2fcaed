//! The three server modes: in-memory, standalone with a log on disk, and cluster node.

use std::path::Path;

use ticketing_cluster::{Cluster, StandaloneConfig};
use ticketing_engine::Decider;
use tracing::info;

use crate::client::listener::bind_low_latency;
use crate::clock::Clock;
use crate::config::{ClusterSettings, ValidSettings};
use crate::driver::commit::{Commit, Proposals};
use crate::engine::in_memory;
use crate::start_error::StartError;
use crate::status::{Leader, Status};

/// The decider of a server and its commit path.
pub(crate) struct Mode {
    pub(crate) decider: Decider,
    pub(crate) commit: Commit<Cluster>,
    pub(crate) status: Status,
}

impl Mode {
    /// A standalone server without a data directory.
    pub(crate) fn in_memory(engine: ticketing_engine::Config) -> Result<Self, StartError> {
        let (decider, status) = in_memory(engine)?;
        Ok(Self { decider, commit: Commit::Memory, status })
    }

    /// A standalone server that persists every change before acknowledging it.
    pub(crate) async fn durable(
        directory: &Path,
        config: &ValidSettings,
        engine: ticketing_engine::Config,
    ) -> Result<Self, StartError> {
        let standalone = StandaloneConfig {
            data_dir: directory.to_owned(),
            client: config.advertise.clone().unwrap_or_else(|| config.listen.to_string()),
            clock: || Clock::SYSTEM.now(),
            hash_seed: engine.hash_seed,
        };
        let cluster = Cluster::standalone_with_log_memory(standalone, config.limits.log_memory()).await?;
        Ok(Self::of(cluster, engine))
    }

    /// A cluster node.
    pub(crate) async fn member(
        membership: &ClusterSettings,
        peer: ticketing_peer::Config,
        config: &ValidSettings,
        engine: ticketing_engine::Config,
    ) -> Result<Self, StartError> {
        let (listener, bound) = bind_low_latency("peer-listen", membership.listen)?;
        info!(peer = %bound, "listening for peers");
        let start_mode = config.start_mode;
        let config = ticketing_cluster::Config {
            slots: membership.slots.clone(),
            slot: membership.slot,
            peer,
            timing: membership.timing,
            clock: || Clock::SYSTEM.now(),
            hash_seed: engine.hash_seed,
            data_dir: config.data_dir.clone(),
            state_dir: membership.state_dir.clone(),
            log_memory: membership.log_memory,
        };
        Ok(Self::of(Cluster::start_with(config, listener, start_mode).await?, engine))
    }

    fn of(cluster: Cluster, engine: ticketing_engine::Config) -> Self {
        let status = Status { domain: None, node: None, leader: Leader::Unknown };
        let mut decider = Decider::new(engine);
        decider.expect_restart();
        Self { decider, commit: Commit::Log(Proposals::new(cluster)), status }
    }

    pub(crate) fn cluster(&self) -> Option<Cluster> {
        match &self.commit {
            Commit::Memory => None,
            Commit::Log(proposals) => Some(proposals.log.clone()),
        }
    }
}
