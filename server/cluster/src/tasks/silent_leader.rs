//! Failover from a leader that is frozen or unreachable: an election as soon as its lease has expired.
//!
//! openraft would wait for another election timeout. That wait cannot save a leader that was only briefly silent,
//! because a leader whose lease has lapsed suspends its heartbeats for longer. The election starts with a
//! pre-vote, so it fails as long as the other followers hear from the leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep, sleep_until};

use crate::node::{Inner, Running, lock};

/// Followers start their elections this far apart, to avoid a split vote.
const STEP: Duration = Duration::from_millis(25);

/// Attempts per follower. The first fails if the other followers heard from the leader a little later.
const ATTEMPTS: usize = 2;

/// What this task needs from a follower's Raft node.
trait Follower {
    fn last_leader_contact(&self) -> Instant;

    /// This node's position among the voters other than the leader, and their number. `None` if it is not one
    /// of them, or an election has started.
    fn rank(&self) -> Option<(usize, usize)>;

    async fn campaign(&self);
}

impl Follower for Running {
    fn last_leader_contact(&self) -> Instant {
        *lock(&self.last_leader_contact)
    }

    fn rank(&self) -> Option<(usize, usize)> {
        let leader = self.raft.server_metrics().borrow_watched().current_leader?;
        let voters = self.voters().into_iter().flatten().filter(|voter| *voter != leader);
        let voters = voters.collect::<BTreeSet<_>>();
        Some((voters.iter().position(|voter| *voter == self.node)?, voters.len()))
    }

    async fn campaign(&self) {
        // This fails only if Raft has stopped.
        let _ = self.raft.trigger().elect(true).await;
    }
}

/// Runs until it is dropped.
pub(crate) async fn watch(inner: Arc<Inner>, running: Arc<Running>) {
    watch_lease(&*running, inner.config.timing.leader_lease()).await;
}

async fn watch_lease(node: &impl Follower, lease: Duration) {
    loop {
        let contact = node.last_leader_contact();
        let is_silent = || node.last_leader_contact() == contact;
        sleep_until(contact + lease).await;
        let steps = node.rank().into_iter().flat_map(|(rank, count)| (rank..).step_by(count));
        for step in steps.take(ATTEMPTS) {
            let due = contact + lease + STEP / 4 + STEP * u32::try_from(step).unwrap_or(u32::MAX);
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
        contact: Cell<Instant>,
        /// The time from the last contact to each campaign.
        campaigns: RefCell<Vec<Duration>>,
    }

    impl Follower for Fake {
        fn last_leader_contact(&self) -> Instant {
            self.contact.get()
        }

        fn rank(&self) -> Option<(usize, usize)> {
            Some((self.rank, 2))
        }

        async fn campaign(&self) {
            self.campaigns.borrow_mut().push(self.contact.get().elapsed());
        }
    }

    /// Sends heartbeats, and runs `silence` after them. Returns the steps at which the node campaigned.
    async fn campaigns(rank: usize, silence: impl Future<Output = ()>) -> Vec<u128> {
        let node = Fake { rank, contact: Cell::new(Instant::now()), campaigns: RefCell::default() };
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
            () = watch_lease(&node, LEASE) => {}
        }
        let step = |silence: &Duration| silence.checked_sub(LEASE).unwrap().as_millis() / STEP.as_millis();
        node.campaigns.borrow().iter().map(step).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn followers_campaign_in_turn_once_the_lease_has_expired() {
        assert_eq!(campaigns(0, async {}).await, [0, 2]);
        assert_eq!(campaigns(1, async {}).await, [1, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_that_was_paused_does_not_campaign() {
        assert!(campaigns(0, tokio::time::advance(2 * LEASE)).await.is_empty());
    }
}
