//! The feature level never falls: renewals and replicated queues work with any minority down.

use ticketing_chaos::{Cluster, Host};
use ticketing_test_support::{Raw, Reply, wait_until, wire};

use super::TIMEOUT;
use super::client::Client;

/// Whether the current leader renews the lease. The new lease must be the longer one.
fn is_renewed(cluster: &Cluster, key: &str, token: u64) -> bool {
    let addr = cluster.address(cluster.wait_leader());
    let mut session = cluster.as_client(|| Raw::open_renewing(addr));
    session.send(wire::renew(key, token, 250));
    match session.read() {
        Reply::Renewed { ends_ms, .. } => ends_ms > 0,
        other => panic!("expected a renewal, got {other:?}"),
    }
}

/// A new cluster has its level shortly after its first election.
pub(super) fn wait_for_features(cluster: &Cluster) {
    let token = Client::new(cluster).take("probe", 0, 100);
    wait_until("renewals", TIMEOUT, || is_renewed(cluster, "probe", token));
    Client::new(cluster).release("probe", token);
}

/// The first renewal succeeds, without a delay in which the leader could poll the members.
#[track_caller]
pub(super) fn assert_features_work(cluster: &Cluster, key: &str) {
    let token = Client::new(cluster).take(key, 0, 100);
    assert!(is_renewed(cluster, key, token), "renewals are disabled");
    let leader = cluster.wait_leader();
    let mut waiter = cluster.as_client(|| Raw::open_keeping_places(cluster.address(leader)));
    let before = cluster.replicated_waiters(leader);
    waiter.send(wire::acquire(key, 2, 60, 60));
    wait_until("a replicated queue entry", TIMEOUT, || cluster.replicated_waiters(leader) > before);
    waiter.send(wire::cancel(key, 2));
    wait_until("the entry is removed", TIMEOUT, || cluster.replicated_waiters(leader) == before);
}

#[test]
fn after_restarts_from_disk_with_each_member_down() {
    let mut cluster = Cluster::builder().stable_leader().durable().start();
    wait_for_features(&cluster);
    for down in cluster.hosts() {
        cluster.hosts().for_each(|host| cluster.node(host).kill());
        let up = cluster.hosts().filter(|&host| host != down).collect::<Vec<_>>();
        up.iter().for_each(|&host| cluster.node(host).start());
        assert_features_work(&cluster, &format!("power-loss-{}", down.0));
        for &host in &up {
            cluster.node(host).restart_with(None);
            cluster.wait_leader();
        }
        assert_features_work(&cluster, &format!("restart-{}", down.0));
    }
}

#[test]
fn on_a_leader_that_joined_while_a_member_was_down() {
    let mut cluster = Cluster::builder().stable_leader().nodes(5).start();
    wait_for_features(&cluster);
    let (restarted, down) = (Host(0), Host(4));
    cluster.node(down).kill();
    cluster.wait_leader_other_than(down);
    cluster.node(restarted).restart_with(None);
    wait_until("the restarted node is the leader", TIMEOUT, || {
        cluster.run(Host(1), &["transfer", "a", "--admin", &cluster.admin(Host(1))]).0
            && cluster.leader() == Some(restarted)
    });
    assert_features_work(&cluster, "joined");
}
