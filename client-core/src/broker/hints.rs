//! Servers that nobody configured: a member of the cluster that was replaced on
//! another machine is known to the others, and they name it when it leads.
//!
//! Such an address is dialled as if it had been configured, but its server must
//! belong to the fencing domain of the one that named it. It is forgotten when
//! nobody names it any more.

use ticketing_protocol::handshake::Domain;

use super::cluster_matcher::all_tried;
use super::connection::Connection;
use super::leader::{has_address, leads, votes};
use crate::address::Address;

/// How many such addresses are kept at a time.
const MOST: usize = 5;

/// An address that a server has named, to be dialled from now on.
#[derive(Debug)]
pub(crate) struct Hint {
    /// Of the new connection.
    pub(crate) connection: usize,
    pub(crate) address: Address,
    /// The fencing domain of whoever named it.
    pub(crate) domain: Domain,
}

/// Who is named and not known yet, if there is room for one more.
pub(super) fn unknown_leader(connections: &[Connection]) -> Option<(Address, Domain)> {
    let hinted = connections.iter().filter(|connection| connection.is_hinted).count();
    // It may be one of those that have not introduced themselves yet.
    if !all_tried(connections) || hinted >= MOST {
        return None;
    }
    votes(connections).find_map(|(who, named, _)| {
        let domain = who.server_info.as_ref()?.domain?;
        let is_known = connections.iter().any(|connection| has_address(connection, named));
        let address = Address::parse(named).ok().filter(|_| !is_known)?;
        Some((address, domain))
    })
}

/// Whether a connection is of use. One that was configured always is.
pub(super) fn is_wanted(connections: &[Connection], connection: &Connection) -> bool {
    if !connection.is_hinted {
        return true;
    }
    // One that was configured may have introduced itself late, under that very address.
    let is_same = |other: &Connection| !other.is_hinted && has_address(other, &connection.address);
    let is_named = || votes(connections).any(|(_, named, _)| has_address(connection, named));
    // It may be all that is left: an open session until there is one with the leader, an
    // address until anybody can be asked.
    let is_replaced = |other: &Connection| match connection.handle {
        Some(_) => leads(connections, other) == Some(true),
        None => other.handle.is_some(),
    };
    !connections.iter().any(is_same) && (is_named() || !connections.iter().any(is_replaced))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::mpsc::UnboundedReceiver;
    use tokio::time::{Duration, timeout};

    use super::super::directory::Directory;
    use super::*;
    use crate::connection::{Command, ServerInfo, SessionHandle};
    use crate::connection_error::{At, ConnectionError};
    use crate::session::LeaderNotice;

    const HERE: Domain = Domain([1; 16]);

    type Open = (Arc<SessionHandle>, UnboundedReceiver<Command>);

    /// A session of a server that calls itself by the address under which it is dialled.
    fn open(directory: &Directory, connection: usize, address: &str, leader: &str) -> Open {
        let server_info =
            ServerInfo { domain: Some(HERE), own_address: Some(address.into()), ..ServerInfo::default() };
        let open = SessionHandle::new(connection, address.into(), server_info);
        directory.opened(&open.0, Some(LeaderNotice::Leader(leader.into()))).unwrap();
        open
    }

    async fn hinted(directory: &Directory) -> Option<Hint> {
        timeout(Duration::from_millis(1), directory.hint()).await.ok()
    }

    fn lose(directory: &Directory, connection: usize) {
        directory.failed(connection, &Arc::new(At { address: "it:1".into(), what: ConnectionError::Closed }));
    }

    #[tokio::test]
    async fn a_stranger_is_dialled_once_all_that_were_configured_were_tried() {
        let directory = Directory::new(["a:1".into(), "b:1".into()], false);
        let _a = open(&directory, 0, "a:1", "x:1");
        assert!(hinted(&directory).await.is_none(), "that may be the name of the other one");
        lose(&directory, 1);
        let hint = hinted(&directory).await.unwrap();
        assert_eq!((&*hint.address.text, hint.domain), ("x:1", HERE));
        lose(&directory, 1);
        assert!(hinted(&directory).await.is_none(), "it is known by now");
        assert!(!directory.forget(hint.connection));
    }

    #[tokio::test]
    async fn nobody_who_is_known_is_a_stranger() {
        let directory = Directory::new(["a:1".into(), "b:1".into()], false);
        let a = open(&directory, 0, "a:1", "a:1");
        let _b = open(&directory, 1, "inside:1", "inside:1");
        for known in ["a:1", "b:1", "inside:1", "", "no address"] {
            directory.heard(&a.0, LeaderNotice::Moved(known.into()));
            assert!(hinted(&directory).await.is_none(), "{known}");
        }
    }

    #[tokio::test]
    async fn no_more_than_five_are_kept() {
        let names = (0..7).map(|number| format!("a{number}:1")).collect::<Vec<_>>();
        let directory = Directory::new(names.iter().map(|name| name.as_str().into()), false);
        let leader = |number: usize| format!("x{number}:1");
        let sessions = names.iter().enumerate();
        let sessions = sessions.map(|(number, name)| open(&directory, number, name, &leader(number)));
        let sessions = sessions.collect::<Vec<_>>();
        let mut hints = Vec::new();
        while let Some(hint) = hinted(&directory).await {
            hints.push(hint);
        }
        assert_eq!(hints.len(), 5);
        // Nobody names the first one any more: there is room for another.
        let first = hints.iter().find(|hint| *hint.address.text == *leader(0)).unwrap();
        directory.heard(&sessions[0].0, LeaderNotice::Leader("a0:1".into()));
        assert!(directory.forget(first.connection) && !directory.forget(first.connection));
        lose(&directory, 1);
        assert!(hinted(&directory).await.is_some());
    }

    #[tokio::test]
    async fn the_last_one_that_is_left_is_not_forgotten() {
        let directory = Directory::new(["a:1".into()], false);
        let a = open(&directory, 0, "a:1", "x:1");
        let x = hinted(&directory).await.unwrap().connection;
        let mut session = open(&directory, x, "x:1", "x:1");
        // The configured one is gone for ever, and the leader moves on to a third one.
        lose(&directory, 0);
        drop(a);
        directory.heard(&session.0, LeaderNotice::Leader("y:1".into()));
        let y = hinted(&directory).await.unwrap().connection;
        let is_retired = |open: &mut Open| {
            std::iter::from_fn(|| open.1.try_recv().ok()).any(|it| matches!(it, Command::Retire))
        };
        assert!(!is_retired(&mut session));
        let _y = open(&directory, y, "y:1", "y:1");
        assert!(is_retired(&mut session), "now it is of no use any more");
        // Cut off from all, every address may be the one that comes back.
        lose(&directory, x);
        lose(&directory, y);
        assert!(!directory.forget(x) && !directory.forget(y) && !directory.forget(0));
    }
}
