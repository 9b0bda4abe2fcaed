//! When a node misses the majority of its cluster: it says so, and finds out whether the
//! majority is only out of reach, or has lost its memory. Then this identity has ended:
//! nothing that this cluster knew can be relied upon, and nothing brings it back.

mod disk;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ticketing_peer::{CallError, Refusal};
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use crate::node::{Inner, Running};
use crate::transport::hello::hello;
use crate::types::calls::Hello;
use crate::types::cluster_state::Stage;
use crate::types::degradation::{Degradation, QUORUM_TIMEOUT};
use crate::types::raft::{Member, NodeId};

/// Between two looks.
const INTERVAL: Duration = Duration::from_millis(500);

/// Watches the quorum and the disk until it is dropped.
pub(crate) async fn watch(inner: Arc<Inner>, running: Arc<Running>) {
    tokio::join!(
        report(&inner, &running),
        detect_lost_state(&inner, &running),
        disk::watch(&inner, &running)
    );
}

/// Reports [`Degradation::QuorumLost`] while the quorum is unreachable.
async fn report(inner: &Inner, running: &Running) {
    let mut was_unreachable = false;
    loop {
        sleep(INTERVAL).await;
        let is_unreachable = matches!(inner.stage(), Stage::Member | Stage::QuorumLost)
            && running.out_of_touch() >= QUORUM_TIMEOUT;
        // Twice in a row: a process that was paused has not read its messages yet, and a leader that has
        // just stepped down has not heard from its successor.
        let is_lost = std::mem::replace(&mut was_unreachable, is_unreachable) && is_unreachable;
        // A follower that waits for its disk completes no append, which says nothing about the quorum.
        if is_lost && running.log.io().is_pending_for(QUORUM_TIMEOUT) {
            continue;
        }
        if inner.set_degraded(Degradation::QuorumLost, is_lost) {
            if is_lost {
                warn!(
                    "quorum lost, no majority of the nodes is in reach: nothing is granted, released or expired until one is"
                );
            } else {
                info!("quorum restored, a majority of the nodes is in reach again");
            }
        }
    }
}

/// Finds out whether an unreachable quorum has lost its state.
async fn detect_lost_state(inner: &Inner, running: &Running) {
    loop {
        let asleep = Instant::now();
        sleep(INTERVAL).await;
        if asleep.elapsed() > 2 * INTERVAL {
            // This process was held up itself: what the others have said meanwhile lies unread.
            sleep(INTERVAL).await;
        }
        let stage = inner.stage();
        let is_in_touch = running.out_of_touch() < QUORUM_TIMEOUT;
        let majority = if is_in_touch { Majority::Lives } else { look(inner, running).await };
        match (stage, majority) {
            (Stage::Member, Majority::Lost) => {
                error!(
                    identity = %running.identity,
                    "the memory of a majority of this cluster is lost: it has ended. Nothing brings it back; \
                     `ticketing-server init --new-identity` begins a new one"
                );
                inner.update_state(|state| {
                    state.stage = Stage::QuorumLost;
                    state.epoch = None;
                });
            }
            // Slots that were filled again one after the other look like lost ones to a node that
            // was cut off meanwhile.
            (Stage::QuorumLost, Majority::Lives) => {
                warn!(identity = %running.identity, "this cluster has not ended: a majority of it lives");
                inner.update_state(|state| state.stage = Stage::Member);
            }
            _ => {}
        }
    }
}

/// What is known of the majority at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Majority {
    /// It remembers.
    Lives,
    /// It has forgotten everything.
    Lost,
    /// Too few answer.
    Unknown,
}

/// What is known of a voter at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Voter {
    /// It answers; or another node does in its slot, which a majority has put there
    /// since this one last heard of it.
    Remembers,
    /// Its slot is filled by a process that knows nothing, or by one without a vote.
    Gone,
    /// Nobody answers.
    Silent,
}

