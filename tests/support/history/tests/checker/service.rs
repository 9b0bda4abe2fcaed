//! A minimal lock service, correct unless a bug is injected.

use std::collections::{HashSet, VecDeque};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use ticketing_history::{Nanos, SECOND};

/// An injected bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    ExpiresEarly,
    NeverExpires,
    GrantsWhatIsHeld,
    ServesTheLastFirst,
    LetsImmediateTriesBarge,
    TakesAnyToken,
    ReleasesTwice,
    ForgetsOnFailover,
    ReusesTokens,
    CountsTokensPerKey,
    SkipsTokens,
    TimesOutEarly,
    NeverTimesOut,
    LosesWakeups,
    LosesLocks,
    LiesToVerify,
    GrantsAfterTimeout,
    RefusesForNothing,
    ClientCountsFromReceipt,
}

/// An acquire inside the service, identified by its operation's index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiter {
    pub(crate) op: usize,
    pub(crate) connection: usize,
    pub(crate) arrived: Nanos,
    pub(crate) wait: Nanos,
    pub(crate) lease: Nanos,
}

/// An effect for the world to apply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Effect {
    Granted { waiter: Waiter, key: usize, token: u64 },
    TimedOut(Waiter),
    Busy(Waiter),
    // Check this operation's wait at that time.
    WakeWait(Nanos, usize, usize),
    // Check this grant's lease at that time.
    WakeLease(Nanos, usize, u64),
}

#[derive(Default)]
struct Key {
    holder: Option<(usize, u64)>,
    last_released: Option<u64>,
    tokens: u64,
    queue: VecDeque<Waiter>,
}

pub(crate) struct Service {
    keys: Vec<Key>,
    next_token: u64,
    tombstones: HashSet<usize>,
    pub(crate) bug: Option<Bug>,
    random: StdRng,
    /// The maximum delay in detecting an expired lease.
    slack: Nanos,
    pub(crate) effects: Vec<Effect>,
}

impl Service {
    pub(crate) fn new(keys: usize, seed: u64, slack: Nanos, bug: Option<Bug>) -> Self {
        Self {
            keys: (1..=keys as u64).map(|key| Key { tokens: 1000 * key, ..Key::default() }).collect(),
            next_token: 1000,
            tombstones: HashSet::new(),
            bug,
            random: StdRng::seed_from_u64(seed),
            slack,
            effects: Vec::new(),
        }
    }

    fn has(&mut self, bug: Bug) -> bool {
        self.bug == Some(bug) && self.random.random_ratio(1, 3)
    }

    pub(crate) fn acquire(&mut self, now: Nanos, key: usize, waiter: Waiter) {
        let barges = self.has(Bug::GrantsWhatIsHeld) && waiter.wait == 0;
        if self.tombstones.contains(&waiter.op) || self.has(Bug::RefusesForNothing) {
            self.effects.push(Effect::Busy(waiter));
        } else if self.keys[key].holder.is_none() || barges {
            self.grant(now, key, waiter);
        } else if waiter.wait == 0 {
            if self.bug == Some(Bug::LetsImmediateTriesBarge) {
                self.keys[key].queue.push_front(waiter);
            } else {
                self.effects.push(Effect::TimedOut(waiter));
            }
        } else {
            self.keys[key].queue.push_back(waiter);
            let wait = if self.has(Bug::TimesOutEarly) { waiter.wait / 10 * 8 } else { waiter.wait };
            if self.bug != Some(Bug::NeverTimesOut) {
                self.effects.push(Effect::WakeWait(now + wait, key, waiter.op));
            }
        }
    }

    fn grant(&mut self, now: Nanos, key: usize, waiter: Waiter) {
        if self.has(Bug::SkipsTokens) {
            self.next_token += 1;
        }
        let per_key = self.bug == Some(Bug::CountsTokensPerKey);
        let counter = if per_key { &mut self.keys[key].tokens } else { &mut self.next_token };
        let token = *counter;
        *counter += 1;
        self.keys[key].holder = Some((waiter.op, token));
        let lease = if self.has(Bug::ExpiresEarly) { waiter.lease / 2 } else { waiter.lease };
        if self.bug != Some(Bug::NeverExpires) {
            let over = now + lease + self.random.random_range(0..=self.slack);
            self.effects.push(Effect::WakeLease(over, key, token));
        }
        self.effects.push(Effect::Granted { waiter, key, token });
    }

