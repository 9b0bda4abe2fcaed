//! Discovery of leaders and members that are not in the configured address list, such as a node that was
//! replaced on another machine.
//!
//! A hinted address is dialled like a configured one, but its server must have the fencing domain of
//! the server that reported it. It is forgotten once no server reports it.

use ticketing_protocol::handshake::Domain;

use super::cluster_matcher::all_tried;
use super::connection::Connection;
use super::leader::{has_address, leads, votes};
use super::members::Members;
use crate::config::address::Address;
use crate::session::MAX_MEMBERS;

/// Maximum number of hinted addresses that are not in the member list.
const MAX_HINTS: usize = 5;

/// A reported address to dial.
#[derive(Debug)]
pub(crate) struct Hint {
    /// The ID of the new connection.
    pub(crate) connection: usize,
    pub(crate) address: Address,
    /// The fencing domain of the reporting server.
    pub(crate) domain: Domain,
}

/// A reported leader or member that has no connection yet, if the limits allow another.
pub(super) fn unknown_server(connections: &[Connection], members: &Members) -> Option<(Address, Domain)> {
    let hinted = || connections.iter().filter(|connection| connection.is_hinted());
    // The address may belong to a configured server whose greeting has not arrived yet.
    if !all_tried(connections) || hinted().count() >= MAX_HINTS + MAX_MEMBERS {
        return None;
    }
    let is_unknown = |address: &str| !connections.iter().any(|one| reaches(connections, one, address));
    if let Some(member) = members.addresses().iter().find(|address| is_unknown(&address.text)) {
        return Some((member.clone(), members.domain?));
    }
    if hinted().filter(|one| !members.contains(one)).count() >= MAX_HINTS {
        return None;
    }
    votes(connections).filter(|&(_, named, _)| is_unknown(named)).find_map(|(voter, named, _)| {
        Some((Address::parse(named).ok()?, voter.server_info.as_ref()?.domain?))
    })
}

/// Whether a connection leads to the server at `address`. Through a load balancer, only an open one is known to.
fn reaches(connections: &[Connection], connection: &Connection, address: &str) -> bool {
    if connection.handle.is_none() && connection.is_only_address(connections) {
        *connection.address == *address
    } else {
        has_address(connection, address)
    }
}

/// Whether any server reports a connection's server as the leader.
pub(super) fn is_named(connections: &[Connection], connection: &Connection) -> bool {
    votes(connections).any(|(_, named, _)| has_address(connection, named))
}

