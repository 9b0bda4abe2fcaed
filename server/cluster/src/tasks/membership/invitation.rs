//! Tells a member that has lost its state where the leader is. After a resize, its `--cluster` may list only
//! former members, from which it would conclude that the cluster is lost.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::node::{Inner, Running};
use crate::types::calls::{encode, kind};

/// Interval between invitations, and the timeout of each.
const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, running: Arc<Running>) {
    loop {
        sleep(INTERVAL).await;
        let view = running.view();
        let is_serving = view.leader_term.is_some() && running.out_of_touch() < INTERVAL;
        let Some(leader) = view.nodes.get(&running.node).filter(|_| is_serving) else { continue };
        let absent = view.nodes.iter().filter(|(node, _)| !view.alive.contains(node));
        let calls = absent.map(|(_, member)| {
            inner.anonymous_peers.at_address(&member.peer).call(
                kind::INVITE,
                encode(leader),
                Instant::now() + INTERVAL,
            )
        });
        // Other tasks report unreachable members.
        join_all(calls).await;
    }
}
