//! What the notices of the servers mean: who leads, and what that is for each session.
//!
//! Several servers may say that they lead: one that is paused or cut off has not
//! noticed that it does not any more. So it is a vote. The one that most open
//! sessions name leads, and among equals the one that was named last.
//!
//! An address in a notice is matched through what the servers called themselves
//! in their greetings, since configured names and advertised ones may differ;
//! a server that did not introduce itself is known by its configured address.

use std::sync::Arc;

use super::connection::Connection;
use crate::connection::SessionHandle;
use crate::session::{LeaderNotice, Leadership};

/// The name by which notices about the leader call a connection.
fn name(connection: &Connection) -> &str {
    let introduced =
        connection.server_info.as_ref().and_then(|server_info| server_info.own_address.as_deref());
    introduced.unwrap_or(&connection.address)
}

/// Whether a notice that names `leader` may mean the server of a connection.
pub(super) fn has_address(connection: &Connection, leader: &str) -> bool {
    name(connection) == leader || *connection.address == *leader
}

fn is_introduced(connection: &Connection) -> bool {
    connection.server_info.as_ref().is_some_and(|server_info| server_info.own_address.is_some())
}

/// Whom the server of an open session names, and the place of that notice among all.
fn vote<'a>(connections: &'a [Connection], connection: &'a Connection) -> Option<(&'a str, u64)> {
    let ((notice, at), _) = connection.notice.as_ref().zip(connection.handle.as_ref())?;
    let (LeaderNotice::Leader(named) | LeaderNotice::Moved(named)) = notice;
    let is_itself = **named == *name(connection);
    let says_who = match notice {
        _ if named.is_empty() => false,
        // It turned us away with its own name: that says nothing.
        LeaderNotice::Moved(_) => !is_itself,
        // A server that never introduced itself may mean itself by a name that
        // we do not know, unless that is the name of another one.
        LeaderNotice::Leader(_) => {
            is_itself
                || is_introduced(connection)
                || connections.iter().any(|other| has_address(other, named))
        }
    };
    (says_who && !connection.is_foreign).then_some((named, *at))
}

/// The votes of all open sessions: who votes, for whom, and when.
pub(super) fn votes(connections: &[Connection]) -> impl Iterator<Item = (&Connection, &str, u64)> {
    let vote = |connection| vote(connections, connection).map(|(named, at)| (connection, named, at));
    connections.iter().filter_map(vote)
}

/// Which of the servers that say that they lead does.
fn leader(connections: &[Connection]) -> Option<&str> {
    let voices = |named: &str| votes(connections).filter(|(_, other, _)| *other == named).count();
    let claims = votes(connections).filter(|(who, named, _)| name(who) == *named);
    claims.max_by_key(|&(_, named, at)| (voices(named), at)).map(|(_, named, _)| named)
}

/// Whether the server of a session leads; `None`: nothing is known.
pub(super) fn leads(connections: &[Connection], connection: &Connection) -> Option<bool> {
    if connection.is_foreign {
        return Some(false);
    }
    let (named, _) = vote(connections, connection)?;
    Some(named == name(connection) && leader(connections) == Some(named))
}

/// Whether the server of an open session knows no leader, and will send a notice when it does. Until then
/// it would reject an acquire with `Busy`, which the client must not retry.
pub(super) fn is_awaiting_election(connection: &Connection) -> bool {
    let names_nobody = |(notice, _): &(LeaderNotice, u64)| {
        let (LeaderNotice::Leader(named) | LeaderNotice::Moved(named)) = notice;
        named.is_empty()
    };
    connection.handle.as_ref().is_some_and(|handle| handle.server_info.wants_acks)
        && connection.notice.as_ref().is_some_and(names_nobody)
}

/// What the notices of all are for one session.
pub(super) fn leadership(connections: &[Connection], connection: &Connection) -> Leadership {
    if leads(connections, connection) == Some(false) {
        return Leadership::Elsewhere;
    }
    if votes(connections).any(|(_, named, _)| named != name(connection)) {
        Leadership::Disputed
    } else {
        Leadership::Undisputed
    }
}

