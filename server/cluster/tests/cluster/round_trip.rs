//! Clusters with a high round-trip time between their nodes.

use std::time::Duration;

use ticketing_cluster::{Config, Timing};
use tokio::time::sleep;

use crate::link::{Linked, eventually};

async fn start_with_latency(one_way: u64, timing: Timing) -> Linked {
    Linked::start(Duration::from_millis(one_way), |config| Config { timing, ..config }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: opens connections with a high latency"]
async fn distant_followers_of_a_silent_leader_do_not_split_the_vote() {
    let cluster = start_with_latency(65, Timing::default()).await;
    cluster.leader().await;
    // Long enough to open a connection.
    sleep(Duration::from_secs(2)).await;
    let (epoch, leader) = cluster.leader().await;
    // Its proxy still accepts connections.
    cluster.nodes[leader].shutdown().await;
    let next = || cluster.nodes.iter().find_map(|node| node.state().borrow().epoch.filter(|it| *it > epoch));
    assert_eq!(eventually("another leader", next).await.term, epoch.term + 1);
}

/// The first transfer is the hard one: its target has never been a candidate.
async fn transfer_leadership(one_way: u64, timing: Timing) {
    let cluster = start_with_latency(one_way, timing).await;
    cluster.leader().await;
    // Long enough to open a connection.
    sleep(Duration::from_millis(20 * one_way)).await;
    let (epoch, leader) = cluster.leader().await;
    let target = (leader + 1) % 3;
    let name = ["a", "b", "c"][target];
    assert_eq!(cluster.nodes[leader].transfer_leadership(Some(name)).await.as_deref(), Ok(name));
    let (next, leader) = cluster.leader().await;
    assert_eq!((next.term, leader), (epoch.term + 1, target));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: opens connections with a high latency"]
async fn leadership_is_transferred_at_a_round_trip_time_of_130_ms() {
    transfer_leadership(65, Timing::default()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: opens connections with a high latency"]
async fn leadership_is_transferred_at_the_highest_round_trip_time() {
    transfer_leadership(245, Timing::of_round_trip(500).unwrap()).await;
}