/// Whether a connection is still needed. Configured connections always are.
pub(super) fn is_wanted(connections: &[Connection], members: &Members, connection: &Connection) -> bool {
    let Some(domain) = connection.hinted_in else { return true };
    // The connection would reject a node of the new cluster at this address.
    if members.domain.is_some_and(|current| current != domain) {
        return false;
    }
    // A configured server may since have advertised this same address.
    let is_same = |other: &Connection| !other.is_hinted() && reaches(connections, other, &connection.address);
    let is_reported = || members.contains(connection) || is_named(connections, connection);
    // This may be the only server left. Keep an open session until there is one with the leader, and a
    // closed connection until any session is open.
    let is_replaced = |other: &Connection| match connection.handle {
        Some(_) => leads(connections, other) == Some(true),
        None => other.handle.is_some(),
    };
    !connections.iter().any(is_same) && (is_reported() || !connections.iter().any(is_replaced))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::mpsc::UnboundedReceiver;
    use tokio::time::{Duration, timeout};

    use super::super::directory::Directory;
    use super::*;
    use crate::connection::{Command, ServerInfo, SessionHandle};
    use crate::session::{LeaderNotice, MemberList};
    use crate::types::connection_error::{At, ConnectionError};

    const DOMAIN: Domain = Domain([1; 16]);

    type Open = (Arc<SessionHandle>, UnboundedReceiver<Command>);

    /// Opens a session whose server advertises the address that was dialled.
    fn open(directory: &Directory, connection: usize, address: &str, leader: &str) -> Open {
        let server_info =
            ServerInfo { domain: Some(DOMAIN), own_address: Some(address.into()), ..ServerInfo::default() };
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
    async fn hint_is_dialled_after_all_configured_addresses_were_tried() {
        let directory = Directory::new(["a:1".into(), "b:1".into()], false);
        let _a = open(&directory, 0, "a:1", "x:1");
        assert!(hinted(&directory).await.is_none(), "the address may be an alias of b:1");
        lose(&directory, 1);
        let hint = hinted(&directory).await.unwrap();
        assert_eq!((&*hint.address.text, hint.domain), ("x:1", DOMAIN));
        lose(&directory, 1);
        assert!(hinted(&directory).await.is_none(), "the address is already known");
        assert!(!directory.forget(hint.connection));
    }

    #[tokio::test]
    async fn known_or_invalid_address_is_not_a_hint() {
        let directory = Directory::new(["a:1".into(), "b:1".into()], false);
        let a = open(&directory, 0, "a:1", "a:1");
        let _b = open(&directory, 1, "inside:1", "inside:1");
        for known in ["a:1", "b:1", "inside:1", "", "no address"] {
            directory.on_notice(&a.0, LeaderNotice::Moved(known.into()));
            assert!(hinted(&directory).await.is_none(), "{known}");
        }
    }

    #[tokio::test]
    async fn at_most_five_hints_are_kept() {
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
        // The first hint is no longer reported, which frees a slot.
        let first = hints.iter().find(|hint| *hint.address.text == *leader(0)).unwrap();
        directory.on_notice(&sessions[0].0, LeaderNotice::Leader("a0:1".into()));
        assert!(directory.forget(first.connection) && !directory.forget(first.connection));
        lose(&directory, 1);
        assert!(hinted(&directory).await.is_some());
    }

    fn report(directory: &Directory, session: &Open, index: u64, addresses: &str) {
        let addresses = Address::list(addresses).map(Result::unwrap).collect();
        directory.on_members(&session.0, MemberList { index, addresses });
    }

    #[tokio::test]
    async fn learned_members_outvote_only_a_stray_server_and_only_while_they_have_a_leader() {
        let (cluster, standalone) = (None, Some(7));
        // Each case has the configured addresses, and how many of their sessions now have another domain.
        for (configured, switched, (own_address, run), leader, expected) in [
            (&["a:1", "a:1"][..], 2, ("a:1", standalone), "x:1", Some("x:1")),
            (&["a:1", "a:1"], 2, ("a:1", standalone), "", Some("a:1")),
            (&["a:1", "a:1"], 2, ("a:1", cluster), "x:1", Some("a:1")),
            (&["a:1", "b:1", "c:1"], 1, ("a:1", cluster), "x:1", Some("x:1")),
            (&["a:1", "b:1", "c:1"], 2, ("a:1", cluster), "x:1", Some("a:1")),
            (&["proxy:1", "proxy:1"], 2, ("new:1", cluster), "x:1", Some("proxy:1")),
            (&["proxy:1", "proxy:1"], 2, ("new:1", standalone), "x:1", Some("proxy:1")),
            (&["proxy:1", "proxy:1"], 2, ("a:1", standalone), "x:1", Some("x:1")),
            (&["proxy:1", "proxy:1"], 1, ("new:1", cluster), "x:1", None),
            (&["proxy:1", "proxy:2"], 2, ("new:1", cluster), "x:1", Some("proxy:1")),
            (&["proxy:1", "proxy:2"], 1, ("new:1", cluster), "x:1", Some("x:1")),
        ] {
            let directory = Directory::new(configured.iter().map(|&address| address.into()), false);
            let old = configured.iter().enumerate().map(|(id, address)| open(&directory, id, address, ""));
            let old = old.collect::<Vec<_>>();
            report(&directory, &old[0], 1, "a:1,x:1,y:1");
            while let Some(Hint { connection, address, .. }) = hinted(&directory).await {
                if &*address.text != "a:1" {
                    report(
                        &directory,
                        &open(&directory, connection, &address.text, leader),
                        1,
                        "a:1,x:1,y:1",
                    );
                }
            }
            for (id, &address) in configured.iter().enumerate().take(switched) {
                let (domain, name) = (Some(Domain([2; 16])), if id == 0 { own_address } else { "other:1" });
                let name = if run.is_some() { own_address } else { name };
                let server_info =
                    ServerInfo { domain, run, own_address: Some(name.into()), ..ServerInfo::default() };
                let session = SessionHandle::new(id, address.into(), server_info);
                directory.opened(&session.0, Some(LeaderNotice::Leader(own_address.into()))).unwrap();
            }
            let route = directory.route();
            let routed = route.pick(0).map(|handle| &*handle.address);
            assert_eq!(routed, expected, "{configured:?} {switched} {own_address} {run:?} {leader}");
        }
    }

    #[tokio::test]
    async fn one_foreign_backend_of_a_balancer_does_not_take_over_a_client() {
        for run in [None, Some(7)] {
            let directory = Directory::new(["proxy:1".into(), "proxy:1".into()], false);
            let reach = |connection, is_own: bool| {
                let (domain, run, name) =
                    if is_own { (DOMAIN, None, "x:1") } else { (Domain([2; 16]), run, "foreign:1") };
                let (domain, own_address) = (Some(domain), Some(name.into()));
                let server_info = ServerInfo { domain, run, own_address, ..ServerInfo::default() };
                let session = SessionHandle::new(connection, "proxy:1".into(), server_info);
                directory.opened(&session.0, Some(LeaderNotice::Leader(name.into()))).unwrap();
            };
            let routed = || {
                let route = directory.route();
                assert!(route.refusal.is_none(), "{run:?}");
                route.pick(0).map(|handle| handle.server_info.domain == Some(DOMAIN))
            };
            (0..2).for_each(|connection| reach(connection, true));
            reach(0, false);
            assert_eq!(routed(), None, "the balancer may have been repointed");
            lose(&directory, 1);
            assert_eq!(routed(), None, "the other connection has yet to confirm that");
            reach(1, true);
            assert_eq!(routed(), Some(true));
            lose(&directory, 1);
            assert_eq!(routed(), None, "the foreign session is older, so a failover does not promote it");
            reach(1, false);
            assert_eq!(routed(), Some(false));
        }
    }

    #[tokio::test]
    async fn only_a_newer_list_removes_a_member() {
        let directory = Directory::new(["a:1".into()], false);
        let a = open(&directory, 0, "a:1", "a:1");
        report(&directory, &a, 5, "a:1,x:1");
        let x = hinted(&directory).await.unwrap().connection;
        for index in [4, 5, 6] {
            report(&directory, &a, index, "a:1");
            assert_eq!(directory.forget(x), index == 6);
        }
    }

    #[tokio::test]
    async fn an_unreachable_member_is_reported_only_as_the_leader() {
        let directory = Directory::new(["a:1".into()], false);
        let a = open(&directory, 0, "a:1", "a:1");
        report(&directory, &a, 1, "a:1,x:1");
        lose(&directory, hinted(&directory).await.unwrap().connection);
        assert_eq!((directory.statuses().len(), directory.route().error.is_some()), (1, false));
        directory.on_notice(&a.0, LeaderNotice::Leader("x:1".into()));
        assert_eq!((directory.statuses().len(), directory.route().error.is_some()), (2, true));
    }

    #[tokio::test]
    async fn a_new_domain_replaces_the_members() {
        let directory = Directory::new(["a:1".into()], false);
        report(&directory, &open(&directory, 0, "a:1", "x:1"), 9, "a:1,x:1");
        let old = hinted(&directory).await.unwrap();
        let domain = Domain([2; 16]);
        let a =
            SessionHandle::new(0, "a:1".into(), ServerInfo { domain: Some(domain), ..ServerInfo::default() });
        directory.opened(&a.0, None).unwrap();
        report(&directory, &a, 1, "a:1,x:1");
        assert!(directory.forget(old.connection));
        let new = hinted(&directory).await.unwrap();
        assert_eq!((new.address, new.domain), (old.address, domain));
    }

    #[tokio::test]
    async fn members_are_not_dialled_if_restricted_or_if_the_servers_are_mismatched() {
        for (only_configured, domain) in [(true, DOMAIN), (false, Domain([2; 16]))] {
            let directory = Directory::new(["a:1".into(), "b:1".into()], only_configured);
            report(&directory, &open(&directory, 0, "a:1", "a:1"), 1, "a:1,x:1,y:1");
            let server_info = ServerInfo { domain: Some(domain), ..ServerInfo::default() };
            directory.opened(&SessionHandle::new(1, "b:1".into(), server_info).0, None).unwrap();
            assert!(hinted(&directory).await.is_none());
        }
    }

    #[tokio::test]
    async fn a_reused_configured_address_does_not_fail_requests_during_an_election() {
        let directory = Directory::new(["a:1".into()], false);
        report(&directory, &open(&directory, 0, "a:1", "a:1"), 1, "x:1");
        let _x = open(&directory, hinted(&directory).await.unwrap().connection, "x:1", "y:1");
        directory.failed(0, &Arc::new(At { address: "a:1".into(), what: ConnectionError::AuthFailed(None) }));
        assert!(directory.route().refusal.is_none());
    }

    #[tokio::test]
    async fn a_member_is_dialled_directly_when_its_load_balancer_fails() {
        let directory = Directory::new(["balancer:1".into()], false);
        report(&directory, &open(&directory, 0, "x:1", "x:1"), 1, "x:1");
        assert!(hinted(&directory).await.is_none());
        lose(&directory, 0);
        assert_eq!(&*hinted(&directory).await.unwrap().address.text, "x:1");
    }

    #[tokio::test]
    async fn last_remaining_hint_is_not_forgotten() {
        let directory = Directory::new(["a:1".into()], false);
        let a = open(&directory, 0, "a:1", "x:1");
        let x = hinted(&directory).await.unwrap().connection;
        let mut session = open(&directory, x, "x:1", "x:1");
        // The configured server is gone for good, and leadership moves to a third server.
        lose(&directory, 0);
        drop(a);
        directory.on_notice(&session.0, LeaderNotice::Leader("y:1".into()));
        let y = hinted(&directory).await.unwrap().connection;
        let is_retired = |open: &mut Open| {
            std::iter::from_fn(|| open.1.try_recv().ok()).any(|it| matches!(it, Command::Retire))
        };
        assert!(!is_retired(&mut session));
        let _y = open(&directory, y, "y:1", "y:1");
        assert!(is_retired(&mut session), "the session is no longer needed");
        // With no session open, any address may be the one that recovers.
        lose(&directory, x);
        lose(&directory, y);
        assert!(!directory.forget(x) && !directory.forget(y) && !directory.forget(0));
    }
}
