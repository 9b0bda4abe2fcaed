//! Facts that a history establishes with certainty, indexed once for all rules.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::model::{Call, Event, History, Nanos, Op, Outcome, SECOND, Share};
use crate::rules::Rules;

pub(crate) struct Facts<'h> {
    pub(crate) history: &'h History,
    pub(crate) rules: Rules,
    /// Sorted by key, so that reports are deterministic.
    pub(crate) keys: BTreeMap<&'h str, KeyFacts<'h>>,
    /// Completed verifies, by the ID of the acquire that they refer to.
    pub(crate) verifies: HashMap<u64, Vec<&'h Op>>,
    pub(crate) end: Option<Nanos>,
    pub(crate) died: HashSet<u64>,
    forgot: Forgot,
    /// Sorted by return time, each with the highest token up to that point.
    greatest: Vec<(Nanos, Grant<'h>)>,
    /// Sorted by invocation time, each with the lowest token from that point on.
    least: Vec<(Nanos, u64)>,
}

#[derive(Default)]
pub(crate) struct KeyFacts<'h> {
    /// Sorted by token.
    pub(crate) grants: Vec<Grant<'h>>,
    /// Acquires that may have been granted without the client's knowledge.
    pub(crate) unobserved: Vec<Unobserved<'h>>,
    /// Releases that were at least partly sent, by token.
    pub(crate) releases: HashMap<u64, Releases<'h>>,
    /// All acquires, whatever their outcome.
    pub(crate) acquires: Vec<&'h Op>,
    pub(crate) observations: Vec<&'h Op>,
}

/// A grant that its client observed.
#[derive(Clone, Copy)]
pub(crate) struct Grant<'h> {
    /// The acquire.
    pub(crate) op: &'h Op,
    pub(crate) token: u64,
    /// When the client learned of it, from the acquire or from a verify.
    pub(crate) returned: Nanos,
    /// The end of the lease as the client sees it, or the time when the service lost its state, if earlier.
    pub(crate) ends: Nanos,
    /// The expiry that the client claims.
    pub(crate) claimed: Option<Nanos>,
    /// The length of the lease. For a campaign, this includes its renewals.
    pub(crate) lease: Nanos,
    /// `None` if the grant is exclusive.
    pub(crate) share: Option<Share>,
}

impl Grant<'_> {
    pub(crate) fn generation(&self) -> u64 {
        self.share.map_or(self.token, |share| share.generation)
    }

    pub(crate) fn slot(&self) -> u16 {
        self.share.map_or(0, |share| share.slot)
    }

    pub(crate) fn limit(&self) -> u16 {
        self.share.map_or(1, |share| share.limit)
    }
}

/// An acquire that may have been granted without the client's knowledge.
#[derive(Clone, Copy)]
pub(crate) struct Unobserved<'h> {
    pub(crate) op: &'h Op,
    /// The latest time at which it can have been granted.
    pub(crate) until: Nanos,
}

/// The releases of one grant.
#[derive(Default)]
pub(crate) struct Releases<'h> {
    pub(crate) ops: Vec<&'h Op>,
}

impl<'h> Releases<'h> {
    pub(crate) fn first_invoked(&self) -> Option<Nanos> {
        self.ops.iter().map(|op| op.invoked).min()
    }

    /// The release that ended the grant.
    pub(crate) fn confirmed(&self) -> Option<&'h Op> {
        self.ops.iter().copied().find(|op| op.outcome() == Some(Outcome::Released))
    }

    /// The earliest invocation of a release that may have ended the grant.
    pub(crate) fn may_have_ended_from(&self) -> Option<Nanos> {
        let surely_did_not = |op: &&&Op| op.outcome() == Some(Outcome::NotHeld { retried: false });
        self.ops.iter().filter(|op| !surely_did_not(op)).map(|op| op.invoked).min()
    }
}

