//! Members whose settings do not suit the cluster.

use ticketing_cluster::Difference::{Disjoint, Partial};
use ticketing_cluster::{CLIENT_SECRET, ClientPort, Config, Degradation, Slot, Slots, StartMode};

use crate::harness::{Harness, Memory, Node, config, eventually, free_slots, wait};

fn port(flags: &[&str]) -> ClientPort {
    ClientPort { flags: flags.iter().map(|&flag| flag.to_owned()).collect(), ..ClientPort::default() }
}

fn wait_for_warning(harness: &Harness, text: &str) {
    wait(text, || {
        harness.up().all(|node| {
            matches!(&node.cluster.misconfigured_members()[..], [warning] if warning.starts_with(text))
                && node.cluster.state().borrow().degraded.contains(&Degradation::MemberMisconfigured)
        })
    });
}

#[test]
fn an_unfit_process_does_not_evict_a_live_node() {
    let harness = Harness::with(3, Memory::Log);
    harness.up().for_each(|node| node.cluster.announce_client_port(port(&[])));
    harness.init(false).unwrap();
    let node = harness.node(0);
    eventually("the replacement is planned", || {
        node.runtime.as_ref().unwrap().block_on(node.cluster.allow_replacement("n1")).ok()
    });
    let (spare, listeners) = free_slots(3);
    let slots = harness.slots.iter().map(|(index, old)| if index == 1 { spare.get(1).unwrap() } else { old });
    let slots = Slots::new(slots.cloned().collect::<Vec<Slot>>()).unwrap();
    let directory = tempfile::tempdir().unwrap();
    for (data_dir, reason) in
        [(None, "with --data-dir"), (Some(directory.path().to_owned()), "has --tls-cert")]
    {
        let new = Node::reopen(&Config { data_dir, ..config(&slots, 1) }, &listeners[1], StartMode::Normal)
            .unwrap();
        new.cluster.announce_client_port(port(&["--tls-cert"]));
        wait(reason, || new.cluster.state().borrow().why_blank.contains(reason));
    }
}

/// Otherwise a rolling restart would carry the mistake to every node, and the last one would clear the warning.
#[test]
fn a_member_that_restarts_without_its_data_directory_waits_for_it() {
    let mut harness = Harness::with(3, Memory::Log);
    harness.init(false).unwrap();
    harness.wait_for_agreement();
    let slot = (harness.leader().0 + 1) % 3;
    let before = harness.node(slot).status().node;
    harness.kill(slot);
    harness.memory = Memory::Nothing;
    harness.restart(slot);
    wait("the node reports why it cannot join", || {
        let state = harness.node(slot).cluster.state().borrow().clone();
        assert_eq!(state.node, None);
        state.why_blank.contains("with its --data-dir")
    });
    harness.kill(slot);
    harness.memory = Memory::Log;
    harness.restart(slot);
    harness.wait_for_vote(slot);
    assert_eq!(harness.node(slot).status().node, before);
}

#[test]
fn an_in_memory_member_can_restart_while_the_others_become_durable() {
    let mut harness = Harness::initialized(3);
    for (slot, memory) in [(1, Memory::Log), (2, Memory::Log), (0, Memory::Nothing)] {
        harness.wait_for_agreement();
        harness.kill(slot);
        harness.memory = memory;
        harness.restart(slot);
        harness.wait_for_vote(slot);
    }
}

#[test]
fn a_member_that_is_converted_to_in_memory_mode_is_reported() {
    let mut harness = Harness::with(3, Memory::Log);
    harness.init(false).unwrap();
    harness.wait_for_agreement();
    let slot = (harness.leader().0 + 1) % 3;
    harness.kill(slot);
    harness.memory = Memory::Marker;
    harness.restart(slot);
    harness.wait_for_vote(slot);
    wait_for_warning(&harness, &format!("Member n{slot} has no --data-dir"));
}

#[test]
fn an_unfit_leader_hands_over_and_is_no_transfer_target() {
    let harness = Harness::uninitialized(3);
    // The first founder becomes the first leader.
    for (slot, node) in harness.up().enumerate() {
        node.cluster.announce_client_port(port(if slot == 0 { &[] } else { &["--tls-cert"] }));
    }
    harness.init(false).unwrap();
    wait_for_warning(&harness, "Member n0 lacks --tls-cert");
    wait("another node is the leader, and stays it", || {
        let (leader, _) = harness.leader();
        let node = harness.node(leader);
        let transfer =
            || node.runtime.as_ref().unwrap().block_on(node.cluster.transfer_leadership(Some("n0")));
        leader != 0 && transfer().is_err_and(|why| why.contains("lacks --tls-cert"))
    });
}

