//! A server alone that remembers: a cluster of one, with the same log on disk. It
//! talks to nobody, and leads as soon as it has read what is there.

use std::path::PathBuf;

use ticketing_engine::Nanos;
use ticketing_peer::{Limits, Secret};
use tracing::info;

use crate::lifecycle::start::{StartError, on_disk};
use crate::node::Cluster;
use crate::storage::data_dir::{DataDir, Opened};
use crate::storage::error::DataDirError;
use crate::storage::identity::{Identity, random};
use crate::types::calls::{Form, Founder};
use crate::types::config::Config;
use crate::types::raft::Member;
use crate::types::slots::Slots;
use crate::types::timing::Timing;
use crate::types::tokens::wall_clock_token;

/// What a server alone needs to know.
#[derive(Clone, Debug)]
pub struct Alone {
    /// Where it keeps its log.
    pub data_dir: PathBuf,
    /// Where clients reach it, for the status.
    pub client: String,
    /// A monotonic clock that goes on during suspend.
    pub clock: fn() -> Nanos,
    /// Random: it keeps clients from choosing keys that collide in a table.
    pub hash_seed: [u64; 2],
}

impl Cluster {
    /// Starts a server alone, with all that it held when it ended. A new data
    /// directory gets an identity, the fencing domain, once; its tokens begin at the
    /// wall clock.
    ///
    /// # Errors
    /// [`StartError`]: what is on disk cannot be used, and was not changed.
    pub async fn alone(alone: Alone) -> Result<Self, StartError> {
        Self::alone_with_log_memory(alone, crate::types::config::LOG_MEMORY).await
    }

    /// Like [`Cluster::alone`], but retains `log_memory` bytes of the log after a snapshot.
    ///
    /// # Errors
    /// As for [`Cluster::alone`].
    pub async fn alone_with_log_memory(alone: Alone, log_memory: usize) -> Result<Self, StartError> {
        let Alone { data_dir, client, clock, hash_seed } = alone;
        let config = Config {
            slots: Slots::alone(client),
            slot: 0,
            peer: nobody()?,
            timing: Timing::default(),
            clock,
            hash_seed,
            data_dir: Some(data_dir),
            state_dir: None,
            log_memory,
        };
        let (config, disk) = on_disk(config, find_or_begin).await?;
        let (cluster, lifecycle) = Self::with(config, disk)?;
        tokio::spawn(lifecycle);
        Ok(cluster)
    }
}

/// It has no peers, and whoever calls itself one does not know this secret.
fn nobody() -> Result<ticketing_peer::Config, StartError> {
    let secret = random().map_err(StartError::Random)?.to_le_bytes();
    let secret = Secret::new(&secret).map_err(|error| StartError::Failed(error.to_string()))?;
    Ok(ticketing_peer::Config { secret, tls: None, limits: Limits::default() })
}

fn find_or_begin(data_dir: &DataDir, config: &Config) -> Result<Option<Opened>, DataDirError> {
    if let Some(found) = data_dir.find(config)? {
        return Ok(Some(found));
    }
    let member = Member { slot: 0, peer: String::new(), client: String::new() };
    let incarnation = random().map_err(DataDirError::Random)?;
    let form = Form {
        cluster: random().map_err(DataDirError::Random)?.max(1),
        first_token: wall_clock_token(),
        founders: vec![Founder { incarnation, member: member.clone() }],
        ..Form::default()
    };
    let identity = Identity {
        cluster: form.cluster,
        node: 1,
        incarnation,
        member,
        slots: config.slots.names(),
        form: Some(form),
    };
    info!(
        "the data directory is new: if it takes the place of a lost one, leases of that one may still run, \
         and --restart-grace lets them run out first"
    );
    data_dir.begin(&identity, config).map(Some)
}
