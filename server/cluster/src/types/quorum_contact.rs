//! The verdict on whether this node has lost its quorum. The log, the alert, readiness and the status all report it.
//!
//! A node without contact has not necessarily lost its quorum: an election needs several fsyncs in a row, and no
//! leader sends heartbeats meanwhile. So the quorum counts as lost only if nothing else explains the silence.
//!
//! The failure detector's time would not do here, because saving this node's own vote advances it.

use std::time::Duration;

use tokio::time::Instant;

use crate::types::degradation::QUORUM_TIMEOUT;
use crate::types::timing::Timing;

/// The interval between two calls of [`QuorumContact::check`].
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A process that has not run a check for this long was paused.
const PAUSE: Duration = CHECK_INTERVAL.saturating_mul(2);

/// The time allowed for an election.
const ELECTION_TIME: Duration = Duration::from_secs(7);

/// The same while a quorum responds to probes. It covers an election on disks that are just short of stalled.
const SLOW_ELECTION_TIME: Duration = Duration::from_secs(30);

/// The state of a node's contact with a quorum, directly or through the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Quorum {
    /// The last contact is recent.
    #[default]
    InContact,
    /// There is no recent contact, but an election explains that, or this node's own disk or a pause of its process.
    Waiting,
    /// The quorum is unreachable, or fails to elect a leader.
    Lost,
}

/// The current state of a node, as far as it can explain a silence.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Evidence {
    /// The latest term that it has started to save. Only a quorum's pre-votes or a transfer start a term.
    pub(crate) term: u64,
    pub(crate) election_timeout: Duration,
    /// A follower that waits for its disk completes no append, which says nothing about the quorum.
    pub(crate) awaits_disk: bool,
    /// A leader that yields knows that it cannot commit, although a quorum responds.
    pub(crate) is_yielding: bool,
}

/// A node's last contact with a quorum in any role, and the events since then.
#[derive(Clone, Copy, Debug)]
pub(crate) struct QuorumContact {
    last: Instant,
    /// The last term in which the node was in contact.
    term: u64,
    /// When a check first found a later term.
    election_at: Option<Instant>,
    /// When a quorum last responded to probes.
    probed_at: Option<Instant>,
    /// When a check last found that the process had been paused.
    resumed_at: Option<Instant>,
    /// The time to regain contact after a pause. A call that has timed out meanwhile closes its connection.
    reconnect_time: Duration,
    checked_at: Instant,
    was_in_contact: bool,
    /// Only contact ends a confirmed loss.
    is_confirmed_lost: bool,
}

impl QuorumContact {
    pub(crate) fn new(started: Instant, timing: Timing) -> Self {
        Self {
            last: started,
            term: 0,
            election_at: None,
            probed_at: None,
            resumed_at: None,
            reconnect_time: timing.connect_time(),
            checked_at: started,
            was_in_contact: true,
            is_confirmed_lost: false,
        }
    }

    /// The time of the last contact; at first, that of the node's start.
    pub(crate) const fn last(&self) -> Instant {
        self.last
    }

    /// Records a contact in `term`. On the leader, `at` is when it sent the message that a quorum has acknowledged.
    pub(crate) fn record(&mut self, now: Instant, at: Instant, term: u64) {
        // The first acknowledgement of a slow election is already old, and does not complete that election.
        if at > self.last && now - at < QUORUM_TIMEOUT {
            (self.term, self.election_at) = (term, None);
        }
        self.last = self.last.max(at);
    }

    /// Records that a quorum has responded to probes, and so could elect a leader.
    pub(crate) const fn record_probes(&mut self, now: Instant) {
        self.probed_at = Some(now);
    }

    pub(crate) fn verdict(&self, now: Instant, evidence: Evidence) -> Quorum {
        let silence = now - self.last;
        if silence < QUORUM_TIMEOUT {
            return Quorum::InContact;
        }
        let is_within = |time: Option<Instant>, limit| time.is_some_and(|time| now - time < limit);
        let responds = is_within(self.probed_at, QUORUM_TIMEOUT)
            && !evidence.is_yielding
            && !fault!(ElectionCountsAsLoss);
        let is_electing = if evidence.term > self.term {
            now - self.election_at.unwrap_or(now) < if responds { SLOW_ELECTION_TIME } else { ELECTION_TIME }
        } else {
            // This node learns of a term only after the candidate has waited for its timeout, and saved its vote.
            responds && silence < evidence.election_timeout + ELECTION_TIME
        };
        let was_paused = (now - self.checked_at > PAUSE || is_within(self.resumed_at, self.reconnect_time))
            && silence < SLOW_ELECTION_TIME;
        if !self.is_confirmed_lost && (is_electing || was_paused || evidence.awaits_disk) {
            Quorum::Waiting
        } else {
            Quorum::Lost
        }
    }

