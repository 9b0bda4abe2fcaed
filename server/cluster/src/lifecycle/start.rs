//! How a process starts.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock};

use ticketing_peer::Party;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::spawn_blocking;

use crate::lifecycle::live::live;
use crate::node::{Cluster, Inner};
use crate::storage::data_dir::{DataDir, Opened};
use crate::storage::error::DataDirError;
use crate::storage::identity::random;
use crate::storage::marker::{Marker, StateDirError};
use crate::tasks::answering::PeerService;
use crate::transport::peers::Peers;
use crate::types::cluster_state::{ClusterState, Stage};
use crate::types::config::Config;

/// Why a process cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// No random bytes.
    #[error("the system gives no random bytes: {0}")]
    Random(getrandom::Error),
    /// Its data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// Its state directory cannot be used.
    #[error(transparent)]
    StateDir(#[from] StateDirError),
    /// Something that should not happen.
    #[error("what is on disk cannot be opened: {0}")]
    Failed(String),
}

impl Cluster {
    /// Starts a process that answers its peers on `listener`. If its data directory
    /// is a node's, it is that node. Otherwise it waits until a cluster is initialised,
    /// or comes back into the one that its peers are in.
    ///
    /// # Errors
    /// [`StartError`]: what is on disk cannot be used, and was not changed.
    pub async fn start(config: Config, listener: TcpListener) -> Result<Self, StartError> {
        let config = Config { peer: config.timing.peer(config.peer), ..config };
        let (config, disk) = on_disk(config, DataDir::find).await?;
        // Who it is must be known before anybody asks: a node that says that it is none
        // has lost its memory.
        let (cluster, lifecycle) = Self::with(config, disk)?;
        let service = Arc::new(PeerService(Arc::clone(&cluster.0)));
        let peer = cluster.0.config.peer.clone();
        tokio::spawn(ticketing_peer::serve(listener, service, peer, std::future::pending()));
        tokio::spawn(lifecycle);
        Ok(cluster)
    }

    /// A process as it is found on disk, and its lifecycle, which is yet to be run.
    pub(crate) fn with(
        config: Config,
        disk: Disk,
    ) -> Result<(Self, impl Future<Output = ()> + Send + 'static), StartError> {
        let Disk { data_dir, marker, opened } = disk;
        let mut state = ClusterState::default();
        let incarnation = match &opened {
            Some(Opened { identity, .. }) => {
                state.stage = Stage::Forming;
                state.identity = Some(identity.cluster_id());
                state.node = Some(identity.node);
                identity.incarnation
            }
            None => random().map_err(StartError::Random)?,
        };
        let (formations, asked) = mpsc::channel(1);
        let inner = Arc::new(Inner {
            anonymous_peers: Peers::new(Party::NOBODY, config.peer.clone()),
            incarnation: Mutex::new(incarnation),
            quarantined: Mutex::new(None),
            data_dir,
            marker,
            state: watch::Sender::new(state),
            running: Mutex::new(None),
            formations,
            runs: AtomicU64::new(0),
            admin: OnceLock::new(),
            config,
        });
        let lifecycle = live(Arc::clone(&inner), asked, opened);
        Ok((Self(inner), lifecycle))
    }
}

/// What a process has on disk.
#[derive(Debug)]
pub(crate) struct Disk {
    data_dir: Option<Arc<DataDir>>,
    marker: Option<Arc<Marker>>,
    opened: Option<Opened>,
}

/// Opens what is on disk, which may take a while.
pub(crate) async fn on_disk(
    config: Config,
    find: impl FnOnce(&DataDir, &Config) -> Result<Option<Opened>, DataDirError> + Send + 'static,
) -> Result<(Config, Disk), StartError> {
    let open = move || {
        // The first Raft of a process would fill 25 MiB of tables for its statistics: deaf to its peers, just
        // when they wait for it to join.
        drop(base2histogram::Histogram::<()>::new());
        let marker = config.state_dir.as_deref().map(Marker::open).transpose()?.map(Arc::new);
        let data_dir = config.data_dir.as_deref().map(DataDir::take).transpose()?.map(Arc::new);
        let opened = match &data_dir {
            Some(data_dir) => find(data_dir, &config)?,
            None => None,
        };
        Ok((config, Disk { data_dir, marker, opened }))
    };
    spawn_blocking(open).await.unwrap_or_else(|error| Err(StartError::Failed(error.to_string())))
}