/// The sessions that requests go to, and whether they are known to lead.
///
/// First those with the leader. Then the one that was named last, then all of
/// which nothing is known, except those that [await an election](awaits_election).
pub(super) fn candidates(
    connections: &[Connection],
    last_named: Option<&str>,
) -> (Vec<Arc<SessionHandle>>, bool) {
    let with = |wanted: Option<bool>, is_fit: &dyn Fn(&Connection) -> bool| {
        let fit = connections.iter().filter(|one| is_fit(one) && leads(connections, one) == wanted);
        let fit = fit.filter(|one| !is_awaiting_election(one));
        fit.filter_map(|connection| connection.handle.clone()).collect::<Vec<_>>()
    };
    let leading = with(Some(true), &|_| true);
    if !leading.is_empty() {
        return (leading, true);
    }
    let named = with(None, &|connection| last_named == Some(name(connection)));
    if named.is_empty() { (with(None, &|_| true), false) } else { (named, false) }
}

#[cfg(test)]
mod tests {
    use super::super::directory::Directory;
    use super::*;
    use crate::connection::{Command, ServerInfo};
    use tokio::sync::mpsc::UnboundedReceiver;

    type Open = (Arc<SessionHandle>, UnboundedReceiver<Command>);

    fn directory() -> Directory {
        Directory::new(["a:1".into(), "b:1".into(), "c:1".into()], false)
    }

    fn open(
        directory: &Directory,
        connection: usize,
        own: Option<&str>,
        notice: Option<LeaderNotice>,
    ) -> (Open, Leadership) {
        let address = ["a:1", "b:1", "c:1"][connection];
        let server_info = ServerInfo { own_address: own.map(Into::into), ..ServerInfo::default() };
        let open = SessionHandle::new(connection, address.into(), server_info);
        let leadership = directory.opened(&open.0, notice).unwrap();
        (open, leadership)
    }

    /// The connections that requests go to, by turns.
    fn chosen(directory: &Directory) -> Vec<usize> {
        let route = directory.route();
        let mut chosen =
            (0..6).filter_map(|turn| route.pick(turn)).map(|handle| handle.connection).collect::<Vec<_>>();
        chosen.sort_unstable();
        chosen.dedup();
        chosen
    }

    fn leader(address: &str) -> Option<LeaderNotice> {
        Some(LeaderNotice::Leader(address.into()))
    }

    fn lose(directory: &Directory, connection: usize) {
        let what = crate::connection_error::ConnectionError::Closed;
        directory.failed(connection, &Arc::new(crate::connection_error::At { address: "it:1".into(), what }));
    }

    /// What a session was told last, besides what it heard itself.
    fn told(open: &mut (Open, Leadership)) -> Option<Leadership> {
        let mut last = None;
        while let Ok(command) = open.0.1.try_recv() {
            if let Command::Leadership(leadership) = command {
                last = Some(leadership);
            }
        }
        last
    }

    fn moved(address: &str) -> LeaderNotice {
        LeaderNotice::Moved(address.into())
    }

    #[test]
    fn where_nothing_is_known_all_take_turns() {
        let directory = directory();
        let _a = open(&directory, 0, Some("x:1"), None);
        let _b = open(&directory, 1, None, leader(""));
        let c = open(&directory, 2, None, None);
        directory.heard(&c.0.0, moved(""));
        assert_eq!(chosen(&directory), [0, 1, 2]);
        assert!(!directory.route().leads);
    }

    #[test]
    fn one_that_leads_comes_first_and_one_that_denies_never() {
        let directory = directory();
        let (_a, leadership) = open(&directory, 0, Some("x:1"), leader("y:1"));
        assert_eq!(leadership, Leadership::Elsewhere);
        let b = open(&directory, 1, Some("y:1"), leader("y:1"));
        let _c = open(&directory, 2, Some("z:1"), None);
        assert_eq!((chosen(&directory), directory.route().leads), (vec![1], true));
        lose(&directory, 1);
        drop(b);
        assert_eq!(chosen(&directory), [2], "the one that denies is not asked");
    }