impl Majority {
    /// Of one configuration, or of two while one replaces the other: both must agree then.
    fn of(configs: &[BTreeSet<NodeId>], voter: impl Fn(NodeId) -> Voter) -> Self {
        let most = |config: &BTreeSet<NodeId>, state| {
            config.iter().filter(|&&node| voter(node) == state).count() > config.len() / 2
        };
        if configs.iter().any(|config| most(config, Voter::Gone)) {
            Self::Lost
        } else if configs.iter().all(|config| most(config, Voter::Remembers)) {
            Self::Lives
        } else {
            Self::Unknown
        }
    }
}

/// Asks all voters at the same time: what one of them was a while ago says nothing about a
/// majority.
async fn look(inner: &Inner, running: &Running) -> Majority {
    let configs = running.voters();
    if configs.iter().all(BTreeSet::is_empty) {
        // A founder to which the log has not come yet knows the others by their slots alone.
        for (_, slot) in inner.others() {
            heed(running, &hello(&running.peers.anybody_at(&slot.peer)).await);
        }
        return Majority::Unknown;
    }
    let voters = configs.iter().flatten().copied().collect::<BTreeSet<_>>();
    let asked = voters.into_iter().map(|node| async move { (node, ask(inner, running, node).await) });
    let answers = join_all(asked).await;
    let answer = |node| answers.iter().find(|(other, _)| *other == node).map(|(_, answer)| *answer);
    Majority::of(&configs, |node| answer(node).unwrap_or(Voter::Silent))
}

async fn ask(inner: &Inner, running: &Running, node: NodeId) -> Voter {
    if node == running.node {
        return Voter::Remembers;
    }
    let Some(member) = running.member(node) else { return Voter::Silent };
    if inner.member().as_ref() == Some(&member) {
        // This process fills its slot, and waits for its vote.
        return Voter::Gone;
    }
    if heed(running, &hello(&running.peers.to(&member, node)).await) {
        return Voter::Silent;
    }
    match hello(&inner.anonymous_peers.anybody_at(&member.peer)).await {
        Ok(hello) => running.judge(node, &member, &hello),
        Err(_) => Voter::Silent,
    }
}

impl Running {
    /// What it means for a voter that this process answers in its slot.
    fn judge(&self, node: NodeId, member: &Member, hello: &Hello) -> Voter {
        if hello.member.as_ref().is_none_or(|other| other.slot != member.slot) {
            return Voter::Silent;
        }
        let is_colleague = hello.cluster == u128::from_be_bytes(self.identity.0);
        let waits_for_its_vote =
            hello.node != node && self.state_machine.registry(|registry| registry.is_replacement(hello.node));
        if is_colleague && !waits_for_its_vote { Voter::Remembers } else { Voter::Gone }
    }
}

/// Whether a peer says that the slot of this node has gone to another one; then it ends.
fn heed(running: &Running, answer: &Result<Hello, CallError>) -> bool {
    // It may be told so over a connection from before as well as at a new one.
    let is_retired =
        matches!(answer, Err(CallError::Refused(Refusal::Retired)) | Ok(Hello { retired: true, .. }));
    if is_retired {
        running.superseded.notify_one();
    }
    is_retired
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_at_one_moment_says_anything() {
        use Voter::{Gone, Remembers, Silent};
        let configs = [BTreeSet::from([1, 2, 3, 4, 5])];
        let judge =
            |voters: [Voter; 5]| Majority::of(&configs, |node| voters[usize::try_from(node).unwrap() - 1]);
        assert_eq!(judge([Remembers, Gone, Gone, Gone, Silent]), Majority::Lost);
        assert_eq!(judge([Remembers, Gone, Gone, Silent, Silent]), Majority::Unknown);
        assert_eq!(judge([Remembers, Gone, Gone, Remembers, Remembers]), Majority::Lives);
        assert_eq!(judge([Remembers, Remembers, Silent, Silent, Silent]), Majority::Unknown);
    }

    #[test]
    fn of_two_configurations_each_must_have_a_majority() {
        let configs = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 9])];
        let judge = |gone: &[NodeId]| {
            let voter = |node| if gone.contains(&node) { Voter::Gone } else { Voter::Remembers };
            Majority::of(&configs, voter)
        };
        assert_eq!(judge(&[2, 3]), Majority::Lost);
        assert_eq!(judge(&[2, 9]), Majority::Lost);
        assert_eq!(judge(&[3, 9]), Majority::Lives);
    }
}
