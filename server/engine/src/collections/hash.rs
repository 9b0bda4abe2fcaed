//! Hashers. Client-chosen values (keys and owners) use a keyed hash to prevent hash flooding.
//! Connection IDs are assigned by the server and use a cheap one.

use std::hash::{BuildHasher, BuildHasherDefault, Hasher};

use siphasher::sip::SipHasher13;

use crate::types::ConnId;

/// Builds hashers keyed with the engine's seed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Seed(pub(crate) [u64; 2]);

impl Seed {
    pub(crate) fn of_key(self, key: &[u8]) -> u64 {
        let mut hasher = self.build_hasher();
        hasher.write(key);
        hasher.finish()
    }

    pub(crate) fn of_owner(self, owner: u64, lock: u32) -> u64 {
        let mut hasher = self.build_hasher();
        hasher.write_u64(owner);
        hasher.write_u32(lock);
        hasher.finish()
    }

    pub(crate) fn of_connection(self, connection: ConnId, key: &[u8]) -> u64 {
        let mut hasher = self.build_hasher();
        hasher.write_u64(connection.0);
        hasher.write(key);
        hasher.finish()
    }

    pub(crate) fn of_tombstone(self, owner: u64, key: &[u8]) -> u64 {
        let mut hasher = self.build_hasher();
        hasher.write_u64(owner);
        hasher.write(key);
        hasher.finish()
    }
}

impl BuildHasher for Seed {
    type Hasher = SipHasher13;

    fn build_hasher(&self) -> SipHasher13 {
        SipHasher13::new_with_keys(self.0[0], self.0[1])
    }
}

/// Spreads sequential connection IDs over all bits.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DenseHasher(u64);

/// The hasher builder for maps keyed by connection ID.
pub(crate) type Dense = BuildHasherDefault<DenseHasher>;

impl Hasher for DenseHasher {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|&byte| self.write_u64(u64::from(byte)));
    }

    fn write_u64(&mut self, number: u64) {
        // The odd number nearest to 2^64 divided by the golden ratio.
        self.0 = (self.0 ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        // Hash tables select the bucket by the low bits, which multiplication mixes least.
        self.0 ^ self.0 >> 32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A hash that ignores an input is still correct, but lets a client fill one bucket.
    #[test]
    fn every_keyed_hash_depends_on_the_seed_and_all_inputs() {
        let hashes: [fn(Seed, u8, u8) -> u64; 4] = [
            |seed, first, second| seed.of_key(&[first, second]),
            |seed, owner, lock| seed.of_owner(owner.into(), lock.into()),
            |seed, connection, key| seed.of_connection(ConnId(connection.into()), &[key]),
            |seed, owner, key| seed.of_tombstone(owner.into(), &[key]),
        ];
        for hash in hashes {
            for (seed, first, second) in [([1, 0], 0, 0), ([0, 1], 0, 0), ([0, 0], 1, 0), ([0, 0], 0, 1)] {
                assert_ne!(hash(Seed(seed), first, second), hash(Seed([0, 0]), 0, 0));
            }
        }
    }
}
