//! Determines the leader from the servers' notices.
//!
//! Several servers may claim leadership, because a paused or partitioned leader does not know that it
//! was deposed. Notices therefore count as votes: the claimant named by the most responsive sessions wins,
//! and the most recent claim breaks a tie.
//!
//! Addresses in notices are matched against the addresses advertised in greetings, which may differ
//! from the configured ones. A server that advertises none is matched by its configured address.

use std::sync::Arc;

use ticketing_protocol::Extensions;

use super::connection::Connection;
use crate::connection::SessionHandle;
use crate::session::{LeaderNotice, LeaderStatus};

/// The address by which leader notices refer to a connection's server.
fn name(connection: &Connection) -> &str {
    let advertised =
        connection.server_info.as_ref().and_then(|server_info| server_info.own_address.as_deref());
    advertised.unwrap_or(&connection.address)
}

/// Whether the address `leader` may refer to a connection's server.
pub(super) fn has_address(connection: &Connection, leader: &str) -> bool {
    name(connection) == leader || *connection.address == *leader
}

fn has_advertised_address(connection: &Connection) -> bool {
    connection.server_info.as_ref().is_some_and(|server_info| server_info.own_address.is_some())
}

/// The leader that an open session's server names, and the sequence number of that notice.
fn vote<'a>(connections: &'a [Connection], connection: &'a Connection) -> Option<(&'a str, u64)> {
    let ((notice, at), _) = connection.notice.as_ref().zip(connection.handle.as_ref())?;
    let (LeaderNotice::Leader(named) | LeaderNotice::Moved(named)) = notice;
    let is_itself = **named == *name(connection);
    let is_vote = match notice {
        _ if named.is_empty() => false,
        // A redirect to itself carries no information.
        LeaderNotice::Moved(_) => !is_itself,
        // A server with no advertised address may be naming itself by an alias, unless the address
        // belongs to another known server.
        LeaderNotice::Leader(_) => {
            is_itself
                || has_advertised_address(connection)
                || connections.iter().any(|other| has_address(other, named))
        }
    };
    (is_vote && !connection.is_foreign).then_some((named, *at))
}

/// The votes of all open sessions, as (voter, leader, sequence number).
pub(super) fn votes(connections: &[Connection]) -> impl Iterator<Item = (&Connection, &str, u64)> {
    let vote = |connection| vote(connections, connection).map(|(named, at)| (connection, named, at));
    connections.iter().filter_map(vote)
}

/// Whether an open session's server names itself as the leader, in whichever cluster.
pub(super) fn claims_leadership(connection: &Connection) -> bool {
    let notice = connection.notice.as_ref().filter(|_| connection.handle.is_some());
    matches!(notice, Some((LeaderNotice::Leader(named), _)) if **named == *name(connection))
}

/// The other server that the notice of an open session without extensions names. Version 1 does not require a
/// server to update it.
fn plain_redirect(connection: &Connection) -> Option<&str> {
    let ((notice, _), handle) = connection.notice.as_ref().zip(connection.handle.as_ref())?;
    let (LeaderNotice::Leader(named) | LeaderNotice::Moved(named)) = notice;
    let is_plain = !handle.server_info.extensions.has(Extensions::FIRST);
    (is_plain && !named.is_empty() && **named != *name(connection)).then_some(named)
}

pub(super) fn has_plain_redirect(connection: &Connection) -> bool {
    plain_redirect(connection).is_some()
}

/// Whether such a notice names a known server that has no open session. Its sender may be the new leader.
pub(super) fn has_dead_redirect(connections: &[Connection]) -> bool {
    connections.iter().filter_map(plain_redirect).any(|named| {
        let known = || connections.iter().filter(|one| has_address(one, named));
        known().next().is_some() && known().all(|one| one.handle.is_none())
    })
}

/// The winner among the servers that claim leadership.
fn leader(connections: &[Connection]) -> Option<&str> {
    let vote_count = |named: &str| {
        votes(connections).filter(|(voter, other, _)| *other == named && !voter.is_suspect).count()
    };
    let claims = votes(connections).filter(|(voter, named, _)| name(voter) == *named);
    claims.max_by_key(|&(_, named, at)| (vote_count(named), at)).map(|(_, named, _)| named)
}

/// Whether the latest notice names a server other than the winner.
pub(super) fn has_unconfirmed_leader(connections: &[Connection]) -> bool {
    votes(connections)
        .max_by_key(|&(.., at)| at)
        .is_some_and(|(_, named, _)| leader(connections) != Some(named))
}

/// Whether a session's server is the leader; `None` if unknown.
pub(super) fn leads(connections: &[Connection], connection: &Connection) -> Option<bool> {
    if connection.is_foreign {
        return Some(false);
    }
    let (named, _) = vote(connections, connection)?;
    Some(named == name(connection) && leader(connections) == Some(named))
}

