//! Decides how long a node waits for its leader before it requests or grants a pre-vote.
//!
//! The timeout is twice the longest recent silence. An election that a timeout has caused therefore doubles it, so
//! a cluster in which every leader is too slow settles after a few terms, whatever the cause. It is at least the
//! leader lease, at most [`MAX_TIMEOUT`], and decays while the leader is prompt.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Three timeouts in a row fit in the 15 s outage that a default `hold` survives.
const MAX_TIMEOUT: Duration = Duration::from_secs(4);

/// The time constant of the decay, which halves the timeout in about 10 s.
const DECAY: Duration = Duration::from_secs(15);

/// Rivals that keep campaigning without an election cannot win, and must not starve the node that can.
const MAX_RIVALS: u8 = 8;

/// The failure detector of one node.
#[derive(Debug)]
pub(crate) struct FailureDetector {
    lease: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// `None` at startup, and once the leader is known to have exited.
    last_contact: Option<Instant>,
    timeout: Duration,
    /// The pre-votes granted to lower node IDs since the last contact.
    rivals: u8,
    /// This node requests no pre-votes before this time.
    deferred_until: Option<Instant>,
    /// The highest term in any response to a pre-vote.
    reported_term: u64,
    /// The timeout does not expire before this time.
    min_deadline: Option<Instant>,
}

impl FailureDetector {
    pub(crate) const fn new(lease: Duration) -> Self {
        Self {
            lease,
            state: Mutex::new(State {
                last_contact: None,
                timeout: lease,
                rivals: 0,
                deferred_until: None,
                reported_term: 0,
                min_deadline: None,
            }),
        }
    }

    /// Records a message from the leader or from a candidate that gets this node's vote. On the leader, records
    /// an acknowledgement by a quorum.
    pub(crate) fn contact(&self, now: Instant) {
        let mut state = self.lock();
        state.rivals = 0;
        let Some(last) = state.last_contact.replace(now) else { return };
        // The length of an outage says nothing about the speed of the next leader.
        let silence = (now - last).min(state.timeout);
        if state.timeout > self.lease || 2 * silence > self.lease {
            let decayed = state.timeout.mul_f64(1.0 - silence.div_duration_f64(DECAY));
            state.timeout = self.limit(decayed.max(2 * silence));
        }
    }

    /// Records that a vote took `save_time` to persist. The next message of the election waits for another node's
    /// disk, which is probably as slow, and may have a write in flight.
    pub(crate) fn vote_saved(&self, now: Instant, save_time: Duration) {
        let mut state = self.lock();
        state.last_contact = Some(now);
        state.timeout = self.limit(state.timeout.max(self.lease + 2 * save_time));
    }

    /// Records the term in a response to a pre-vote. If the vote in a rejection is higher, Raft saves it as its own.
    pub(crate) fn term_reported(&self, term: u64) {
        let mut state = self.lock();
        state.reported_term = state.reported_term.max(term);
    }

    /// Whether a response has reported this term. A vote in it then proves no contact with its candidate.
    pub(crate) fn is_reported(&self, term: u64) -> bool {
        term <= self.lock().reported_term && !fault!(ReportedVoteCountsAsContact)
    }

    /// Like [`Self::vote_saved`], for a vote in a reported term. That election may have failed seconds ago, and another
    /// whole timeout would block the next one. This node therefore waits only as long as a current election needs.
    pub(crate) fn reported_vote_saved(&self, now: Instant, save_time: Duration) {
        self.lock().min_deadline = Some(now + self.limit(self.lease + 2 * save_time));
    }

    /// Expires the timeout. If the leader is alive after all, its next message restarts it.
    pub(crate) fn leader_exited(&self) {
        let mut state = self.lock();
        (state.last_contact, state.min_deadline) = (None, None);
    }

