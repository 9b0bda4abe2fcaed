//! A durable standalone server: a single-node cluster with the same on-disk log. It has no peers
//! and becomes the leader as soon as recovery completes.

use std::path::PathBuf;

use ticketing_engine::Nanos;
use ticketing_peer::{Limits, Secret};
use tracing::info;

use crate::lifecycle::start::{StartError, open_disk_state};
use crate::node::Cluster;
use crate::storage::data_dir::DataDir;
use crate::storage::error::DataDirError;
use crate::storage::identity::{Identity, random};
use crate::storage::opened_node::OpenedNode;
use crate::types::calls::{Form, Founder};
use crate::types::config::{Config, StartMode};
use crate::types::raft::Member;
use crate::types::slots::Slots;
use crate::types::timing::Timing;
use crate::types::tokens::wall_clock_token;

/// Configuration of a durable standalone server.
#[derive(Clone, Debug)]
pub struct StandaloneConfig {
    /// The data directory.
    pub data_dir: PathBuf,
    /// The client address, as reported in the status.
    pub client: String,
    /// A monotonic clock that keeps running during suspend.
    pub clock: fn() -> Nanos,
    /// Random seed that prevents clients from choosing keys whose hashes collide.
    pub hash_seed: [u64; 2],
}

impl Cluster {
    /// Starts a standalone server and recovers its locks. A new data directory is assigned a
    /// permanent cluster ID (the fencing domain), and its tokens start at the wall clock.
    ///
    /// # Errors
    /// [`StartError`] if the data directory is unusable, or if it is new and the clock is beyond 2109. No data is
    /// changed.
    pub async fn standalone(standalone: StandaloneConfig) -> Result<Self, StartError> {
        Self::standalone_with_log_memory(standalone, crate::types::config::LOG_MEMORY).await
    }

    /// Like [`Cluster::standalone`], but retains `log_memory` bytes of the log after a snapshot.
    ///
    /// # Errors
    /// As for [`Cluster::standalone`].
    pub async fn standalone_with_log_memory(
        standalone: StandaloneConfig,
        log_memory: usize,
    ) -> Result<Self, StartError> {
        let StandaloneConfig { data_dir, client, clock, hash_seed } = standalone;
        let config = Config {
            slots: Slots::standalone(client),
            slot: 0,
            peer: no_peers()?,
            timing: Timing::default(),
            clock,
            hash_seed,
            data_dir: Some(data_dir),
            state_dir: None,
            log_memory,
        };
        let (config, disk) = open_disk_state(config, open_or_create).await?;
        let (cluster, lifecycle) = Self::with(config, StartMode::Normal, disk)?;
        tokio::spawn(lifecycle);
        Ok(cluster)
    }
}

/// A peer configuration with a random secret, so that no peer can authenticate.
fn no_peers() -> Result<ticketing_peer::Config, StartError> {
    let secret = format!("{:032x}", random().map_err(StartError::Random)?);
    let secret = Secret::new(secret.as_bytes()).map_err(|error| StartError::Failed(error.to_string()))?;
    Ok(ticketing_peer::Config { secret, tls: None, limits: Limits::default() })
}

fn open_or_create(data_dir: &DataDir, config: &Config) -> Result<Option<OpenedNode>, DataDirError> {
    if let Some(found) = data_dir.find(config)? {
        return Ok(Some(found));
    }
    let member = Member::with_addresses(0, String::new(), String::new());
    let incarnation = random().map_err(DataDirError::Random)?;
    let form = Form {
        cluster: random().map_err(DataDirError::Random)?.max(1),
        first_token: wall_clock_token()?,
        founders: vec![Founder { incarnation, member: member.clone() }],
        ..Form::default()
    };
    let identity = Identity {
        cluster: form.cluster,
        node: 1,
        incarnation,
        member,
        slots: config.slots.names().into(),
        form: Some(form),
    };
    info!(
        "initializing a new data directory; if it replaces a lost one, use --restart-grace so that the old \
         leases expire first"
    );
    data_dir.create_node(&identity, config).map(Some)
}
