//! Grows a standalone server to five nodes, shrinks it to three, and moves each of them.

use std::time::Instant;

use ticketing_chaos::{Cluster, ClusterBuilder, Host};

use crate::deployment::Deployment;
use crate::events::wait_renewals;
use crate::record::{ELECTION, EXCLUSIVE, KEYS, SEMAPHORE};

type Change = fn(&mut Cluster, &ClusterBuilder);

/// The services are configured with the address of `a` only.
const CHANGES: [(&str, Change); 6] = [
    ("1 -> 3", Cluster::convert),
    ("3 -> 5", |cluster, builder| {
        cluster.add_members(builder, &["d", "e"]);
        cluster.resize(Host(2));
    }),
    ("5 -> 3, without the leader", |cluster, _| {
        let removed = [Host(1), Host(2)];
        transfer(cluster, "b");
        cluster.remove_members(&removed);
        cluster.resize(Host(1));
        removed.into_iter().for_each(|host| cluster.wait_retired(host));
    }),
    ("move d, the leader", |cluster, builder| {
        transfer(cluster, "d");
        cluster.move_member(builder, Host(3));
    }),
    ("move e", |cluster, builder| cluster.move_member(builder, Host(4))),
    ("move a", |cluster, builder| {
        cluster.move_member(builder, Host(0));
        transfer(cluster, "a");
    }),
];

/// This service starts a client for each lock, and a new client needs a configured address that still works.
const SHORT_LIVED_CLIENTS: &str = "cli";

pub(crate) fn run(deployment: &mut Deployment) {
    let (start, domains) = (Instant::now(), deployment.servers.domains());
    for (name, change) in CHANGES {
        deployment.wait_progress(&KEYS);
        println!("{:6.1} s  {name}", start.elapsed().as_secs_f64());
        apply(deployment, change);
        assert_eq!(deployment.servers.domains(), domains, "the fencing domain changed");
    }
    deployment.wait_progress(&[ELECTION]);
    deployment.wait_progress_of(|name| name != SHORT_LIVED_CLIENTS, &KEYS);

    for key in [ELECTION, EXCLUSIVE] {
        let work = deployment.store.state().record.work.clone();
        let tokens: Vec<_> =
            work.iter().filter(|work| work.grant.key == key).map(|work| work.grant.token).collect();
        assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "tokens of {key}: {tokens:?}");
    }
}

/// Applies a change while each key has a pinned holder. The other permits circulate, so requests are in flight.
fn apply(deployment: &mut Deployment, change: Change) {
    deployment.settle(&KEYS);
    let mut pinned = deployment.pinned_work().into_iter().map(|index| deployment.work(index).grant);
    let permit = pinned.find(|grant| grant.key == SEMAPHORE).expect("a held permit");
    deployment.store.state().pinned.clear();
    deployment.store.state().unpin(|work| work.grant.key == SEMAPHORE && work.grant != permit);

    let owners = |deployment: &Deployment| [ELECTION, EXCLUSIVE].map(|key| deployment.servers.owners(key));
    let (held, before) = (deployment.pinned_work(), owners(deployment));
    deployment.servers.change(change);
    wait_renewals(deployment, Instant::now());
    deployment.confirm_held(&held);
    deployment.wait("every waiter to reattach", |deployment| {
        [ELECTION, EXCLUSIVE].iter().all(|key| deployment.servers.is_queue_attached(key))
    });
    assert_eq!(owners(deployment), before, "a holder or a queue position changed");
}

fn transfer(cluster: &Cluster, to: &str) {
    let leader = cluster.wait_leader();
    let (is_done, output) = cluster.run_admin(leader, &["transfer", to]);
    assert!(is_done, "transfer failed: {output}");
}
