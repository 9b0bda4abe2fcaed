//! Which servers belong together.
//!
//! All servers of a client are nodes of one cluster, or one server under several names. If somebody
//! lists others too, each of them grants the same locks by itself. So the greetings count as votes:
//! nothing is asked of a server that does not belong to the others, and of nobody where that is a tie.

use std::sync::Arc;

use ticketing_protocol::handshake::Domain;

use super::connection::Connection;
use crate::connection_error::{At, ConnectionError};

/// What the greetings of all servers say.
#[derive(Clone, Debug, Default)]
pub(super) enum ClusterMatcher {
    /// The servers to ask are known, or there is nothing to tell them by.
    #[default]
    Settled,
    /// Those that have not answered yet may outvote the others.
    Unsettled,
    /// As many servers belong elsewhere.
    Disputed(Arc<At<ConnectionError>>),
}

/// Where the locks of a server are. Two that serve alone may name the same domain, but not the same run.
type Identity = (Domain, Option<u32>);

fn identity(connection: &Connection) -> Option<Identity> {
    let server_info = connection.server_info.as_ref()?;
    Some((server_info.domain?, server_info.run))
}

/// Whether all servers that were configured have answered, or keep us waiting.
pub(super) fn all_tried(connections: &[Connection]) -> bool {
    let answered = |one: &Connection| one.server_info.is_some() || one.error.is_some();
    let mut configured = connections.iter().filter(|connection| !connection.is_hinted);
    // There are two connections to the only address of a list.
    configured.all(|one| {
        answered(one) || connections.iter().any(|other| other.address == one.address && answered(other))
    })
}

/// Counts the votes, and notes who is a stranger.
pub(super) fn settle(connections: &mut [Connection]) -> ClusterMatcher {
    // Open sessions come first. What the others said when they were there breaks a tie.
    let votes = |of: Identity| {
        let same = || connections.iter().filter(|connection| identity(connection) == Some(of));
        (same().filter(|connection| connection.handle.is_some()).count(), same().count())
    };
    let open = connections.iter().filter(|connection| connection.handle.is_some());
    let best = open.filter_map(identity).max_by_key(|&one| votes(one));
    let is_rival = |one: &&Connection| {
        identity(one).is_some_and(|one| best.is_some_and(|best| one != best && votes(one) == votes(best)))
    };
    let rival = connections.iter().find(is_rival).map(|rival| Arc::clone(&rival.address));
    let known = best.map_or(0, |best| votes(best).1);

    for connection in connections.iter_mut() {
        let belongs = identity(connection).is_none_or(|one| best.is_none_or(|best| one == best));
        connection.is_foreign = !belongs || rival.is_some() && identity(connection).is_some();
    }
    let configured = || connections.iter().filter(|connection| !connection.is_hinted);
    let all_tried = all_tried(connections);
    // A server that serves alone has no others beside it, not even such as wait for something.
    let is_alone = best.is_some_and(|(_, run)| run.is_some());
    let waits = |one: &Connection| {
        one.error.as_ref().is_some_and(|error| matches!(error.what, ConnectionError::NotActive))
    };
    if is_alone && configured().any(waits) {
        return ClusterMatcher::Unsettled;
    }
    if let Some(rival) = rival.filter(|_| all_tried) {
        let other = connections.iter().find(|one| best.is_some() && identity(one) == best);
        let address = other.map_or_else(|| Arc::clone(&rival), |other| Arc::clone(&other.address));
        return ClusterMatcher::Disputed(Arc::new(At { address, what: ConnectionError::Strangers(rival) }));
    }
    if best.is_none() || known * 2 > configured().count() || all_tried {
        ClusterMatcher::Settled
    } else {
        ClusterMatcher::Unsettled
    }
}

#[cfg(test)]
mod tests {
    use super::super::directory::Directory;
    use super::*;
    use crate::connection::{ServerInfo, SessionHandle};
    use crate::error_kind::ErrorKind;
    use crate::session::LeaderNotice;

    const CLUSTER: Identity = (Domain([1; 16]), None);

    /// A server alone in memory.
    const fn alone(run: u32) -> Identity {
        (Domain([0; 16]), Some(run))
    }

    fn directory(servers: usize) -> Directory {
        Directory::new((0..servers).map(|number| format!("s{number}:1").into()), false)
    }

    /// A server opens a session and says that one of them leads.
    fn open(directory: &Directory, number: usize, (domain, run): Identity, leader: usize) {
        let address = Arc::<str>::from(format!("s{number}:1"));
        let own_address = Some((*address).into());
        let server_info = ServerInfo { domain: Some(domain), run, own_address, ..ServerInfo::default() };
        let (handle, _) = SessionHandle::new(number, address, server_info);
        directory.opened(&handle, Some(LeaderNotice::Leader(format!("s{leader}:1").into()))).unwrap();
    }

