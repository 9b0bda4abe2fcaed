//! The lock table and how each effect changes it.

use std::fmt;

use smallvec::SmallVec;

use super::digest;
use super::queue_entries::{QueueEntries, QueueEntryRef};
use super::shards::{Hashed, Shards};
use super::shares::Shares;
use super::views::{LockRef, TombstoneRef};
use super::violation::{Rule, Violation};
use crate::collections::hash::Seed;
use crate::collections::key_arena::Keyed as _;
use crate::invariant::ensure;
use crate::types::{Effect, MILLISECOND, Nanos, Share};

/// The grants, values, queue entries, tombstones and last token that result from applying the log's
/// [`Effect`]s.
///
/// A node applies every committed batch, and builds an engine from the table when it becomes the
/// leader ([`Engine::restore`](crate::Engine::restore)). Times use the node's own clock and are at
/// or after the proposal of the grant or tombstone. They and the hold times are the only parts that
/// differ between nodes.
///
/// Cloning is O(1) and copy-on-write, so a snapshot can be written from a clone without blocking updates.
///
/// ```
/// use ticketing_engine::{Effect, Table};
///
/// let mut table = Table::new([1, 2]);
/// table.apply(5, Effect::Grant { key: b"seat:12", owner: 7, token: 1, lease_secs: 10 })?;
/// let held = table.get(b"seat:12").expect("it was granted");
/// assert_eq!((held.owner, held.token, held.since), (7, 1, 5));
/// assert_eq!(table.next_token(), 2);
///
/// // An inconsistent effect is rejected and changes nothing.
/// let hash = table.hash();
/// let twice = Effect::Grant { key: b"seat:12", owner: 8, token: 2, lease_secs: 10 };
/// assert!(table.apply(6, twice).is_err());
/// assert_eq!(table.hash(), hash);
/// # Ok::<_, ticketing_engine::Violation>(())
/// ```
#[derive(Clone)]
pub struct Table {
    /// The exclusive grants.
    locks: Shards<Lock>,
    shares: Shares,
    values: Shards<Value>,
    tombstones: Shards<Tombstone>,
    places: QueueEntries,
    /// The greatest token issued, or 0 if there is none.
    pub(super) last_token: u64,
    /// The sum of the digests of all entries.
    digests: u64,
}

#[derive(Clone, Debug)]
struct Lock {
    key: SmallVec<u8, 24>,
    owner: u64,
    token: u64,
    since: Nanos,
    held_secs: u32,
    lease_secs: u8,
}

/// The value that the exclusive holder of a key has declared.
#[derive(Clone, Debug)]
struct Value {
    key: SmallVec<u8, 24>,
    value: Box<[u8]>,
}

#[derive(Clone, Debug)]
struct Tombstone {
    key: SmallVec<u8, 24>,
    owner: u64,
    since: Nanos,
}

impl Table {
    /// Creates an empty table. The first grant may use any token from 1 up.
    ///
    /// `hash_seed` is the key for its hash tables. It has no observable effect. A random value
    /// prevents hash flooding by clients.
    #[must_use]
    pub fn new(hash_seed: [u64; 2]) -> Self {
        let seed = Seed(hash_seed);
        let (locks, tombstones) = (Shards::new(seed), Shards::new(seed));
        let (shares, values) = (Shares::new(seed), Shards::new(seed));
        Self { locks, shares, values, tombstones, places: QueueEntries::default(), last_token: 0, digests: 0 }
    }

