//! A node for tests: it serves its peer port, but runs no background task and calls no peer.

use std::sync::Arc;

use ticketing_peer::{Peer, PeerIdentity};
use tokio::net::TcpListener;

use crate::lifecycle::start::open_disk_state;
use crate::lifecycle::start_node::become_node;
use crate::node::{Cluster, Running};
use crate::storage::data_dir::DataDir;
use crate::storage::tests::config;
use crate::tasks::peer_service::PeerService;
use crate::types::config::StartMode;

pub(crate) struct IdleNode {
    pub(crate) running: Arc<Running>,
    address: String,
}

impl IdleNode {
    /// Starts node 2 of `cluster`, in memory.
    pub(crate) async fn start(cluster: u128) -> Self {
        let (config, disk) = open_disk_state(config(), DataDir::find).await.unwrap();
        let (Cluster(inner), _lifecycle) = Cluster::with(config, StartMode::Normal, disk).unwrap();
        let identity = inner.identity(cluster, 2, inner.config.slots.names().into(), None).unwrap();
        let running = become_node(&inner, identity).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, peer) = (listener.local_addr().unwrap().to_string(), inner.config.peer.clone());
        let service = Arc::new(PeerService::new(inner));
        tokio::spawn(ticketing_peer::serve(listener, service, peer, std::future::pending()));
        Self { running, address }
    }

    /// A new connection from node 1 of its cluster.
    pub(crate) fn connect(&self) -> Peer {
        let node = |node| PeerIdentity { cluster: self.running.identity, node };
        Peer::new(self.address.clone(), node(1), node(2), config().peer)
    }

    pub(crate) fn connect_anonymously(&self) -> Peer {
        Peer::new(self.address.clone(), PeerIdentity::ANONYMOUS, PeerIdentity::ANONYMOUS, config().peer)
    }
}
