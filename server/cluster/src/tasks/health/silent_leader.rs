//! Failover from a leader that is frozen or unreachable: an election as soon as the
//! [failure detector](crate::types::failure_detector) allows one.
//!
//! openraft would wait for up to another election timeout. The election starts with a pre-vote, so it fails as long
//! as the other followers receive the leader's heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::node::{Inner, Running};
use crate::transport::peers::Use;
use crate::types::calls::kind;
use crate::types::timing::Timing;

/// Followers start their elections this far apart, plus a round trip for the pre-vote, to avoid a split vote.
const STEP: Duration = Duration::from_millis(25);

/// Attempts per follower. The first fails if the other followers received the last heartbeat a little later.
const ATTEMPTS: usize = 2;

/// Generous, because a call that times out closes a connection that the next leader needs.
const PING_TIMEOUT: Duration = Duration::from_secs(30);

/// What this task needs from a follower's Raft node.
trait Follower {
    /// When the election timeout expires, if it is running.
    fn deadline(&self) -> Option<Instant>;

    /// This node's position among the voters other than the leader, and their number. `None` if it is not one
    /// of them, or an election has started.
    fn rank(&self) -> Option<(usize, usize)>;

    /// Returns when another member has responded, or all have failed.
    async fn ping(&self);

    async fn campaign(&self);
}

impl Follower for Running {
    fn deadline(&self) -> Option<Instant> {
        self.detector.deadline()
    }

    fn rank(&self) -> Option<(usize, usize)> {
        let leader = self.raft.server_metrics().borrow_watched().current_leader?;
        let voters = self.voters().into_iter().flatten().filter(|voter| *voter != leader);
        let voters = voters.collect::<BTreeSet<_>>();
        Some((voters.iter().position(|voter| *voter == self.node)?, voters.len()))
    }

    async fn ping(&self) {
        let calls = self.others().map(|(node, member)| {
            let peer = self.peers.connection(&member, node, Use::Heartbeats);
            peer.call(kind::HELLO, Vec::new(), Instant::now() + PING_TIMEOUT)
        });
        let mut calls = calls.collect::<FuturesUnordered<_>>();
        while let Some(Err(_)) = calls.next().await {}
    }

    async fn campaign(&self) {
        // This fails only if Raft has stopped.
        let _ = self.raft.trigger().elect(true).await;
    }
}

/// Runs until it is dropped.
pub(crate) async fn watch(inner: Arc<Inner>, running: Arc<Running>) {
    watch_lease(&*running, inner.config.timing).await;
}

async fn watch_lease(node: &impl Follower, timing: Timing) {
    let lease = timing.leader_lease();
    loop {
        let known = node.deadline();
        let is_silent = || node.deadline() == known;
        let deadline = known.unwrap_or_else(|| Instant::now() + lease);
        sleep_until(deadline).await;
        let rank = node.rank().filter(|_| is_silent());
        let steps = rank.into_iter().flat_map(|(rank, count)| (rank..).step_by(count));
        let mut round_trip = None;
        for step in steps.take(ATTEMPTS) {
            if step > 0 && round_trip.is_none() {
                let sent = Instant::now();
                let _ = timeout(timing.round_trip(), node.ping()).await;
                round_trip = Some(sent.elapsed().min(timing.round_trip()));
            }
            let step_time = STEP + round_trip.unwrap_or_default();
            let due = deadline + STEP / 4 + step_time * u32::try_from(step).unwrap_or(u32::MAX);
            sleep_until(due).await;
            // A process that was paused has not read the leader's messages yet.
            if !is_silent() || due.elapsed() > STEP || node.rank().is_none() {
                break;
            }
            node.campaign().await;
        }
        while is_silent() {
            sleep(lease).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    const LEASE: Duration = Duration::from_millis(500);

    struct Fake {
        rank: usize,
        round_trip: Duration,
        contact: Cell<Instant>,
        /// The time from the last contact to each campaign.
        campaigns: RefCell<Vec<Duration>>,
    }

    impl Follower for Fake {
        fn deadline(&self) -> Option<Instant> {
            Some(self.contact.get() + LEASE)
        }

        fn rank(&self) -> Option<(usize, usize)> {
            Some((self.rank, 2))
        }

        async fn ping(&self) {
            sleep(self.round_trip).await;
        }

        async fn campaign(&self) {
            self.campaigns.borrow_mut().push(self.contact.get().elapsed());
        }
    }

    /// Sends heartbeats, and runs `silence` after them. Returns the steps at which the node campaigned.
    async fn campaigns(rank: usize, round_trip: Duration, silence: impl Future<Output = ()>) -> Vec<u128> {
        let node =
            Fake { rank, round_trip, contact: Cell::new(Instant::now()), campaigns: RefCell::default() };
        let leader = async {
            for _ in 0..10 {
                sleep(LEASE * 9 / 10).await;
                node.contact.set(Instant::now());
            }
            silence.await;
            sleep(10 * LEASE).await;
        };
        tokio::select! {
            () = leader => {}
            () = watch_lease(&node, Timing::default()) => {}
        }
        let step_time = STEP + round_trip.min(Timing::default().round_trip());
        let step =
            |silence: &Duration| silence.checked_sub(LEASE).unwrap().as_millis() / step_time.as_millis();
        node.campaigns.borrow().iter().map(step).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn followers_campaign_in_turn_once_the_lease_has_expired() {
        // The last one stands for a follower that is unreachable too.
        for round_trip in [0, 1, 130, 60_000].map(Duration::from_millis) {
            assert_eq!(campaigns(0, round_trip, async {}).await, [0, 2]);
            assert_eq!(campaigns(1, round_trip, async {}).await, [1, 3]);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_was_paused_does_not_campaign() {
        for rank in 0..2 {
            assert!(campaigns(rank, Duration::ZERO, tokio::time::advance(2 * LEASE)).await.is_empty());
        }
    }
}