/// Whether the server of an open session knows no leader, and will send a notice when it does. Until then
/// it would reject an acquire with `Busy`, which the client must not retry. A standalone server names no leader
/// before it stops.
pub(super) fn is_awaiting_election(connection: &Connection) -> bool {
    let has_no_leader = |(notice, _): &(LeaderNotice, u64)| {
        let (LeaderNotice::Leader(named) | LeaderNotice::Moved(named)) = notice;
        named.is_empty()
    };
    let server = connection.handle.as_ref().map(|handle| &handle.server_info);
    server.is_some_and(|server| server.wants_acks || server.run.is_some())
        && connection.notice.as_ref().is_some_and(has_no_leader)
}

/// The leadership status of one session, given all notices.
pub(super) fn leadership(connections: &[Connection], connection: &Connection) -> LeaderStatus {
    // A deposed leader with a stalled disk never learns of its successor, and may still owe responses.
    let is_superseded =
        is_awaiting_election(connection) && leader(connections).is_some_and(|it| it != name(connection));
    if is_superseded || leads(connections, connection) == Some(false) {
        return LeaderStatus::Elsewhere;
    }
    if votes(connections).any(|(_, named, _)| named != name(connection)) {
        LeaderStatus::Disputed
    } else {
        LeaderStatus::Undisputed
    }
}

