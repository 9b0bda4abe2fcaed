//! Per-connection state.

use std::sync::Arc;

use ticketing_protocol::handshake::Domain;
use tokio::sync::Notify;

use crate::connection::{ServerInfo, SessionHandle};
use crate::session::{LeaderNotice, LeaderStatus, MemberList};
use crate::types::connection_error::{At, ConnectionError};

/// The status of one of the client's connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionStatus {
    /// The address, as configured or as reported by a server.
    pub address: String,
    /// Whether a session is open.
    pub open: bool,
    /// The server's fencing domain, if it reported one.
    pub domain: Option<Domain>,
    /// The server's node ID, if it reported one.
    pub node: Option<u64>,
    /// Whether the node is the leader; `None` if unknown.
    pub leads: Option<bool>,
    /// Whether protocol extension 1 is in use.
    pub extension: bool,
    /// Why the last attempt failed or the last session closed, or what the first attempt is waiting
    /// for. `None` while a session is open.
    pub last_error: Option<String>,
}

/// One connection, open or not.
#[derive(Debug, Default)]
pub(super) struct Connection {
    pub(super) id: usize,
    pub(super) address: Arc<str>,
    /// The fencing domain of the server that reported the address; `None` if it is configured.
    pub(super) hinted_in: Option<Domain>,
    /// The last complete member list of the session.
    pub(super) members: Option<MemberList>,
    /// The server's last greeting, retained after the session closes.
    pub(super) server_info: Option<ServerInfo>,
    /// The sequence number of that greeting among those of all connections.
    pub(super) greeted_at: u64,
    /// The server belongs to another cluster. It gets no requests and no vote.
    pub(super) is_foreign: bool,
    /// The open session may be dead, and its greeting and notice may be stale.
    pub(super) is_suspect: bool,
    pub(super) handle: Option<Arc<SessionHandle>>,
    /// The server's last leader notice, with its sequence number among the notices of all servers. It
    /// counts only while the session is open.
    pub(super) notice: Option<(LeaderNotice, u64)>,
    /// The leadership status last reported to the session's task.
    pub(super) reported_leadership: LeaderStatus,
    pub(super) error: Option<Arc<At<ConnectionError>>>,
    /// Interrupts the reconnect backoff.
    pub(super) redial: Arc<Notify>,
}

impl Connection {
    pub(super) fn new(id: usize, address: Arc<str>, hinted_in: Option<Domain>) -> Self {
        Self { id, address, hinted_in, ..Self::default() }
    }

    /// Whether the address was learned from a server, not configured.
    pub(super) const fn is_hinted(&self) -> bool {
        self.hinted_in.is_some()
    }

    /// Whether this dials the client's only configured address, which may be a load balancer.
    pub(super) fn is_only_address(&self, connections: &[Self]) -> bool {
        !self.is_hinted()
            && connections.iter().all(|other| other.is_hinted() || other.address == self.address)
    }
}