    /// When the timeout expires, unless there is no leader to wait for.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let state = self.lock();
        state.last_contact.map(|contact| contact + state.timeout).max(state.min_deadline)
    }

    pub(crate) fn allows_election(&self, now: Instant) -> bool {
        self.deadline().is_none_or(|deadline| deadline <= now)
    }

    /// Leaves the elections before `until` to the other nodes. This node still votes in them.
    pub(crate) fn defer_campaigns(&self, until: Instant) {
        self.lock().deferred_until = Some(until);
    }

    pub(crate) fn allows_campaign(&self, now: Instant) -> bool {
        self.allows_election(now) && self.lock().deferred_until.is_none_or(|until| until <= now)
    }

    /// Records a pre-vote that this node has granted to one with a lower ID.
    pub(crate) fn saw_rival(&self) {
        let mut state = self.lock();
        state.rivals = MAX_RIVALS.min(state.rivals + 1);
    }

    /// A node withdraws its pre-vote if this grows meanwhile. Two candidates whose requests cross would split the
    /// vote, which costs seconds on slow disks, so the one with the lower ID proceeds.
    pub(crate) fn rivals(&self) -> u8 {
        self.lock().rivals
    }

    /// The current election timeout.
    pub(crate) fn timeout(&self) -> Duration {
        self.lock().timeout
    }

    /// By how much the timeout exceeds its minimum.
    pub(crate) fn backoff(&self) -> Duration {
        self.timeout().saturating_sub(self.lease)
    }

    fn limit(&self, timeout: Duration) -> Duration {
        if fault!(FixesElectionTimeout) { self.lease } else { timeout.min(MAX_TIMEOUT).max(self.lease) }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No update can leave the state inconsistent.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Duration = Duration::from_millis(500);

    /// The timeout after these silences, all in milliseconds.
    fn timeout_after(silences: impl IntoIterator<Item = u64>) -> u128 {
        let (detector, mut now) = (FailureDetector::new(LEASE), Instant::now());
        detector.contact(now);
        for silence in silences {
            now += Duration::from_millis(silence);
            detector.contact(now);
        }
        (detector.deadline().unwrap() - now).as_millis()
    }

    #[test]
    fn each_timeout_doubles_the_next_one_up_to_the_limit() {
        assert_eq!(
            [0, 1, 2, 3, 9].map(|count| timeout_after(vec![60_000; count])),
            [500, 1000, 2000, 4000, 4000]
        );
    }

    #[test]
    fn a_reported_vote_delays_an_election_only_for_the_lease_and_two_writes() {
        let (detector, start) = (FailureDetector::new(LEASE), Instant::now());
        let at = |secs| start + Duration::from_secs(secs);
        [0, 10, 20, 30].into_iter().for_each(|secs| detector.contact(at(secs)));
        detector.term_reported(7);
        detector.term_reported(6);
        assert!(detector.is_reported(7) && !detector.is_reported(8));

        detector.reported_vote_saved(at(31), Duration::ZERO);
        assert_eq!(detector.deadline(), Some(at(30) + MAX_TIMEOUT));
        detector.reported_vote_saved(at(40), Duration::from_secs(1));
        assert_eq!(detector.deadline(), Some(at(42) + LEASE));
        detector.leader_exited();
        assert_eq!(detector.deadline(), None);
    }

    #[test]
    fn rivals_that_never_win_stop_counting_until_the_next_contact() {
        let detector = FailureDetector::new(LEASE);
        (0..1000).for_each(|_| detector.saw_rival());
        assert_eq!(detector.rivals(), MAX_RIVALS);
        detector.contact(Instant::now());
        detector.saw_rival();
        assert_eq!(detector.rivals(), 1);
    }

    #[test]
    fn the_timeout_decays_only_while_the_leader_is_prompt() {
        let after_outages = |silence, count| timeout_after([vec![60_000; 3], vec![silence; count]].concat());
        assert_eq!(after_outages(100, 320), 500);
        assert_eq!(after_outages(700, 1000), 1400);
    }
}