/// The sessions to route requests to, and whether they are known to be with the leader.
///
/// Prefers sessions with the leader, then the server most recently named as leader, then all of unknown
/// status except those that [await an election](is_awaiting_election).
pub(super) fn candidates(
    connections: &[Connection],
    last_named: Option<&str>,
) -> (Vec<Arc<SessionHandle>>, bool) {
    let with = |wanted: Option<bool>, is_eligible: &dyn Fn(&Connection) -> bool| {
        let eligible = connections.iter().filter(|one| is_eligible(one) && leads(connections, one) == wanted);
        let eligible = eligible.filter(|one| !is_awaiting_election(one));
        eligible.filter_map(|connection| connection.handle.clone()).collect::<Vec<_>>()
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
    ) -> (Open, LeaderStatus) {
        let address = ["a:1", "b:1", "c:1"][connection];
        let server_info = ServerInfo { own_address: own.map(Into::into), ..ServerInfo::default() };
        let open = SessionHandle::new(connection, address.into(), server_info);
        let leadership = directory.opened(&open.0, notice).unwrap();
        (open, leadership)
    }

    /// The connections that requests are routed to.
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
        let what = crate::types::connection_error::ConnectionError::Closed;
        directory.failed(
            connection,
            &Arc::new(crate::types::connection_error::At { address: "it:1".into(), what }),
        );
    }

    /// The last leadership status sent to a session as a command.
    fn last_status(open: &mut (Open, LeaderStatus)) -> Option<LeaderStatus> {
        let mut last = None;
        while let Ok(command) = open.0.1.try_recv() {
            if let Command::LeaderStatus(leadership) = command {
                last = Some(leadership);
            }
        }
        last
    }

    fn moved(address: &str) -> LeaderNotice {
        LeaderNotice::Moved(address.into())
    }

    #[test]
    fn all_sessions_rotate_when_the_leader_is_unknown() {
        let directory = directory();
        let _a = open(&directory, 0, Some("x:1"), None);
        let _b = open(&directory, 1, None, leader(""));
        let c = open(&directory, 2, None, None);
        directory.on_notice(&c.0.0, moved(""));
        assert_eq!(chosen(&directory), [0, 1, 2]);
        assert!(!directory.route().leads);
    }

    #[test]
    fn leader_is_preferred_and_followers_are_never_used() {
        let directory = directory();
        let (_a, leadership) = open(&directory, 0, Some("x:1"), leader("y:1"));
        assert_eq!(leadership, LeaderStatus::Elsewhere);
        let b = open(&directory, 1, Some("y:1"), leader("y:1"));
        let _c = open(&directory, 2, Some("z:1"), None);
        assert_eq!((chosen(&directory), directory.route().leads), (vec![1], true));
        lose(&directory, 1);
        drop(b);
        assert_eq!(chosen(&directory), [2], "a follower gets no requests");
    }

    #[test]
    fn latest_claim_breaks_a_tie() {
        let directory = directory();
        let a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("y:1"));
        assert_eq!(chosen(&directory), [1]);
        directory.on_notice(&a.0.0, LeaderNotice::Leader("x:1".into()));
        assert_eq!(chosen(&directory), [0]);
    }

    #[test]
    fn two_connections_to_the_leader_rotate() {
        let directory = directory();
        let _a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("x:1"), leader("x:1"));
        assert_eq!(chosen(&directory), [0, 1]);
    }

    #[test]
    fn servers_without_an_advertised_address_are_matched_literally() {
        let directory = directory();
        let (a, leadership) = open(&directory, 0, None, leader("a:1"));
        assert_eq!(leadership, LeaderStatus::Undisputed);
        assert_eq!((chosen(&directory), directory.route().leads), (vec![0], true));
        // Another known server.
        assert_eq!(directory.on_notice(&a.0, LeaderNotice::Leader("b:1".into())), LeaderStatus::Elsewhere);
        // An unknown address may be an alias of the sender.
        assert_eq!(
            directory.on_notice(&a.0, LeaderNotice::Leader("elsewhere:1".into())),
            LeaderStatus::Undisputed
        );
        // But not in a redirect.
        assert_eq!(directory.on_notice(&a.0, moved("elsewhere:1")), LeaderStatus::Elsewhere);
    }

    #[test]
    fn last_named_leader_is_preferred_among_unknown_servers() {
        let directory = directory();
        let a = open(&directory, 0, None, None);
        let _b = open(&directory, 1, Some("y:1"), None);
        let _c = open(&directory, 2, None, None);
        assert_eq!(directory.on_notice(&a.0.0, moved("y:1")), LeaderStatus::Elsewhere);
        assert_eq!((chosen(&directory), directory.route().leads), (vec![1], false));
    }

    #[test]
    fn redirect_to_self_is_ignored() {
        let directory = directory();
        let a = open(&directory, 0, Some("x:1"), leader("x:1"));
        assert_eq!(directory.on_notice(&a.0.0, moved("x:1")), LeaderStatus::Undisputed);
        assert_eq!((chosen(&directory), directory.route().leads), (vec![0], false));
    }

    #[test]
    fn servers_that_name_each_other_are_both_unused() {
        let directory = directory();
        let _a = open(&directory, 0, Some("x:1"), leader("y:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("x:1"));
        assert_eq!(chosen(&directory), [0; 0]);
        assert!(directory.route().error.is_some(), "the route reports the reason");
    }

    #[test]
    fn notice_is_discarded_with_its_session() {
        let directory = directory();
        let _a = open(&directory, 0, Some("x:1"), leader("y:1"));
        let (_a, leadership) = open(&directory, 0, Some("x:1"), None);
        assert_eq!(leadership, LeaderStatus::Undisputed);
        assert_eq!(chosen(&directory), [0]);
    }

    #[test]
    fn route_switches_once_the_new_leader_is_connected() {
        let directory = directory();
        let mut a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let b = open(&directory, 1, Some("y:1"), leader("x:1"));
        assert_eq!((chosen(&directory), last_status(&mut a)), (vec![0], None));
        // An address alone may be stale, or an alias of the same server.
        assert_eq!(directory.on_notice(&b.0.0, LeaderNotice::Leader("z:1".into())), LeaderStatus::Elsewhere);
        assert_eq!((chosen(&directory), last_status(&mut a)), (vec![0], Some(LeaderStatus::Disputed)));
        let _c = open(&directory, 2, Some("z:1"), leader("z:1"));
        assert_eq!((chosen(&directory), last_status(&mut a)), (vec![2], Some(LeaderStatus::Elsewhere)));
    }

    #[test]
    fn claimant_with_more_votes_wins() {
        let directory = directory();
        let _a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("x:1"));
        let (_c, leadership) = open(&directory, 2, Some("z:1"), leader("z:1"));
        assert_eq!((chosen(&directory), leadership), (vec![0], LeaderStatus::Elsewhere));
    }

    #[test]
    fn silent_sessions_do_not_outvote_a_new_leader() {
        let directory = directory();
        let a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("x:1"));
        directory.set_suspect(&a.0.0, true);
        assert_eq!(chosen(&directory), [0], "the only claimant");
        let _c = open(&directory, 2, Some("z:1"), leader("z:1"));
        assert_eq!(chosen(&directory), [2]);
        directory.set_suspect(&a.0.0, false);
        assert_eq!(chosen(&directory), [0]);
    }

    #[test]
    fn a_server_that_knows_no_leader_is_deposed_once_another_claims_leadership() {
        let directory = directory();
        let info = ServerInfo { own_address: Some("x:1".into()), wants_acks: true, ..ServerInfo::default() };
        let mut a = (SessionHandle::new(0, "a:1".into(), info), LeaderStatus::Undisputed);
        assert_eq!(directory.opened(&a.0.0, leader("")), Some(LeaderStatus::Undisputed));
        let _b = open(&directory, 1, Some("y:1"), leader("z:1"));
        assert_eq!(last_status(&mut a), Some(LeaderStatus::Disputed));
        let _c = open(&directory, 2, Some("z:1"), leader("z:1"));
        assert_eq!(last_status(&mut a), Some(LeaderStatus::Elsewhere));
    }

    #[test]
    fn partitioned_follower_does_not_depose_the_leader() {
        let directory = directory();
        let mut a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("x:1"));
        let _c = open(&directory, 2, Some("z:1"), leader("y:1"));
        assert_eq!(chosen(&directory), [0]);
        // But the leader's read timeout becomes shorter.
        assert_eq!(last_status(&mut a), Some(LeaderStatus::Disputed));
        lose(&directory, 2);
        assert_eq!(last_status(&mut a), Some(LeaderStatus::Undisputed));
    }

    #[test]
    fn reconnected_old_leader_does_not_win_with_a_stale_notice() {
        let directory = directory();
        let a = open(&directory, 0, Some("x:1"), leader("x:1"));
        let _b = open(&directory, 1, Some("y:1"), leader("y:1"));
        lose(&directory, 0);
        drop(a);
        let (_a, leadership) = open(&directory, 0, Some("x:1"), leader("x:1"));
        assert_eq!((chosen(&directory), leadership), (vec![1], LeaderStatus::Elsewhere));
    }
}
