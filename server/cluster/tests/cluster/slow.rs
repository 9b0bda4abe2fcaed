//! Clusters in which one follower is slower than the load.

use std::time::Duration;

use bytes::Bytes;
use ticketing_chaos::Direction::{Downstream, Upstream};
use ticketing_cluster::Config;
use ticketing_engine::Epoch;
use tokio::sync::oneshot;

use crate::link::{Linked, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_follower_does_not_pin_the_log_and_catches_up() {
    const LOG_MEMORY: usize = 64 << 10;
    const ENTRY: usize = 32 << 10;
    const TOTAL: usize = 24 << 20;
    let cluster = Linked::start(Duration::ZERO, |config| Config { log_memory: LOG_MEMORY, ..config }).await;
    let link = &cluster.links[(cluster.leader().await.1 + 1) % 3];
    // Fast enough that no append times out, which would also release the log.
    link.rate(Upstream, Some(500_000));
    let record = Bytes::from(vec![0; ENTRY]);
    for _ in 0..TOTAL / ENTRY {
        // A batch of a past epoch is replicated, but has no effect.
        let (sender, outcome) = oneshot::channel();
        let (epoch, leader) = cluster.leader().await;
        let on_outcome = |outcome| sender.send(outcome).unwrap();
        cluster.nodes[leader].propose(Epoch { run: 0, ..epoch }, 1, record.clone(), on_outcome).await;
        outcome.await.unwrap();
    }
    let is_bounded =
        || cluster.nodes.iter().all(|node| node.status().log_bytes <= (8 * LOG_MEMORY + 2 * ENTRY) as u64);
    eventually("the logs are purged", || is_bounded().then_some(())).await;
    assert!(
        link.passed(Upstream) + link.passed(Downstream) < TOTAL as u64,
        "the leader retained every entry for the follower"
    );

    link.rate(Upstream, None);
    let applied = || cluster.nodes.iter().map(|node| node.status().applied);
    let last = applied().max();
    eventually("the follower catches up", || (applied().min() >= last).then_some(())).await;
}