    fn pass_on(&mut self, now: Nanos, key: usize) {
        let locks = &mut self.keys[key];
        locks.last_released = locks.holder.take().map(|(_, token)| token);
        if self.has(Bug::LosesWakeups) {
            return;
        }
        let last_first = self.has(Bug::ServesTheLastFirst);
        let queue = &mut self.keys[key].queue;
        if let Some(next) = if last_first { queue.pop_back() } else { queue.pop_front() } {
            self.grant(now, key, next);
        }
    }

    /// Returns whether the lock was held under this token and is now released.
    pub(crate) fn release(&mut self, now: Nanos, key: usize, token: u64) -> bool {
        let held = self.keys[key].holder.is_some_and(|(_, current)| current == token);
        if held && self.has(Bug::LosesLocks) {
            return false;
        }
        let any = self.keys[key].holder.is_some() && self.has(Bug::TakesAnyToken);
        if held || any {
            self.pass_on(now, key);
        }
        held || any || self.bug == Some(Bug::ReleasesTwice) && self.keys[key].last_released == Some(token)
    }

    pub(crate) fn expire_wait(&mut self, key: usize, op: usize) {
        if let Some(position) = self.position(key, op) {
            let waiter = self.keys[key].queue[position];
            if !self.has(Bug::GrantsAfterTimeout) {
                self.keys[key].queue.remove(position);
            }
            self.effects.push(Effect::TimedOut(waiter));
        }
    }

    pub(crate) fn expire_lease(&mut self, now: Nanos, key: usize, token: u64) {
        if self.keys[key].holder.is_some_and(|(_, current)| current == token) {
            self.pass_on(now, key);
        }
    }

    pub(crate) fn position(&self, key: usize, op: usize) -> Option<usize> {
        self.keys[key].queue.iter().position(|waiter| waiter.op == op)
    }

    pub(crate) fn cancel(&mut self, key: usize, op: usize) {
        if let Some(waiter) =
            self.position(key, op).and_then(|position| self.keys[key].queue.remove(position))
        {
            self.effects.push(Effect::Busy(waiter));
        }
    }

    /// Returns the token if the operation holds the key. Otherwise ensures that it never will.
    pub(crate) fn verify(&mut self, key: usize, op: usize) -> Option<u64> {
        if let Some((_, token)) = self.keys[key].holder.filter(|(holder, _)| *holder == op)
            && !self.has(Bug::LiesToVerify)
        {
            return Some(token);
        }
        if self.bug != Some(Bug::LiesToVerify) {
            self.cancel(key, op);
            self.tombstones.insert(op);
        }
        None
    }

    /// Removes the waiters of a closed connection.
    pub(crate) fn gone(&mut self, connection: usize) {
        for key in &mut self.keys {
            key.queue.retain(|waiter| waiter.connection != connection);
        }
    }

    /// Releases a grant that could not be delivered.
    pub(crate) fn undelivered(&mut self, now: Nanos, key: usize, token: u64) {
        self.expire_lease(now, key, token);
    }

    /// Ends the leader's epoch and returns its waiters.
    pub(crate) fn end_epoch(&mut self) -> Vec<Waiter> {
        self.keys.iter_mut().flat_map(|key| std::mem::take(&mut key.queue)).collect()
    }

    /// Starts the epoch of a new leader.
    pub(crate) fn begin_epoch(&mut self) {
        if self.has(Bug::ForgetsOnFailover) {
            self.forget();
        }
        if self.bug == Some(Bug::ReusesTokens) {
            self.next_token -= 2;
        }
    }

    pub(crate) fn forget(&mut self) {
        self.keys.iter_mut().for_each(|key| key.holder = None);
    }

    pub(crate) const fn skip_tokens(&mut self) {
        self.next_token += 1 << 40;
    }
}

/// The expiry that a client computes from how long its acquire waited.
pub(crate) fn claimed_end(
    bug: Option<Bug>,
    sent: Nanos,
    received: Nanos,
    waited: Nanos,
    lease: Nanos,
) -> Nanos {
    if bug == Some(Bug::ClientCountsFromReceipt) {
        received + lease + SECOND / 1000
    } else {
        sent + (waited + lease) / 1000 * 995
    }
}
