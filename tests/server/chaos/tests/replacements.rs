//! Member replacement.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ticketing_chaos::{Cluster, Host, Load, Network, Partition, Status};
use ticketing_peer::{CallError, ClusterId, Config, Limits, Peer, PeerIdentity, Refusal, Secret};
use ticketing_test_support::{Reply, Signal, wait_until};

use super::{
    Samples, TIMEOUT, expect_not_active, finish_and_check, finish_and_check_dense, is_long_run, load, rounds,
};

/// Initial node IDs are below this value, and all later ones are at or above it.
const FIRST_LATER_ID: u64 = 1 << 32;

fn id(cluster: &Cluster, host: Host) -> u64 {
    cluster.status(host).and_then(|status| status.node).expect("a node id")
}

fn voters(status: &Status) -> BTreeSet<u64> {
    status.voters.iter().map(|voter| voter.node).collect()
}

/// Repeatedly kills the leader and starts an uninitialized process, which must take over the member name
/// with a new node ID.
#[test]
fn leaders_are_replaced() {
    let mut cluster = Cluster::builder().start();
    let running = cluster.load(&load());
    let mut used_ids: BTreeSet<u64> = cluster.hosts().map(|host| id(&cluster, host)).collect();
    assert_eq!(used_ids, BTreeSet::from([1, 2, 3]));
    let mut took = Samples::default();
    for _ in 0..rounds(6) {
        running.wait_granted(20, TIMEOUT);
        let host = cluster.wait_leader();
        let old = id(&cluster, host);
        running.annotate(&format!("{host:?} restarts without state"), || cluster.node(host).restart());
        let start = Instant::now();
        cluster.wait_all_voters();
        took.add(start.elapsed());
        let new = id(&cluster, host);
        let highest = *used_ids.last().unwrap();
        assert!(new > highest && new >= FIRST_LATER_ID, "{new} after {used_ids:?}");
        used_ids.insert(new);
        assert!(!voters(&cluster.status(host).unwrap()).contains(&old));
    }
    running.wait_granted(50, TIMEOUT);
    finish_and_check_dense(running, &cluster);
    took.report("leader replacement");
}

/// The new node rejects calls addressed to the node that it replaced, and the leader rejects calls from
/// the replaced node as retired.
#[test]
fn calls_to_and_from_a_replaced_node_are_rejected() {
    let mut cluster = Cluster::builder().start();
    let leader = cluster.wait_leader();
    let host = cluster.hosts().find(|&host| host != leader).unwrap();
    let (old, identity) = (id(&cluster, host), cluster.status(host).unwrap().identity.unwrap());
    cluster.node(host).restart();
    cluster.wait_all_voters();
    let new = id(&cluster, host);
    let identity = ClusterId(u128::from_str_radix(&identity, 16).unwrap().to_be_bytes());
    let party = |node| PeerIdentity { cluster: identity, node };
    let secret = Secret::new(&std::fs::read(cluster.secret()).unwrap()).unwrap();
    let config = Config { secret, tls: None, limits: Limits::default() };
    let call = |to: Host, from: PeerIdentity, meant: PeerIdentity| {
        let addr = cluster.peer_address(to).to_string();
        cluster.as_client(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                let deadline = tokio::time::Instant::now() + Duration::from_secs(5);
                // An unknown call kind: only a caller that passed the handshake gets `Failed`.
                Peer::new(addr, from, meant, config.clone()).call(255, "", deadline).await
            })
        })
    };
    let leaders_id = id(&cluster, leader);
    assert_eq!(
        call(host, party(leaders_id), party(old)),
        Err(CallError::Refused(Refusal::Node { meant: old, answering: new }))
    );
    // Nodes report the new voters before the change commits, and only the commit retires the old node.
    wait_until("the old node to be retired", TIMEOUT, || {
        call(leader, party(old), party(leaders_id)) == Err(CallError::Refused(Refusal::Retired))
    });
    let other = ClusterId([9; 16]);
    let foreign = call(
        leader,
        PeerIdentity { cluster: other, node: 2 },
        PeerIdentity { cluster: other, node: leaders_id },
    );
    assert!(matches!(foreign, Err(CallError::Refused(Refusal::Cluster { .. }))), "{foreign:?}");
    let accepted = call(host, party(leaders_id), party(new));
    assert!(matches!(accepted, Err(CallError::Failed(_))), "{accepted:?}");
}

