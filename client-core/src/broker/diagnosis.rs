//! The error that best explains why no server can be asked.

use std::sync::Arc;

use super::connection::Connection;
use super::leader::{has_address, is_awaiting_election, leads, votes};
use crate::connection_error::{At, ConnectionError, LeaderUnreachable};
use crate::error_kind::ErrorKind;

/// Every configured address fails for an error of configuration: that of the first one.
pub(super) fn refusal(connections: &[Connection]) -> Option<Arc<At<ConnectionError>>> {
    let mut configured = connections.iter().filter(|connection| !connection.is_hinted);
    let first = connections.first().and_then(|connection| connection.error.clone());
    first.filter(|_| configured.all(|connection| configuration(connection).is_some()))
}

/// The best explanation. A leader that cannot be reached comes first, then what a
/// person must mend, then what went wrong last.
pub(super) fn explanation(
    connections: &[Connection],
    only_configured: bool,
    last: Option<&Arc<At<ConnectionError>>>,
) -> Option<Arc<At<ConnectionError>>> {
    let mend = || connections.iter().find(|connection| configuration(connection).is_some());
    let mend = || mend().and_then(|connection| connection.error.clone());
    let election = || {
        let address =
            Arc::clone(&connections.iter().find(|connection| is_awaiting_election(connection))?.address);
        Some(Arc::new(At { address, what: ConnectionError::NoLeader }))
    };
    elsewhere(connections, only_configured).or_else(election).or_else(mend).or_else(|| last.cloned())
}

/// Sessions are open, and name a leader with which there is none.
fn elsewhere(connections: &[Connection], only_configured: bool) -> Option<Arc<At<ConnectionError>>> {
    if connections.iter().any(|connection| leads(connections, connection) == Some(true)) {
        return None;
    }
    let (who, leader, _) = votes(connections).max_by_key(|&(_, _, at)| at)?;
    let mut called = connections.iter().filter(|connection| has_address(connection, leader)).peekable();
    let no_way = if called.peek().is_none() && only_configured {
        LeaderUnreachable::NotConfigured
    } else if called.clone().any(|connection| connection.handle.is_some()) {
        LeaderUnreachable::Denied
    } else if let Some(why) = called.find_map(|connection| connection.error.clone()) {
        LeaderUnreachable::Failed(why)
    } else {
        LeaderUnreachable::NotYet
    };
    let address = Arc::clone(&who.address);
    Some(Arc::new(At { address, what: ConnectionError::Elsewhere(leader.into(), no_way) }))
}

/// The kind of the error of configuration for which a connection is not open.
fn configuration(connection: &Connection) -> Option<ErrorKind> {
    if connection.handle.is_some() {
        return None;
    }
    connection.error.as_ref().and_then(|error| error.what.configuration())
}
