//! Selects the error that best explains why no server is available.

use std::sync::Arc;

use super::connection::Connection;
use super::leader::{has_address, is_awaiting_election, leads, votes};
use crate::types::connection_error::{At, ConnectionError, LeaderUnreachable, Stage};
use crate::types::error_kind::ErrorKind;

/// The first address's error, if every configured address fails with a configuration error and no session is
/// open. The address of a former member may have been reused.
pub(super) fn refusal(connections: &[Connection]) -> Option<Arc<At<ConnectionError>>> {
    let mut relevant = connections.iter().filter(|one| !one.is_hinted() || one.handle.is_some());
    let first = connections.first().and_then(|connection| connection.error.clone());
    first.filter(|_| relevant.all(|connection| configuration(connection).is_some()))
}

/// Whether the first attempt to an address has only just started, or is pending after a slow name lookup.
pub(super) fn is_resolving(connection: &Connection) -> bool {
    let error = connection.error.as_ref().map(|error| &error.what);
    connection.handle.is_none() && matches!(error, None | Some(ConnectionError::NotYet(Stage::Lookup)))
}

/// Prefers an unreachable leader, then an election, then a configuration error, then the latest error.
pub(super) fn explanation(
    connections: &[Connection],
    only_configured: bool,
    last: Option<&Arc<At<ConnectionError>>>,
) -> Option<Arc<At<ConnectionError>>> {
    // A certificate for a load balancer need not be valid for the members' own addresses.
    let was_usable = |one: &&Connection| !one.is_hinted() || one.server_info.is_some();
    let misconfigured = || connections.iter().filter(was_usable).find(|one| configuration(one).is_some());
    let misconfigured = || misconfigured().and_then(|connection| connection.error.clone());
    let election = || {
        let server =
            connections.iter().find(|connection| is_awaiting_election(connection))?.handle.as_ref()?;
        let what = server.server_info.run.map_or(ConnectionError::NoLeader, |_| ConnectionError::NotServing);
        Some(Arc::new(At { address: Arc::clone(&server.address), what }))
    };
    elsewhere(connections, only_configured).or_else(election).or_else(misconfigured).or_else(|| last.cloned())
}

/// The error for a reported leader with which there is no usable session.
fn elsewhere(connections: &[Connection], only_configured: bool) -> Option<Arc<At<ConnectionError>>> {
    if connections.iter().any(|connection| leads(connections, connection) == Some(true)) {
        return None;
    }
    let (voter, leader, _) = votes(connections).max_by_key(|&(_, _, at)| at)?;
    let mut matching = connections.iter().filter(|connection| has_address(connection, leader)).peekable();
    let reason = if matching.peek().is_none() && only_configured {
        LeaderUnreachable::NotConfigured
    } else if matching.clone().any(|connection| connection.handle.is_some()) {
        LeaderUnreachable::Denied
    } else if let Some(why) = matching.find_map(|connection| connection.error.clone()) {
        LeaderUnreachable::Failed(why)
    } else {
        LeaderUnreachable::NotYet
    };
    let address = Arc::clone(&voter.address);
    Some(Arc::new(At { address, what: ConnectionError::Elsewhere(leader.into(), reason) }))
}

/// The kind of configuration error, if any, that keeps a connection closed.
fn configuration(connection: &Connection) -> Option<ErrorKind> {
    if connection.handle.is_some() {
        return None;
    }
    connection.error.as_ref().and_then(|error| error.what.configuration())
}
