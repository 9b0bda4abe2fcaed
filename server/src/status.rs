//! What clients are told about this server: its fencing domain, its number, and who leads.

use std::sync::Arc;

use ticketing_cluster::NodeId;
use ticketing_protocol::handshake::Domain;

/// What this server is to its clients at the moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    /// The fencing domain; `None`: this server takes part in nothing, and no client
    /// is served.
    pub(crate) domain: Option<Domain>,
    /// Its number in a cluster.
    pub(crate) node: Option<NodeId>,
    pub(crate) leader: Leader,
}

/// Where the leader is, as clients are told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Leader {
    /// This server.
    Local,
    /// This server, which is transferring leadership to the node at `host:port`.
    Leaving(Arc<str>),
    /// Another one, at `host:port`.
    Remote(Arc<str>),
    Unknown,
}

impl Leader {
    /// As a frame names it to a client that knows this server as `own`.
    pub(crate) fn address<'a>(&'a self, own: &'a str) -> &'a str {
        match self {
            Self::Local | Self::Leaving(_) => own,
            Self::Remote(address) => address,
            Self::Unknown => "",
        }
    }
}
