use std::cell::RefCell;

use tokio::time::Instant;

use super::*;

const COMMIT: Duration = Duration::from_millis(2);
const MAX_DELAY: Duration = Duration::from_millis(500);

/// A leader with the followers 2 and 3. Follower 2 persists nothing from `fails_at` on, which is how a crash,
/// a pause, a partition and a stalled disk all appear.
struct FakeLeader {
    fails_at: Instant,
    /// When each entry was appended.
    log: RefCell<Vec<Instant>>,
    transferred_to: RefCell<Option<NodeId>>,
}

impl Consensus for FakeLeader {
    fn next_index(&self) -> u64 {
        self.log.borrow().len() as u64
    }

    async fn append_blank(&self) -> bool {
        self.log.borrow_mut().push(Instant::now());
        sleep(COMMIT).await;
        true
    }

    fn followers_with(&self, index: u64) -> Vec<NodeId> {
        let log = self.log.borrow();
        match log.get(usize::try_from(index).unwrap()).filter(|appended| appended.elapsed() >= COMMIT) {
            None => vec![],
            Some(&appended) if appended < self.fails_at => vec![2, 3],
            Some(_) => vec![3],
        }
    }

    async fn transfer_to(&self, node: NodeId) {
        self.transferred_to.borrow_mut().get_or_insert(node);
    }
}

/// Runs a transfer whose clients take 600 ms to drain. Returns its target, and for how many milliseconds
/// follower 2 was announced.
async fn transfer(candidates: &[NodeId], fails_after_ms: u64) -> (Option<NodeId>, u64) {
    let fails_at = Instant::now() + Duration::from_millis(fails_after_ms);
    let leader = FakeLeader { fails_at, log: RefCell::default(), transferred_to: RefCell::default() };
    let handover = Handover::default();
    let (mut draining_ms, mut announced_ms) = (0, 0);
    let server = async {
        for _ in 0..3000 {
            let successor = *handover.successor.borrow();
            announced_ms += u64::from(successor == Some(2));
            draining_ms = if successor.is_some() { draining_ms + 1 } else { 0 };
            if draining_ms == 600 {
                handover.drained.notify_waiters();
            }
            sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::select! {
        () = keep_transferring(&leader, &handover, MAX_DELAY, || candidates.to_vec()) => {}
        () = server => {}
    }
    assert_eq!(*handover.successor.borrow(), None, "cancellation withdraws the announcement");
    (leader.transferred_to.take(), announced_ms)
}

#[tokio::test(start_paused = true)]
async fn the_oldest_healthy_member_is_preferred() {
    assert_eq!(transfer(&[3, 2], 10_000).await.0, Some(2));
    assert_eq!(transfer(&[3], 10_000).await, (Some(3), 0));
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_cannot_persist_is_never_announced() {
    assert_eq!(transfer(&[2, 3], 0).await, (Some(3), 0));
    assert_eq!(transfer(&[2], 0).await, (None, 0));
}

#[tokio::test(start_paused = true)]
async fn only_the_last_candidate_is_awaited_for_an_election_timeout() {
    for (candidates, waits) in [(&[2, 3][..], false), (&[2], true)] {
        let start = Instant::now();
        let leader =
            FakeLeader { fails_at: start, log: RefCell::default(), transferred_to: RefCell::default() };
        probe(&leader, candidates, MAX_DELAY).await;
        assert_eq!(start.elapsed() >= MAX_DELAY, waits);
    }
}

#[tokio::test(start_paused = true)]
async fn a_target_that_fails_during_the_drain_is_withdrawn() {
    for fails_after_ms in (1..550).step_by(60) {
        for (candidates, expected) in [(&[2][..], None), (&[2, 3], Some(3))] {
            let (target, announced_ms) = transfer(candidates, fails_after_ms).await;
            assert_eq!(target, expected, "failure after {fails_after_ms} ms");
            assert!(announced_ms <= fails_after_ms + 560, "announced for {announced_ms} ms");
        }
    }
}
