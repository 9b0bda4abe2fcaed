//! Three candidates hold an election through crashes, pauses and network partitions.

mod participants;

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use ticketing_chaos::{Cluster, Host, Network, Partition};
use ticketing_history::{Rules, check};
use ticketing_test_support::wait_until;

use super::{TIMEOUT, rounds, wait_converged};
use participants::Participants;

const NODES: [Host; 3] = [Host(0), Host(1), Host(2)];
const CANDIDATES: [Host; 3] = [Host(3), Host(4), Host(5)];

/// "Server" means the Raft leader, and "candidate" the elected one.
#[derive(Clone, Copy, Debug)]
enum Fault {
    CrashServer,
    PauseServer,
    IsolateServer,
    /// Pauses all nodes until the candidate has lost its leadership.
    PauseCluster,
    /// Pauses the candidate until it has a successor.
    PauseCandidate,
    IsolateCandidate,
    /// The candidate's renewals arrive, but their responses do not.
    DropResponses,
    /// The candidate reaches only the server, which has lost its quorum.
    IsolateBoth,
}

/// Six of these replace the elected candidate.
const FAULTS: [Fault; 10] = {
    use Fault::{
        CrashServer, DropResponses, IsolateBoth, IsolateCandidate, IsolateServer, PauseCandidate,
        PauseCluster, PauseServer,
    };
    [
        CrashServer,
        CrashServer,
        PauseServer,
        IsolateServer,
        PauseCluster,
        PauseCandidate,
        IsolateCandidate,
        DropResponses,
        IsolateBoth,
        IsolateBoth,
    ]
};

#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn three_candidates_hold_an_election_through_fifty_faults() {
    let mut cluster = Cluster::builder().start_on(Network::namespaces(NODES.len() + CANDIDATES.len()));
    let participants = Participants::start(&cluster, &CANDIDATES);
    let mut random = StdRng::seed_from_u64(1);
    let mut faults: Vec<Fault> = FAULTS.into_iter().cycle().take(rounds(50)).collect();
    faults.shuffle(&mut random);
    for &fault in &faults {
        // Vary the time of the fault relative to the renewals.
        std::thread::sleep(Duration::from_millis(random.random_range(0..700)));
        inject(fault, &mut cluster, &participants);
        cluster.network().heal();
        cluster.wait_all_voters();
    }
    wait_until("every watch to report the leader", TIMEOUT, || {
        let state = participants.state();
        state.leader.is_some_and(|(_, token)| state.watched.iter().all(|&watched| watched == token))
    });

    let (state, history) = participants.finish();
    // Campaigns and watches wait through every outage.
    let rules = Rules { late_answer: None, late_expiry: None, ..super::rules() };
    let violations = check(&history, &rules);
    assert!(violations.is_empty(), "{} violations; first: {}", violations.len(), violations[0]);
    assert!(state.tokens.is_sorted_by(|earlier, later| earlier < later), "{:?}", state.tokens);
    let summary = history.summary();
    assert!(
        state.losses >= faults.len() / 10 * 6 && summary.observed > faults.len(),
        "{} losses, {summary:?}",
        state.losses
    );
    wait_converged(&cluster);
}

/// Injects a fault, and returns once it has had its effect.
fn inject(fault: Fault, cluster: &mut Cluster, participants: &Participants) {
    let mut elected = None;
    wait_until("an elected candidate", TIMEOUT, || {
        elected = participants.state().leader;
        elected.is_some()
    });
    let ((candidate, token), server) = (elected.unwrap(), cluster.wait_leader());
    participants.note(format!("{fault:?}: server on {server:?}, candidate on {candidate:?}"));

    let all = [NODES, CANDIDATES].concat();
    let wait_for_loss = || {
        wait_until("the loss notice", TIMEOUT, || participants.state().leader != Some((candidate, token)));
    };
    let cut_until_replaced = |partition: Partition| {
        cluster.network().cut(&partition);
        wait_until(&format!("a successor after {fault:?}"), 2 * TIMEOUT, || {
            participants.state().tokens.last() > Some(&token)
        });
        wait_for_loss();
    };
    match fault {
        Fault::CrashServer => {
            cluster.node(server).kill();
            cluster.wait_leader_other_than(server);
            cluster.node(server).start();
        }
        Fault::PauseServer => {
            cluster.node(server).pause();
            cluster.wait_leader_other_than(server);
            cluster.node(server).resume();
        }
        Fault::IsolateServer => {
            cluster.network().cut(&Partition::isolate(server, &NODES));
            cluster.wait_leader_other_than(server);
        }
        Fault::PauseCluster => {
            NODES.iter().for_each(|&host| cluster.node(host).pause());
            wait_for_loss();
            NODES.iter().for_each(|&host| cluster.node(host).resume());
        }
        Fault::PauseCandidate => {
            participants.pause(token);
            wait_until("the candidate to resume", 2 * TIMEOUT, || participants.state().ended >= token);
        }
        Fault::IsolateCandidate => cut_until_replaced(Partition::isolate(candidate, &all)),
        Fault::DropResponses => {
            cut_until_replaced(
                NODES.iter().fold(Partition::none(), |cut, &node| cut | Partition::one_way(node, candidate)),
            );
        }
        Fault::IsolateBoth => {
            let others: Vec<Host> =
                all.into_iter().filter(|&host| host != server && host != candidate).collect();
            cut_until_replaced(Partition::between(&[server, candidate], &others));
        }
    }
}
