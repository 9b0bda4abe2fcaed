//! What is known of one connection.

use std::sync::Arc;

use ticketing_protocol::handshake::Domain;
use tokio::sync::Notify;

use crate::connection::{ServerInfo, SessionHandle};
use crate::connection_error::{At, ConnectionError};
use crate::session::{LeaderNotice, Leadership};

/// How one connection of a broker stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionStatus {
    /// The address, as it was configured or as a server named it.
    pub address: String,
    /// Whether a session is open.
    pub open: bool,
    /// The server's fencing domain, where it named one.
    pub domain: Option<Domain>,
    /// The server's node id, where it named one.
    pub node: Option<u64>,
    /// Whether that node leads; `None`: nothing is known.
    pub leads: Option<bool>,
    /// Whether protocol extension 1 is spoken.
    pub extension: bool,
    /// Why the last attempt failed or the last session ended, or what the first one
    /// waits for; `None` while open.
    pub last_error: Option<String>,
}

/// One connection, open or not.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) id: usize,
    pub(super) address: Arc<str>,
    /// Nobody configured it; a server named it.
    pub(super) is_hinted: bool,
    /// What the server said of itself, also when the session is over.
    pub(super) server_info: Option<ServerInfo>,
    /// The server does not belong to the others: nothing is asked of it, and it has no say.
    pub(super) is_foreign: bool,
    pub(super) handle: Option<Arc<SessionHandle>>,
    /// The server's last notice about who leads, and its place among the notices of
    /// all servers. It counts while the session is open.
    pub(super) notice: Option<(LeaderNotice, u64)>,
    /// What the task of the open session knows about who leads.
    pub(super) told: Leadership,
    pub(super) error: Option<Arc<At<ConnectionError>>>,
    /// Wakes whoever pauses before the next attempt.
    pub(super) redial: Arc<Notify>,
}

impl Connection {
    pub(super) fn new(id: usize, address: Arc<str>, is_hinted: bool) -> Self {
        Self {
            id,
            address,
            is_hinted,
            server_info: None,
            is_foreign: false,
            handle: None,
            notice: None,
            told: Leadership::Undisputed,
            error: None,
            redial: Arc::default(),
        }
    }
}