/// Two of three in-memory nodes crash, which loses the quorum's state. The cluster stays unavailable even
/// after both processes restart.
#[test]
fn the_state_of_a_quorum_is_lost() {
    let mut cluster = Cluster::builder().start();
    let running = cluster.load(&load());
    running.wait_granted(50, TIMEOUT);
    let leader = cluster.wait_leader();
    let mut others = cluster.hosts().filter(|&host| host != leader);
    let (first, last) = (others.next().unwrap(), others.next().unwrap());
    cluster.node(first).kill();
    running.wait_granted(20, TIMEOUT);
    running.annotate("the quorum is lost", || cluster.node(leader).kill());
    let lost = ticketing_chaos::now();
    cluster.node(first).start();
    cluster.node(leader).start();
    let is_over = |status: &Option<Status>| status.as_ref().is_some_and(|status| status.role == "over");
    cluster.wait("the cluster to be declared lost", |statuses| is_over(&statuses[last.0]));
    std::thread::sleep(Duration::from_secs(if is_long_run() { 600 } else { 4 }));
    for host in [first, leader] {
        let status = cluster.status(host).unwrap();
        assert_eq!((status.role.as_str(), status.node, status.term), ("blank", None, 0), "{host:?}");
    }
    assert!(is_over(&cluster.status(last)) && cluster.leader().is_none());
    for host in cluster.hosts() {
        let (code, output) = cluster.node(host).admin("/readyz").unwrap();
        assert_eq!(code, 503, "{output}");
        expect_not_active(&cluster, host);
    }
    let (done, output) = cluster.try_init(&[]);
    assert!(!done && output.contains("--new-identity"), "{output}");
    let history = running.finish();
    assert_eq!(super::granted_since(&history, lost), 0, "granted without a quorum");
    // The cluster never recovers, so the liveness rules do not apply.
    super::check_history(
        &history,
        &ticketing_history::Rules { late_answer: None, late_expiry: None, ..super::rules() },
    );
}

/// A partitioned node sees three of the four other members uninitialized, but at different times. It must
/// not conclude that the quorum's state was lost.
#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn sequential_replacements_are_not_mistaken_for_state_loss() {
    let mut cluster = Cluster::builder().nodes(5).start_in_lab();
    let leader = cluster.wait_leader();
    let hosts: Vec<Host> = cluster.hosts().collect();
    let others: Vec<Host> = hosts.iter().copied().filter(|&host| host != leader).collect();
    let (isolated, replaced) = others.split_first().unwrap();
    let status = |cluster: &Cluster| cluster.status(*isolated).unwrap();
    for &host in replaced {
        let pair = [*isolated, host];
        let rest: Vec<Host> = hosts.iter().copied().filter(|host| !pair.contains(host)).collect();
        cluster.network().cut(&Partition::between(&pair, &rest));
        cluster.node(host).restart();
        // By then the node has noticed the missing quorum and has probed its peers.
        let probed_by = status(&cluster).out_of_touch_ms.max(2_000) + 2_000;
        wait_until("a probe of the uninitialized process", TIMEOUT, || {
            status(&cluster).out_of_touch_ms > probed_by
        });
        assert_ne!(status(&cluster).role, "over");
        cluster.network().cut(&Partition::isolate(*isolated, &hosts));
        let new = |statuses: &[Option<Status>]| statuses[host.0].as_ref()?.node;
        cluster.wait("the new node to become a voter", |statuses| {
            // While the old node is still a voter, the next partition would leave the old configuration
            // without a quorum.
            let knows = |status: &Status| {
                status.voters.len() == hosts.len()
                    && new(statuses).is_some_and(|node| voters(status).contains(&node))
            };
            statuses[leader.0].as_ref().is_some_and(knows) && statuses[host.0].as_ref().is_some_and(knows)
        });
    }
    cluster.network().heal();
    cluster.wait_all_voters();
    assert_eq!(status(&cluster).role, "follower");
}

/// A learner receives a large state over a slow link. It must not become a voter before it has caught up,
/// and must not block grants.
#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn a_learner_behind_a_slow_link() {
    let mut cluster = Cluster::builder().stable_leader().start_in_lab();
    let leader = cluster.wait_leader();
    let mut session = cluster.session(leader);
    for _ in 0..4 {
        for number in 0..10_000 {
            let key = format!("a-key-that-takes-some-room-in-the-log-{}-{number}", rand::random::<u64>());
            session.acquire(key, number, 0, 250);
        }
        for _ in 0..10_000 {
            let reply = session.read();
            assert!(matches!(reply, Reply::Granted { .. } | Reply::Busy { .. }), "{reply:?}");
        }
    }
    let running = cluster.load(&load());
    let host = cluster.hosts().find(|&host| host != leader).unwrap();
    let old = id(&cluster, host);
    cluster.node(host).kill();
    cluster.network().lab().unwrap().rate(host, Some(64));
    running.annotate("the link is slow", || cluster.node(host).start());
    let slow = Instant::now();
    let before = running.granted();
    while slow.elapsed() < Duration::from_secs(5) || running.granted() <= before + 100 {
        assert!(slow.elapsed() < TIMEOUT, "the slow learner blocks grants");
        let status = cluster.status(cluster.wait_leader()).unwrap();
        assert!(voters(&status).contains(&old), "the learner became a voter before it caught up");
        std::thread::sleep(Duration::from_millis(100));
    }
    running.annotate("the link is fast again", || cluster.network().lab().unwrap().rate(host, None));
    cluster.wait_all_voters();
    running.wait_granted(50, TIMEOUT);
    finish_and_check(running, &cluster);
}

