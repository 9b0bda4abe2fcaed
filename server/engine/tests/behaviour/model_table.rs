//! An executable specification of the lock table and its digest.

use std::collections::BTreeMap;
use std::hash::Hasher as _;

use siphasher::sip::SipHasher13;
use ticketing_engine::{Effect, Nanos, QueueEntryRef, Table};

use crate::fixture::K;
use crate::model::Key;
use crate::scenarios::{OTHER, THIRD};
use crate::schedule::KEYS;
use crate::state_machine::{effect as describe, known};

const ALL_KEYS: [Key; 6] = [KEYS[0], KEYS[1], KEYS[2], K, OTHER, THIRD];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ModelLock {
    pub(crate) owner: u64,
    pub(crate) token: u64,
    pub(crate) lease_secs: u8,
    pub(crate) since: Nanos,
    pub(crate) held_secs: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ModelQueueEntry {
    pub(crate) key: Key,
    pub(crate) owner: u64,
    pub(crate) wait_secs: u8,
    pub(crate) lease_secs: u8,
    pub(crate) since: Nanos,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ModelTable {
    pub(crate) locks: BTreeMap<Key, ModelLock>,
    /// When each (owner, key) tombstone was applied.
    pub(crate) tombstones: BTreeMap<(u64, Key), Nanos>,
    /// The queue entries in arrival order.
    pub(crate) places: BTreeMap<u64, ModelQueueEntry>,
    pub(crate) last_token: u64,
}

impl ModelTable {
    pub(crate) fn apply(&mut self, now: Nanos, effect: Effect<'_>) -> Result<(), String> {
        let fits = match effect {
            Effect::Grant { key, owner, token, lease_secs } => {
                !self.locks.contains_key(key) && self.grant(now, key, (owner, token, lease_secs))
            }
            Effect::HandOff { key, ended, owner, token, lease_secs, .. } => {
                self.end(key, ended) && self.grant(now, key, (owner, token, lease_secs))
            }
            Effect::Release { key, token } | Effect::Expire { key, token } => self.end(key, token),
            Effect::Renew { key, token, lease_secs, held_secs } => {
                let lock = self.locks.get_mut(known(&ALL_KEYS, key)).filter(|lock| lock.token == token);
                let renew = |lock: &mut ModelLock| {
                    (lock.lease_secs, lock.since, lock.held_secs) = (lease_secs, now, held_secs);
                };
                lock.map(renew).is_some()
            }
            Effect::Wait { key, owner, place, wait_secs, waited_ms, lease_secs } => {
                let since = now.saturating_sub(u64::from(waited_ms) * 1_000_000);
                let key = known(&ALL_KEYS, key);
                let queued = ModelQueueEntry { key, owner, wait_secs, lease_secs, since };
                self.locks.contains_key(key) && self.places.insert(place, queued).is_none()
            }
            Effect::Leave { place } => self.places.remove(&place).is_some(),
            Effect::AddTombstone { key, owner } => {
                let key = known(&ALL_KEYS, key);
                self.locks.get(key).is_none_or(|lock| lock.owner != owner)
                    && self.tombstones.insert((owner, key), now).is_none()
            }
            Effect::RemoveTombstone { key, owner } => {
                self.tombstones.remove(&(owner, known(&ALL_KEYS, key))).is_some()
            }
        };
        if fits {
            Ok(())
        } else {
            Err(format!("effect conflicts with the model table: {}", describe(effect)))
        }
    }

    fn grant(&mut self, now: Nanos, key: &[u8], (owner, token, lease_secs): (u64, u64, u8)) -> bool {
        let key = known(&ALL_KEYS, key);
        let fits = token > self.last_token && !self.tombstones.contains_key(&(owner, key));
        self.last_token = token;
        self.locks.insert(key, ModelLock { owner, token, lease_secs, since: now, held_secs: 0 });
        fits
    }

    fn end(&mut self, key: &[u8], token: u64) -> bool {
        self.locks.remove(key).is_some_and(|lock| lock.token == token)
    }

    /// Converts the times to another node's clock, which showed `there` when this one showed `here`.
    pub(crate) fn on_clock(&self, here: Nanos, there: Nanos) -> Self {
        let moved = |since: Nanos| there.saturating_sub(here - since);
        let mut model_table = self.clone();
        model_table.locks.values_mut().for_each(|lock| lock.since = moved(lock.since));
        model_table.tombstones.values_mut().for_each(|since| *since = moved(*since));
        model_table.places.values_mut().for_each(|place| place.since = moved(place.since));
        model_table
    }

    pub(crate) fn hash(&self) -> u64 {
        let digest = |parts: &[&[u8]]| {
            let mut hasher = SipHasher13::new_with_key(b"nitekcit1elbat_g");
            hasher.write(&parts.concat());
            hasher.finish()
        };
        let locks = self.locks.iter().map(|(key, it)| {
            digest(&[b"L", &it.owner.to_le_bytes(), &it.token.to_le_bytes(), &[it.lease_secs], key])
        });
        let tombstones =
            self.tombstones.keys().map(|(owner, key)| digest(&[b"T", &owner.to_le_bytes(), key]));
        let places = self.places.iter().map(|(place, it)| {
            let secs = [it.wait_secs, it.lease_secs];
            digest(&[b"P", &it.owner.to_le_bytes(), &place.to_le_bytes(), &secs, it.key])
        });
        let tokens = digest(&[b"N", &self.last_token.to_le_bytes()]);
        locks.chain(tombstones).chain(places).fold(tokens, u64::wrapping_add)
    }

    /// Checks that `table` has exactly this content.
    pub(crate) fn agrees_with(&self, table: &Table) -> Result<(), String> {
        let mut read = Self { last_token: table.last_token(), ..Self::default() };
        for held in table.locks() {
            let (owner, token, lease_secs, since) = (held.owner, held.token, held.lease_secs, held.since);
            let lock = ModelLock { owner, token, lease_secs, since, held_secs: held.held_secs };
            read.locks.insert(known(&ALL_KEYS, held.key), lock);
        }
        for tombstone in table.tombstones() {
            read.tombstones.insert((tombstone.owner, known(&ALL_KEYS, tombstone.key)), tombstone.since);
        }
        for queued in table.places() {
            let QueueEntryRef { key, owner, place, wait_secs, lease_secs, since } = queued;
            let key = known(&ALL_KEYS, key);
            read.places.insert(place, ModelQueueEntry { key, owner, wait_secs, lease_secs, since });
        }
        let counts = (table.held(), table.tombstone_count(), table.queued());
        if read != *self || counts != (self.locks.len(), self.tombstones.len(), self.places.len()) {
            return Err(format!("the table holds {counts:?}: {read:#?}\nand not {self:#?}"));
        }
        let found = ALL_KEYS
            .iter()
            .all(|key| table.get(key).map(|it| it.token) == self.locks.get(key).map(|it| it.token));
        if !found || !self.tombstones.keys().all(|&(owner, key)| table.has_tombstone(owner, key)) {
            return Err(format!("a table lookup misses an entry: {self:#?}"));
        }
        if table.hash() != self.hash() {
            return Err(format!("the hash is {:x} and not {:x} for {self:#?}", table.hash(), self.hash()));
        }
        Ok(())
    }
}