impl<'h> Facts<'h> {
    /// Requires a well-formed history.
    pub(crate) fn of(history: &'h History, rules: Rules) -> Self {
        let mut facts = Self {
            history,
            rules,
            keys: BTreeMap::new(),
            verifies: HashMap::new(),
            end: None,
            died: HashSet::new(),
            forgot: Forgot::of(history),
            greatest: Vec::new(),
            least: Vec::new(),
        };
        for note in &history.notes {
            match note.event {
                Event::End => facts.end = Some(facts.end.map_or(note.from, |end: Nanos| end.min(note.from))),
                Event::Died { process } => {
                    facts.died.insert(process);
                }
                Event::Forgot | Event::SkippedTokens | Event::Stray { .. } | Event::Remark { .. } => {}
            }
        }
        for op in history.ops.iter().filter(|op| op.returned.is_some()) {
            if let Call::Verify { of } = op.call {
                facts.verifies.entry(of).or_default().push(op);
            }
        }
        for op in &history.ops {
            match op.call {
                Call::Acquire { lease_secs, .. } => facts.acquire(op, u64::from(lease_secs) * SECOND),
                Call::Release { token } if op.outcome() != Some(Outcome::NotSent) => {
                    let key = facts.keys.entry(&op.key).or_default();
                    key.releases.entry(token).or_default().ops.push(op);
                }
                Call::Observe => facts.keys.entry(&op.key).or_default().observations.push(op),
                Call::Release { .. } | Call::Verify { .. } => {}
            }
        }
        for key in facts.keys.values_mut() {
            key.grants.sort_by_key(|grant| (grant.token, grant.returned));
        }
        facts.order_tokens();
        facts
    }

    fn order_tokens(&mut self) {
        let mut greatest: Vec<_> = self.grants().map(|grant| (grant.returned, *grant)).collect();
        greatest.sort_by_key(|(returned, _)| *returned);
        let mut before: Option<Grant<'h>> = None;
        for (_, grant) in &mut greatest {
            *grant = before.filter(|before| before.token >= grant.token).unwrap_or(*grant);
            before = Some(*grant);
        }
        let mut least: Vec<_> = self.grants().map(|grant| (grant.op.invoked, grant.token)).collect();
        least.sort_unstable();
        let mut after = u64::MAX;
        for (_, token) in least.iter_mut().rev() {
            after = after.min(*token);
            *token = after;
        }
        (self.greatest, self.least) = (greatest, least);
    }