/// A node is paused while others are replaced and the log is compacted. When it resumes, it learns the
/// new membership without causing an election.
#[test]
fn a_paused_node_catches_up_after_replacements_and_compaction() {
    let mut cluster = Cluster::builder().stable_leader().nodes(5).arg("--log-memory").arg("65536").start();
    let running = cluster.load(&Load { brokers: 4, workers: 16, pause: Duration::ZERO, ..load() });
    running.wait_granted(500, TIMEOUT);
    let leader = cluster.wait_leader();
    let others: Vec<Host> = cluster.hosts().filter(|&host| host != leader).collect();
    let [paused, one, two, _] = others[..] else { panic!("four others") };
    let paused_at = cluster.status(paused).unwrap().applied;
    running.annotate("a node is paused", || cluster.server(paused).signal(Signal::STOP));
    let has_voters = |statuses: &[Option<Status>], ids: &BTreeSet<u64>| {
        statuses.iter().flatten().filter(|status| &voters(status) == ids).count() == 4
    };
    for host in [one, two, one] {
        running.wait_granted(2_000, 2 * TIMEOUT);
        running.annotate(&format!("{host:?} restarts without state"), || cluster.node(host).restart());
        cluster.wait("the new node to become a voter", |statuses| {
            let mut ids: BTreeSet<u64> = statuses.iter().flatten().filter_map(|status| status.node).collect();
            ids.insert(paused.0 as u64 + 1);
            ids.len() == 5 && has_voters(statuses, &ids)
        });
    }
    let status = cluster.status(cluster.wait_leader()).unwrap();
    assert!(status.applied > paused_at + 100 && status.log_bytes < 4 << 20, "{status:?}");
    let term = status.term;
    running.annotate("the node resumes", || cluster.server(paused).signal(Signal::CONT));
    cluster.wait_all_voters();
    running.wait_granted(500, TIMEOUT);
    assert_eq!(cluster.status(cluster.wait_leader()).unwrap().term, term, "an election took place");
    finish_and_check_dense(running, &cluster);
}

/// A server at a new address replaces a live member, which then exits.
#[test]
fn a_planned_replacement_from_another_address() {
    let builder = Cluster::builder();
    let mut cluster = builder.start_on(Network::new(5));
    let running = cluster.load(&load());
    for is_leader in [false, true] {
        running.wait_granted(50, TIMEOUT);
        let leader = cluster.wait_leader();
        let host = cluster.hosts().find(|&host| (host == leader) == is_leader).unwrap();
        let mut successor = builder.successor(&cluster, host, Host(4));
        successor.start();
        // The successor is not admitted while the old node is alive, until an operator runs `replace`.
        std::thread::sleep(Duration::from_secs(1));
        assert!(cluster.node(host).is_running());
        let (done, output) = cluster.try_replace(host);
        assert!(done, "{output}");
        wait_until("the old server to exit", TIMEOUT, || !cluster.node(host).is_running());
        // The exit status is 0, so that a supervisor does not restart the process.
        assert!(cluster.node(host).exit_status().unwrap().success());
        running.wait_granted(50, TIMEOUT);
        // Move the member back to its original address, this time after a crash.
        cluster.node(host).kill();
        successor.kill();
        cluster.node(host).start();
        cluster.wait_all_voters();
    }
    running.wait_granted(50, TIMEOUT);
    finish_and_check_dense(running, &cluster);
}

/// A process that was replaced while paused exits when it resumes.
#[test]
fn a_node_replaced_while_paused_exits() {
    let builder = Cluster::builder();
    let mut cluster = builder.start_on(Network::new(5));
    let running = cluster.load(&load());
    for is_leader in [false, true] {
        running.wait_granted(50, TIMEOUT);
        let leader = cluster.wait_leader();
        let host = cluster.hosts().find(|&host| (host == leader) == is_leader).unwrap();
        let old = id(&cluster, host);
        let mut session = cluster.session(host);
        cluster.server(host).signal(Signal::STOP);
        let mut successor = builder.successor(&cluster, host, Host(4));
        running.annotate(&format!("{host:?} is paused and replaced"), || successor.start());
        cluster.wait("the successor to become a voter", |statuses| {
            statuses.iter().flatten().filter(|status| !voters(status).contains(&old)).count() == 2
        });
        running.wait_granted(50, TIMEOUT);
        session.acquire("free", 1, 0, 5);
        running.annotate("the old node resumes", || cluster.server(host).signal(Signal::CONT));
        wait_until("the old node to exit", TIMEOUT, || !cluster.node(host).is_running());
        let replies = super::read_for(&mut session, Duration::from_secs(1));
        assert!(!replies.iter().any(super::is_definite), "{replies:?}");
        cluster.node(host).kill();
        successor.kill();
        cluster.node(host).start();
        cluster.wait_all_voters();
    }
    running.wait_granted(50, TIMEOUT);
    finish_and_check(running, &cluster);
}