#[test]
#[ignore = "slow: nodes compare their secrets every five seconds"]
fn a_leader_that_lacks_a_secret_of_the_majority_hands_over() {
    // It has missed a replacement, or the first pass of a rotation, or has reloaded a stale file before its election.
    for nodes in [["old", "old new", "new"], ["old", "old,new", "old,new"], ["new old", "new", "new"]] {
        for label in [CLIENT_SECRET, "secret of shop"] {
            let harness = start_with_secrets(label, &nodes);
            wait_for_warning(&harness, &format!("Member n0 lacks a value of the {label}"));
            wait("another node is the leader", || harness.leader().0 != 0);
        }
    }
}

#[test]
#[ignore = "slow: nodes compare their secrets every five seconds"]
fn a_leader_that_has_revoked_a_secret_first_stays_until_another_node_has_been_the_leader() {
    for label in [CLIENT_SECRET, "secret of shop"] {
        let harness = start_with_secrets(label, &["leaked"; 5]);
        let leader = harness.leader().0;
        let follower = |offset: usize| (leader + offset) % 5;
        announce(harness.node(leader), label, "new");
        // Each step needs another comparison, so the leader has had the time to act on the previous one.
        for (slot, values, expected) in
            [(1, "leaked", Disjoint), (1, "leaked,new", Partial), (2, "leaked,new", Partial)]
        {
            announce(harness.node(follower(slot)), label, values);
            wait("the leader has compared its secrets", || {
                let state = harness.node(leader).cluster.state().borrow().clone();
                let differences = state.secrets.get(&format!("n{}", follower(slot)));
                differences.is_some_and(|it| it.get(label) == Some(&expected))
            });
            assert_eq!(harness.leader().0, leader, "{label}");
        }

        let (node, problem) = (harness.node(leader), format!("Member n{leader} lacks"));
        let is_reported = || node.cluster.misconfigured_members().iter().any(|it| it.starts_with(&problem));
        assert!(!is_reported());
        eventually("a transfer", || transfer(node).ok());
        wait(&problem, is_reported);
    }
}

#[test]
#[ignore = "slow: nodes compare their secrets every five seconds"]
fn a_requested_transfer_prefers_a_sound_node_that_rejects_a_revoked_secret() {
    let harness = start_with_secrets(CLIENT_SECRET, &["old,new"; 3]);
    let leader = harness.leader().0;
    // Without a preference, the member with the lower ID would be chosen.
    let successor = if leader == 2 { 1 } else { 2 };
    for slot in [leader, successor] {
        announce(harness.node(slot), CLIENT_SECRET, "new");
    }
    wait("the nodes have compared their secrets", || {
        harness.up().all(|node| {
            let differing =
                node.cluster.state().borrow().secrets.values().filter(|it| !it.is_empty()).count();
            differing > 0 && node.cluster.misconfigured_members().is_empty()
        }) && harness.node(leader).cluster.state().borrow().secrets.get(&format!("n{successor}"))
            == Some(&[].into())
    });
    assert_eq!(eventually("a transfer", || transfer(harness.node(leader)).ok()), format!("n{successor}"));
}

fn transfer(node: &Node) -> Result<String, String> {
    node.runtime.as_ref().unwrap().block_on(node.cluster.transfer_leadership(None))
}

/// Starts a cluster whose first node is the leader.
fn start_with_secrets(label: &str, nodes: &[&str]) -> Harness {
    let harness = Harness::uninitialized(nodes.len());
    for (node, versions) in harness.up().zip(nodes) {
        node.cluster.announce_client_port(port(&[]));
        announce(node, label, versions);
    }
    harness.init(false).unwrap();
    harness
}

/// Each space is a reload, and commas separate the values that are valid together.
fn announce(node: &Node, label: &str, versions: &str) {
    for values in versions.split(' ') {
        node.cluster
            .announce_secrets([(label.to_owned(), values.split(',').map(Vec::from).collect())].into());
    }
}