    /// Applies the effects of one batch in order. Leases that start in it run from `since` on this
    /// node's clock.
    ///
    /// # Errors
    /// Fails at the first inconsistent effect. The batch is then partially applied, so the caller
    /// must stop without exposing the table.
    pub fn apply_batch<'a>(
        &mut self,
        since: Nanos,
        effects: impl Iterator<Item = Effect<'a>>,
    ) -> Result<(), Violation> {
        for (index, effect) in effects.enumerate() {
            self.apply(since, effect).map_err(|violation| Violation { index, ..violation })?;
        }
        Ok(())
    }

    /// Applies one effect. A lease that it starts runs from `since` on this node's clock.
    ///
    /// # Errors
    /// Fails, without changing the table, if the effect is inconsistent with it.
    pub fn apply(&mut self, since: Nanos, effect: Effect<'_>) -> Result<(), Violation> {
        let applied = match effect {
            Effect::Grant { key, owner, token, lease_secs } => {
                self.grant(LockRef { key, owner, token, lease_secs, since, held_secs: 0 })
            }
            Effect::Share { key, owner, token, lease_secs, generation, slot, limit } => {
                let held = LockRef { key, owner, token, lease_secs, since, held_secs: 0 };
                self.grant_share(held, Share { generation, slot, limit })
            }
            Effect::Declare { key, token, value } => self.declare(key, token, value),
            Effect::Release { key, token } | Effect::Expire { key, token } => self.end(key, token),
            Effect::HandOff { key, ended, expired: _, owner, token, lease_secs } => {
                self.hand_off(ended, LockRef { key, owner, token, lease_secs, since, held_secs: 0 })
            }
            Effect::Renew { key, token, lease_secs, held_secs } => {
                self.renew(key, token, (since, lease_secs, held_secs))
            }
            Effect::Wait { key, owner, place, wait_secs, waited_ms, lease_secs } => {
                let since = since.saturating_sub(u64::from(waited_ms) * MILLISECOND);
                self.add_place(QueueEntryRef { key, owner, place, wait_secs, lease_secs, limit: 0, since });
                Ok(())
            }
            Effect::WaitWithLimit { key, owner, place, lease_secs, limit } => {
                self.add_place(QueueEntryRef {
                    key,
                    owner,
                    place,
                    wait_secs: u8::MAX,
                    lease_secs,
                    limit,
                    since,
                });
                Ok(())
            }
            Effect::Leave { place } => {
                self.remove_place(place);
                Ok(())
            }
            Effect::AddTombstone { key, owner } => self.try_add_tombstone(TombstoneRef { key, owner, since }),
            Effect::RemoveTombstone { key, owner } => self.remove_tombstone(key, owner),
        };
        applied.map_err(|rule| rule.violated_for(effect.key()))
    }

    /// Returns the exclusive grant of this key, if it has one.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<LockRef<'_>> {
        self.lock(key).map(Lock::view)
    }

    /// Returns whether there is a tombstone for this owner and key.
    #[must_use]
    pub fn has_tombstone(&self, owner: u64, key: &[u8]) -> bool {
        // Every grant checks this, and tombstones are rare.
        self.tombstones.len() > 0
            && self
                .tombstones
                .find(self.tombstones.seed().of_tombstone(owner, key), |it| it.is(owner, key))
                .is_some()
    }

    /// Iterates over the exclusive grants in arbitrary order.
    pub fn locks(&self) -> impl Iterator<Item = LockRef<'_>> {
        self.locks.iter().map(Lock::view)
    }

    /// Iterates over the shares in arbitrary order.
    pub fn shares(&self) -> impl Iterator<Item = (LockRef<'_>, Share)> {
        self.shares.iter()
    }

    /// Iterates over the keys and values of the declared leaders in arbitrary order.
    pub fn values(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.values.iter().map(|it| (&*it.key, &*it.value))
    }

    /// Iterates over the tombstones in arbitrary order.
    pub fn tombstones(&self) -> impl Iterator<Item = TombstoneRef<'_>> {
        self.tombstones.iter().map(Tombstone::view)
    }

    /// Iterates over the queue entries in order of arrival.
    pub fn places(&self) -> impl Iterator<Item = QueueEntryRef<'_>> {
        self.places.iter()
    }

    /// Returns the number of queue entries.
    #[must_use]
    pub const fn queued(&self) -> usize {
        self.places.len()
    }

    /// Returns the number of held keys, exclusive or shared.
    #[must_use]
    pub const fn held(&self) -> usize {
        self.locks.len() + self.shares.key_count()
    }

    /// Returns the number of exclusive grants.
    pub(super) const fn lock_count(&self) -> usize {
        self.locks.len()
    }

    /// Returns the number of shares.
    #[must_use]
    pub const fn share_count(&self) -> usize {
        self.shares.len()
    }

    pub(super) const fn value_count(&self) -> usize {
        self.values.len()
    }

    /// Returns the number of tombstones.
    #[must_use]
    pub const fn tombstone_count(&self) -> usize {
        self.tombstones.len()
    }

    /// Returns the smallest token that may be issued next, or `u64::MAX` if tokens are exhausted.
    #[must_use]
    pub const fn next_token(&self) -> u64 {
        self.last_token.saturating_add(1)
    }

    /// Returns the greatest token issued, or 0 if there is none.
    #[must_use]
    pub const fn last_token(&self) -> u64 {
        self.last_token
    }

    /// Returns a digest of everything except times. It is equal on all nodes that have applied the
    /// same log, regardless of build or machine.
    #[must_use]
    pub fn hash(&self) -> u64 {
        self.digests.wrapping_add(digest::of_last_token(self.last_token))
    }

    /// Checks all invariants by scanning the whole table. Used only by tests.
    ///
    /// # Errors
    /// Returns a description of the first violated invariant.
    pub fn check(&self) -> Result<(), &'static str> {
        self.locks.check()?;
        self.shares.check()?;
        self.values.check()?;
        self.tombstones.check()?;
        self.places.check()?;
        ensure(
            self.places().all(|place| !place.is_waiter() || self.current_token(place.key).is_some()),
            "each queue entry is for a held key",
        )?;
        for LockRef { key, token, .. } in self.locks() {
            let is_only = self.current_token(key) == Some(token) && self.shares.first_token(key).is_none();
            ensure(is_only, "each key is held once")?;
        }
        ensure(
            self.values().all(|(key, _)| self.get(key).is_some()),
            "each value belongs to an exclusive grant",
        )?;
        for LockRef { key, owner, token, .. } in self.locks().chain(self.shares().map(|(held, _)| held)) {
            ensure(0 < token && token <= self.last_token, "the last token is the greatest")?;
            ensure(!self.has_tombstone(owner, key), "no holder has a tombstone")?;
        }
        let digests =
            self.locks.iter().map(Lock::digest).chain(self.tombstones.iter().map(Tombstone::digest));
        let digests = digests.chain(self.places().map(QueueEntryRef::digest));
        let digests = digests.chain(self.shares().map(digest::of_share));
        let digests = digests.chain(self.values().map(|(key, value)| digest::of_value(key, value)));
        ensure(self.digests == digests.fold(0, u64::wrapping_add), "the hash matches the entries")
    }

    fn grant(&mut self, held: LockRef<'_>) -> Result<(), Rule> {
        if let Some(current) = self.current_token(held.key) {
            return Err(Rule::AlreadyHeld { token: held.token, current });
        }
        self.check_grant(held)?;
        self.last_token = held.token;
        self.add_lock(held);
        Ok(())
    }

    fn grant_share(&mut self, held: LockRef<'_>, share: Share) -> Result<(), Rule> {
        self.check_grant(held)?;
        self.add_share(held, share)?;
        self.last_token = held.token;
        Ok(())
    }

    pub(super) fn add_share(&mut self, held: LockRef<'_>, share: Share) -> Result<(), Rule> {
        if let Some(lock) = self.lock(held.key) {
            return Err(Rule::AlreadyHeld { token: held.token, current: lock.token });
        }
        self.shares.insert(held, share)?;
        self.digests = self.digests.wrapping_add(digest::of_share((held, share)));
        Ok(())
    }

    pub(super) fn declare(&mut self, key: &[u8], token: u64, value: &[u8]) -> Result<(), Rule> {
        let hash = self.locks.seed().of_key(key);
        if self.shares.first_token(key).is_some() || !(1..=usize::from(u8::MAX)).contains(&value.len()) {
            return Err(Rule::InvalidValue { token });
        }
        if self.locks.find(hash, |lock| lock.is(key, token)).is_none() {
            return Err(self.not_current(key, token));
        }
        if self.values.find(hash, |it| *it.key == *key).is_some() {
            return Err(Rule::DuplicateValue { token });
        }
        self.values.insert(hash, Value { key: key.into(), value: value.into() });
        self.digests = self.digests.wrapping_add(digest::of_value(key, value));
        Ok(())
    }

    fn remove_value(&mut self, hash: u64, key: &[u8]) {
        // Every release checks this, and values are rare.
        if self.values.len() > 0
            && let Some(removed) = self.values.remove(hash, |it| *it.key == *key)
        {
            self.digests = self.digests.wrapping_sub(digest::of_value(key, &removed.value));
        }
    }

    fn end(&mut self, key: &[u8], token: u64) -> Result<(), Rule> {
        let hash = self.locks.seed().of_key(key);
        let digest = if let Some(lock) = self.locks.remove(hash, |lock| lock.is(key, token)) {
            self.remove_value(hash, key);
            lock.digest()
        } else if let Some(share) = self.shares.remove(key, token) {
            digest::of_share(share)
        } else {
            return Err(self.not_current(key, token));
        };
        self.digests = self.digests.wrapping_sub(digest);
        Ok(())
    }

    fn hand_off(&mut self, ended: u64, held: LockRef<'_>) -> Result<(), Rule> {
        let LockRef { key, owner, token, lease_secs, since, held_secs } = held;
        let hash = self.locks.seed().of_key(key);
        let checked = self.check_grant(held);
        let Some(lock) = self.locks.find_mut(hash, |lock| lock.is(key, ended)) else {
            return Err(self.not_current(key, ended));
        };
        checked?;
        self.digests = self.digests.wrapping_sub(lock.digest());
        let since = if fault!(HandOffKeepsTheAge) { lock.since } else { since };
        *lock = Lock { key: std::mem::take(&mut lock.key), owner, token, lease_secs, since, held_secs };
        self.digests = self.digests.wrapping_add(lock.digest());
        self.last_token = token;
        self.remove_value(hash, key);
        Ok(())
    }

    fn renew(
        &mut self,
        key: &[u8],
        token: u64,
        (since, lease_secs, held_secs): (Nanos, u8, u32),
    ) -> Result<(), Rule> {
        let hash = self.locks.seed().of_key(key);
        let [before, after] = if let Some(lock) = self.locks.find_mut(hash, |lock| lock.is(key, token)) {
            let (before, held_secs) = (lock.digest(), lock.view().held_secs_at(since, held_secs));
            (lock.since, lock.lease_secs, lock.held_secs) = (since, lease_secs, held_secs);
            [before, lock.digest()]
        } else if let Some(renewed) = self.shares.renew(key, token, (since, lease_secs, held_secs)) {
            renewed.map(digest::of_share)
        } else {
            return Err(self.not_current(key, token));
        };
        self.digests = self.digests.wrapping_sub(before).wrapping_add(after);
        Ok(())
    }

    pub(super) fn try_add_tombstone(&mut self, tombstone: TombstoneRef<'_>) -> Result<(), Rule> {
        let TombstoneRef { key, owner, .. } = tombstone;
        if self.has_tombstone(owner, key) {
            return Err(Rule::DuplicateTombstone { owner });
        }
        let exclusive = self.lock(key).filter(|lock| lock.owner == owner).map(|lock| lock.token);
        if let Some(current) = exclusive.or_else(|| self.shares.token_of(key, owner)) {
            return Err(Rule::TombstoneOfHolder { owner, current });
        }
        self.add_tombstone(tombstone);
        Ok(())
    }

    fn remove_tombstone(&mut self, key: &[u8], owner: u64) -> Result<(), Rule> {
        let hash = self.tombstones.seed().of_tombstone(owner, key);
        let removed =
            self.tombstones.remove(hash, |it| it.is(owner, key)).ok_or(Rule::MissingTombstone { owner })?;
        self.digests = self.digests.wrapping_sub(removed.digest());
        Ok(())
    }

    /// Ignores a duplicate number, just as removal ignores a missing one. An inconsistent queue
    /// entry is not worth stopping the node for.
    pub(super) fn add_place(&mut self, queued: QueueEntryRef<'_>) {
        if self.places.insert(queued) {
            self.digests = self.digests.wrapping_add(queued.digest());
        }
    }

    fn remove_place(&mut self, number: u64) {
        self.places.remove(number, |removed| self.digests = self.digests.wrapping_sub(removed.digest()));
    }

    fn check_grant(&self, held: LockRef<'_>) -> Result<(), Rule> {
        let LockRef { key, owner, token, .. } = held;
        if token <= self.last_token {
            return Err(Rule::StaleToken { token, last: self.last_token });
        }
        if self.has_tombstone(owner, key) { Err(Rule::OwnerHasTombstone { owner, token }) } else { Ok(()) }
    }

    fn not_current(&self, key: &[u8], token: u64) -> Rule {
        Rule::NotCurrent { token, current: self.current_token(key) }
    }

    /// Returns the smallest token with which the key is held.
    fn current_token(&self, key: &[u8]) -> Option<u64> {
        self.lock(key).map(|lock| lock.token).or_else(|| self.shares.first_token(key))
    }

    fn lock(&self, key: &[u8]) -> Option<&Lock> {
        self.locks.find(self.locks.seed().of_key(key), |lock| *lock.key == *key)
    }

    pub(super) fn add_lock(&mut self, held: LockRef<'_>) {
        let LockRef { key, owner, token, lease_secs, since, held_secs } = held;
        let lock = Lock { key: key.into(), owner, token, since, held_secs, lease_secs };
        self.digests = self.digests.wrapping_add(lock.digest());
        self.locks.insert(self.locks.seed().of_key(key), lock);
    }

    fn add_tombstone(&mut self, entry: TombstoneRef<'_>) {
        let TombstoneRef { key, owner, since } = entry;
        let tombstone = Tombstone { key: key.into(), owner, since };
        self.digests = self.digests.wrapping_add(tombstone.digest());
        self.tombstones.insert(self.tombstones.seed().of_tombstone(owner, key), tombstone);
    }
}