    fn lose(directory: &Directory, number: usize) {
        directory.failed(number, &Arc::new(At { address: "it:1".into(), what: ConnectionError::Closed }));
    }

    /// Who is asked for locks.
    fn asked(directory: &Directory) -> Option<usize> {
        directory.route().pick(0).map(|handle| handle.connection)
    }

    fn refusal(directory: &Directory) -> Option<ErrorKind> {
        directory.route().refusal.as_ref().and_then(|error| error.what.configuration())
    }

    #[test]
    fn two_servers_that_serve_alone_are_both_refused() {
        let directory = directory(2);
        open(&directory, 0, alone(1), 0);
        assert_eq!((asked(&directory), refusal(&directory)), (None, None), "the other one has not answered");
        open(&directory, 1, alone(2), 1);
        assert_eq!((asked(&directory), refusal(&directory)), (None, Some(ErrorKind::WrongDomain)));
        let text = directory.route().refusal.as_ref().unwrap().to_string();
        assert!(text.contains("s0:1") && text.contains("s1:1"), "{text}");
        // One of them is stopped.
        lose(&directory, 0);
        assert_eq!((asked(&directory), refusal(&directory)), (Some(1), None));
    }

    #[test]
    fn the_second_connection_to_one_address_is_not_waited_for() {
        let directory = Directory::new(["s0:1".into(), "s0:1".into()], false);
        open(&directory, 0, alone(1), 0);
        assert_eq!(asked(&directory), Some(0));
    }

    #[test]
    fn one_server_may_have_two_addresses_and_may_restart() {
        let directory = directory(2);
        for run in 1..=3 {
            for number in 0..2 {
                open(&directory, number, alone(run), number);
                assert_eq!(refusal(&directory), None);
            }
            assert!(asked(&directory).is_some());
            lose(&directory, 0);
            lose(&directory, 1);
        }
    }

    #[test]
    fn a_tie_among_those_who_were_quick_says_nothing() {
        let directory = directory(3);
        open(&directory, 0, alone(1), 0);
        open(&directory, 1, CLUSTER, 2);
        assert_eq!((asked(&directory), refusal(&directory)), (None, None));
        open(&directory, 2, CLUSTER, 2);
        assert_eq!((asked(&directory), refusal(&directory)), (Some(2), None));
    }

    /// After a power cut, one of the nodes was started without its cluster.
    #[test]
    fn a_stray_server_is_not_asked_while_the_others_wait_for_old_leases() {
        let directory = directory(3);
        for number in 1..3 {
            let what = ConnectionError::NotActive;
            directory.failed(number, &Arc::new(At { address: "it:1".into(), what }));
        }
        open(&directory, 0, alone(1), 0);
        assert_eq!(asked(&directory), None);
        open(&directory, 1, CLUSTER, 1);
        open(&directory, 2, CLUSTER, 1);
        assert_eq!(asked(&directory), Some(1));
    }

    #[test]
    fn a_standby_is_asked_when_the_other_server_is_down() {
        let directory = directory(2);
        open(&directory, 0, alone(1), 0);
        lose(&directory, 1);
        assert_eq!(asked(&directory), Some(0));
        lose(&directory, 0);
        open(&directory, 1, alone(2), 1);
        assert_eq!(asked(&directory), Some(1));
    }

    #[test]
    fn a_stray_server_beside_a_cluster_is_never_asked() {
        let directory = directory(4);
        open(&directory, 0, alone(1), 0);
        assert_eq!(asked(&directory), None, "it may be a stray one");
        (1..4).for_each(|number| open(&directory, number, CLUSTER, 2));
        assert_eq!(asked(&directory), Some(2));
        // The leader dies, then another node, and nobody leads for a while.
        lose(&directory, 2);
        assert_eq!(asked(&directory), None);
        lose(&directory, 3);
        assert_eq!((asked(&directory), refusal(&directory)), (None, None));
        open(&directory, 1, CLUSTER, 1);
        assert_eq!(asked(&directory), Some(1));
    }

    #[test]
    fn a_cluster_is_asked_as_soon_as_most_of_it_have_answered() {
        let directory = directory(3);
        open(&directory, 0, CLUSTER, 0);
        assert_eq!(asked(&directory), None);
        open(&directory, 1, CLUSTER, 0);
        assert_eq!(asked(&directory), Some(0));
        // A new cluster on the same machines, one after the other.
        let new = (Domain([2; 16]), None);
        (0..3).for_each(|number| lose(&directory, number));
        open(&directory, 1, new, 1);
        assert_eq!(asked(&directory), Some(1));
    }
}