    #[test]
    fn of_two_that_claim_to_lead_the_last_notice_counts() {
        let directory = directory();
        let a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("y:1"));
        assert_eq!(chosen(&directory), [1]);
        directory.heard(&a.0.0, LeaderNotice::Leader("x:1".into()));
        assert_eq!(chosen(&directory), [0]);
    }

    #[test]
    fn two_connections_to_one_node_that_leads_take_turns() {
        let directory = directory();
        let _a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("x:1"), leader("x:1"));
        assert_eq!(chosen(&directory), [0, 1]);
    }

    #[test]
    fn servers_without_an_introduction_are_matched_literally() {
        let directory = directory();
        let (a, leadership) = open(&directory, 0, None, leader("a:1"));
        assert_eq!(leadership, Leadership::Undisputed);
        assert_eq!((chosen(&directory), directory.route().leads), (vec![0], true));
        // Another one that we know.
        assert_eq!(directory.heard(&a.0, LeaderNotice::Leader("b:1".into())), Leadership::Elsewhere);
        // One that we do not know may be itself, by another name.
        assert_eq!(directory.heard(&a.0, LeaderNotice::Leader("elsewhere:1".into())), Leadership::Undisputed);
        // But not if it sent us away.
        assert_eq!(directory.heard(&a.0, moved("elsewhere:1")), Leadership::Elsewhere);
    }

    #[test]
    fn the_leader_that_was_named_last_is_preferred_among_the_unknown() {
        let directory = directory();
        let a = open(&directory, 0, None, None);
        let _b = open(&directory, 1, Some("y:1"), None);
        let _c = open(&directory, 2, None, None);
        assert_eq!(directory.heard(&a.0.0, moved("y:1")), Leadership::Elsewhere);
        assert_eq!((chosen(&directory), directory.route().leads), (vec![1], false));
    }

    #[test]
    fn a_server_that_moves_to_itself_says_nothing() {
        let directory = directory();
        let a = open(&directory, 0, Some("x:1"), leader("x:1"));
        assert_eq!(directory.heard(&a.0.0, moved("x:1")), Leadership::Undisputed);
        assert_eq!((chosen(&directory), directory.route().leads), (vec![0], false));
    }

    #[test]
    fn two_that_point_at_each_other_are_both_left_alone() {
        let directory = directory();
        let _a = open(&directory, 0, Some("x:1"), leader("y:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("x:1"));
        assert_eq!(chosen(&directory), [0; 0]);
        assert!(directory.route().error.is_some(), "and the reason is told");
    }

    #[test]
    fn a_notice_ends_with_its_session() {
        let directory = directory();
        let _a = open(&directory, 0, Some("x:1"), leader("y:1"));
        let (_a, leadership) = open(&directory, 0, Some("x:1"), None);
        assert_eq!(leadership, Leadership::Undisputed);
        assert_eq!(chosen(&directory), [0]);
    }

    #[test]
    fn a_leader_is_left_when_another_one_is_there() {
        let directory = directory();
        let mut a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let b = open(&directory, 1, Some("y:1"), leader("x:1"));
        assert_eq!((chosen(&directory), told(&mut a)), (vec![0], None));
        // A name alone may be an old one, or another one for the same server.
        assert_eq!(directory.heard(&b.0.0, LeaderNotice::Leader("z:1".into())), Leadership::Elsewhere);
        assert_eq!((chosen(&directory), told(&mut a)), (vec![0], Some(Leadership::Disputed)));
        let _c = open(&directory, 2, Some("z:1"), leader("z:1"));
        assert_eq!((chosen(&directory), told(&mut a)), (vec![2], Some(Leadership::Elsewhere)));
    }

    #[test]
    fn of_two_that_claim_to_lead_the_one_that_others_name_does() {
        let directory = directory();
        let _a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("x:1"));
        let (_c, leadership) = open(&directory, 2, Some("z:1"), leader("z:1"));
        assert_eq!((chosen(&directory), leadership), (vec![0], Leadership::Elsewhere));
    }

    #[test]
    fn a_follower_that_is_cut_off_unseats_nobody() {
        let directory = directory();
        let mut a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("x:1"));
        let _c = open(&directory, 2, Some("z:1"), leader("y:1"));
        assert_eq!(chosen(&directory), [0]);
        // But should the leader say nothing more, that is taken more seriously.
        assert_eq!(told(&mut a), Some(Leadership::Disputed));
        lose(&directory, 2);
        assert_eq!(told(&mut a), Some(Leadership::Undisputed));
    }

    #[test]
    fn an_old_leader_that_comes_back_with_its_old_notice_is_no_new_one() {
        let directory = directory();
        let a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("y:1"));
        lose(&directory, 0);
        drop(a);
        let (_a, leadership) = open(&directory, 0, Some("x:1"), leader("x:1"));
        assert_eq!((chosen(&directory), leadership), (vec![1], Leadership::Elsewhere));
    }
}
