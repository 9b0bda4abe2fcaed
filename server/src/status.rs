//! The status that clients see: the fencing domain, the node ID and the leader.

use std::sync::Arc;

use ticketing_cluster::NodeId;
use ticketing_protocol::handshake::Domain;

/// The server's current status, as announced to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    /// The fencing domain; `None` while the node is not an active member and rejects clients.
    pub(crate) domain: Option<Domain>,
    /// The node ID, in a cluster.
    pub(crate) node: Option<NodeId>,
    pub(crate) leader: Leader,
}

/// The leader, as announced to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Leader {
    /// This server.
    Local,
    /// This server, which is transferring leadership to the node at `host:port`.
    Leaving(Arc<str>),
    /// Another node, at `host:port`.
    Remote(Arc<str>),
    Unknown,
}

impl Leader {
    /// The leader's address for a client that knows this server as `own`.
    pub(crate) fn address<'a>(&'a self, own: &'a str) -> &'a str {
        match self {
            Self::Local | Self::Leaving(_) => own,
            Self::Remote(address) => address,
            Self::Unknown => "",
        }
    }
}