/// Prints only counts, because there may be a million locks.
impl fmt::Debug for Table {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { locks, shares, values, tombstones, places, last_token, digests: _ } = self;
        out.debug_struct("Table")
            .field("held", &locks.len())
            .field("shares", &shares.len())
            .field("values", &values.len())
            .field("tombstones", &tombstones.len())
            .field("queued", &places.len())
            .field("last_token", last_token)
            .field("hash", &format_args!("{:016x}", self.hash()))
            .finish()
    }
}

impl Lock {
    fn is(&self, key: &[u8], token: u64) -> bool {
        self.token == token && *self.key == *key
    }

    fn view(&self) -> LockRef<'_> {
        let Self { ref key, owner, token, since, held_secs, lease_secs } = *self;
        LockRef { key, owner, token, lease_secs, since, held_secs }
    }

    fn digest(&self) -> u64 {
        digest::of_lock(&self.key, self.owner, self.token, self.lease_secs)
    }
}

impl Hashed for Lock {
    fn hash(&self, seed: Seed) -> u64 {
        seed.of_key(&self.key)
    }
}

impl Hashed for Value {
    fn hash(&self, seed: Seed) -> u64 {
        seed.of_key(&self.key)
    }
}

impl Tombstone {
    fn is(&self, owner: u64, key: &[u8]) -> bool {
        self.owner == owner && *self.key == *key
    }

    fn view(&self) -> TombstoneRef<'_> {
        TombstoneRef { key: &self.key, owner: self.owner, since: self.since }
    }

    fn digest(&self) -> u64 {
        digest::of_tombstone(&self.key, self.owner)
    }
}

impl Hashed for Tombstone {
    fn hash(&self, seed: Seed) -> u64 {
        seed.of_tombstone(self.owner, &self.key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_takes_64_bytes() {
        assert!(size_of::<Lock>() <= 64);
    }

    /// The size of an effect determines how many of them form a batch.
    #[test]
    fn an_effect_takes_48_bytes() {
        assert!(size_of::<Effect<'_>>() <= 48);
    }
}