    /// The grant with the highest token that was observed before `at`. Every later acquire must get
    /// a higher one.
    pub(crate) fn greatest_seen_before(&self, at: Nanos) -> Option<&Grant<'h>> {
        let seen = self.greatest.partition_point(|(returned, _)| *returned < at);
        self.greatest.get(seen.checked_sub(1)?).map(|(_, grant)| grant)
    }

    /// The lowest token of the acquires invoked after `at`. Every earlier grant must have a lower one.
    pub(crate) fn least_requested_after(&self, at: Nanos) -> Option<u64> {
        let asked = self.least.partition_point(|(invoked, _)| *invoked <= at);
        self.least.get(asked).map(|(_, token)| *token)
    }

    fn acquire(&mut self, op: &'h Op, lease: Nanos) {
        let verifies = self.verifies.get(&op.id).map_or(&[][..], Vec::as_slice);
        let granted =
            |op: &Op| op.returned.and_then(|returned| Some((returned.at, returned.outcome.as_grant()?)));
        let key = self.keys.entry(&op.key).or_default();
        key.acquires.push(op);
        let known = std::iter::once(op).chain(verifies.iter().copied()).filter_map(granted);
        if let Some((returned, (token, claimed, share))) = known.min_by_key(|(at, ..)| *at) {
            // Without a claimed expiry, use the conservative one that the protocol allows.
            let ends = claimed.unwrap_or(op.invoked.saturating_add(lease / 1000 * 995));
            let ends = self.forgot.after(op.invoked).map_or(ends, |lost| ends.min(lost));
            let mut grant = Grant { op, token, returned, ends, claimed, lease, share };
            if op.call.value().is_some() {
                grant.lease += claimed.map_or(0, |claimed| claimed.saturating_sub(returned));
                // A campaign queues again after it has lost a grant.
                key.unobserved.push(Unobserved { op, until: returned });
            }
            key.grants.push(grant);
        } else if matches!(op.outcome(), None | Some(Outcome::Indeterminate | Outcome::Abandoned)) {
            let refused = |op: &&&Op| op.outcome() == Some(Outcome::NotAcquired);
            let until = verifies.iter().filter(refused).filter_map(|op| op.returned).map(|it| it.at).min();
            key.unobserved.push(Unobserved { op, until: until.unwrap_or(Nanos::MAX) });
        }
    }

    /// Every observed grant, grouped by key.
    pub(crate) fn grants(&self) -> impl Iterator<Item = &Grant<'h>> {
        self.keys.values().flat_map(|key| &key.grants)
    }

    /// When a lease that started no later than `begun` has certainly expired.
    pub(crate) fn expired_by(&self, begun: Nanos, lease: Nanos) -> Option<Nanos> {
        let drift = lease / 1_000_000 * u64::from(self.rules.drift_ppm);
        Some(begun.saturating_add(lease + drift).saturating_add(self.rules.late_expiry?))
    }

    /// When a grant has certainly ended. `None` if lease expiry is unbounded.
    pub(crate) fn ended_by(&self, key: &KeyFacts<'_>, grant: &Grant<'_>) -> Option<Nanos> {
        let released = key.confirmed_release(grant.token).and_then(|op| op.returned);
        released.map(|released| released.at).or_else(|| self.expired_by(grant.returned, grant.lease))
    }

    /// When a grant that its client did not observe has certainly ended. `None` if that is unbounded.
    pub(crate) fn unobserved_ended_by(&self, unobserved: &Unobserved<'_>) -> Option<Nanos> {
        let Call::Acquire { wait_secs, lease_secs, .. } = unobserved.op.call else { return None };
        let wait = (u64::from(wait_secs) * SECOND).saturating_add(self.rules.late_answer?);
        let granted = unobserved.op.invoked.saturating_add(wait).min(unobserved.until);
        self.expired_by(granted, u64::from(lease_secs) * SECOND)
    }
}

impl<'h> KeyFacts<'h> {
    pub(crate) fn first_release(&self, token: u64) -> Option<Nanos> {
        self.releases.get(&token).and_then(Releases::first_invoked)
    }

    pub(crate) fn confirmed_release(&self, token: u64) -> Option<&'h Op> {
        self.releases.get(&token).and_then(Releases::confirmed)
    }

    /// When the client can no longer be certain that it holds the grant.
    pub(crate) fn certain_end(&self, grant: &Grant<'_>) -> Nanos {
        self.first_release(grant.token).map_or(grant.ends, |released| released.min(grant.ends))
    }

    /// Whether the lock must have been held when a request that returned at `returned` took effect:
    /// the lease had not expired, and no release can have taken effect.
    pub(crate) fn surely_held_at(&self, grant: &Grant<'_>, returned: Nanos) -> bool {
        let ended_from = self.releases.get(&grant.token).and_then(Releases::may_have_ended_from);
        returned < grant.ends && ended_from.is_none_or(|from| from > returned)
    }
}

/// The intervals in which the service lost its lock table.
struct Forgot {
    /// Sorted by end, each with the earliest start from that point on.
    spans: Vec<(Nanos, Nanos)>,
}

impl Forgot {
    fn of(history: &History) -> Self {
        let forgot = history.notes.iter().filter(|note| note.event == Event::Forgot);
        let mut spans: Vec<(Nanos, Nanos)> = forgot.map(|note| (note.to, note.from)).collect();
        spans.sort_unstable();
        let mut earliest = Nanos::MAX;
        for (_, from) in spans.iter_mut().rev() {
            earliest = earliest.min(*from);
            *from = earliest;
        }
        Self { spans }
    }

    /// The earliest time at which a grant requested at `invoked` may have been lost.
    fn after(&self, invoked: Nanos) -> Option<Nanos> {
        let next = self.spans.partition_point(|&(to, _)| to < invoked);
        self.spans.get(next).map(|&(_, from)| from)
    }
}