    /// Returns whether a loss is confirmed. That pages an operator, so it takes two checks in a row without contact.
    /// A node that is not a member yet has no quorum to lose.
    pub(crate) fn check(&mut self, now: Instant, evidence: Evidence, is_member: bool) -> bool {
        if now - std::mem::replace(&mut self.checked_at, now) > PAUSE {
            self.resumed_at = Some(now);
        }
        if evidence.term > self.term {
            self.election_at.get_or_insert(now);
        }
        let verdict = if is_member { self.verdict(now, evidence) } else { Quorum::InContact };
        self.is_confirmed_lost = verdict == Quorum::Lost && !self.was_in_contact;
        self.was_in_contact = verdict == Quorum::InContact;
        self.is_confirmed_lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: u64 = u64::MAX;

    /// The milliseconds from the last contact until the loss is confirmed. `events` precedes each check.
    fn confirmed_after(events: impl Fn(u64, Instant, &mut QuorumContact) -> Option<Evidence>) -> u64 {
        let start = Instant::now();
        let mut contact = QuorumContact::new(start, Timing::default());
        let is_confirmed = |&ms: &u64| {
            let now = start + Duration::from_millis(ms);
            events(ms, now, &mut contact).is_some_and(|evidence| contact.check(now, evidence, true))
        };
        (500..60_000).step_by(500).find(is_confirmed).unwrap_or(NEVER)
    }

    #[test]
    fn an_election_defers_the_loss_for_longer_while_a_quorum_responds() {
        for (first_term_at, responds_until, is_yielding, expected) in [
            (NEVER, 0, false, 2_500),
            (NEVER, 3_000, false, 5_000),
            (NEVER, NEVER, false, 7_500),
            (NEVER, NEVER, true, 2_500),
            (1_000, 0, false, 8_000),
            (1_000, 10_000, false, 12_000),
            (5_000, NEVER, false, 35_000),
        ] {
            let after = confirmed_after(|ms, now, contact| {
                if ms <= responds_until {
                    contact.record_probes(now);
                }
                // Further terms must not restart the allowance.
                let term = if ms >= first_term_at { ms } else { 0 };
                Some(Evidence {
                    term,
                    election_timeout: Duration::from_millis(500),
                    is_yielding,
                    awaits_disk: false,
                })
            });
            assert_eq!(after, expected, "{first_term_at} {responds_until} {is_yielding}");
        }
    }

    #[test]
    fn only_a_recent_contact_completes_an_election() {
        for (age_ms, expected) in [(0, 5_500), (2_500, 7_500)] {
            let after = confirmed_after(|ms, now, contact| {
                if ms == 3_000 {
                    contact.record(now, now - Duration::from_millis(age_ms), 1);
                }
                Some(Evidence { term: 1, ..Evidence::default() })
            });
            assert_eq!(after, expected);
        }
    }

    #[test]
    fn a_node_does_not_blame_the_quorum_for_its_own_disk_or_pause() {
        assert_eq!(
            confirmed_after(|ms, _, _| Some(Evidence { awaits_disk: ms < 40_000, ..Evidence::default() })),
            40_000
        );
        assert_eq!(confirmed_after(|ms, _, _| (ms >= 9_000).then(Evidence::default)), 10_000);
        assert_eq!(confirmed_after(|ms, _, _| ms.is_multiple_of(1_500).then(Evidence::default)), 30_000);
    }

    #[test]
    fn a_paused_node_has_the_time_to_reconnect_to_distant_peers() {
        let (start, timing) = (Instant::now(), Timing::widest());
        let (mut contact, resumed) = (QuorumContact::new(start, timing), start + 2 * QUORUM_TIMEOUT);
        let lost_at = (0..100)
            .map(|checks| resumed + checks * CHECK_INTERVAL)
            .find(|&now| contact.check(now, Evidence::default(), true));
        assert_eq!(lost_at, Some(resumed + Duration::from_millis(3_500)));
    }

    #[test]
    fn only_contact_ends_a_confirmed_loss() {
        let mut now = Instant::now();
        let mut contact = QuorumContact::new(now, Timing::default());
        for _ in 0..5 {
            now += CHECK_INTERVAL;
            contact.check(now, Evidence::default(), true);
        }
        let election = Evidence { term: 1, ..Evidence::default() };
        assert_eq!(contact.verdict(now, election), Quorum::Lost);
        contact.record(now, now, 1);
        assert_eq!(contact.verdict(now, election), Quorum::InContact);
        assert!(!contact.check(now, election, true));
    }
}
