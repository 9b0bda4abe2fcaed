//! The digest that nodes compare to detect divergence.
//!
//! A table's digest is the sum of the digests of its entries, so it can be updated in O(1) and does
//! not depend on their order. The hash key and the byte layout are fixed, which makes it identical
//! across nodes, machines and builds. It detects accidental divergence and does not resist
//! deliberately constructed collisions.

use siphasher::sip::SipHasher13;
use std::hash::Hasher as _;

use super::views::LockRef;
use crate::types::Share;

const KEY: [u64; 2] = [0x7469_636b_6574_696e, 0x675f_7461_626c_6531];

pub(super) fn of_lock(key: &[u8], owner: u64, token: u64, lease_secs: u8) -> u64 {
    // A hand-off computes two of these. One buffer is cheaper to hash than many small writes.
    let mut head = [b'L'; 18];
    head[1..9].copy_from_slice(&owner.to_le_bytes());
    head[9..17].copy_from_slice(&token.to_le_bytes());
    head[17] = lease_secs;
    digest(&[&head, key])
}

pub(super) fn of_share((held, share): (LockRef<'_>, Share)) -> u64 {
    let mut head = [b'S'; 30];
    head[1..9].copy_from_slice(&held.owner.to_le_bytes());
    head[9..17].copy_from_slice(&held.token.to_le_bytes());
    head[17..25].copy_from_slice(&share.generation.to_le_bytes());
    head[25..27].copy_from_slice(&share.slot.to_le_bytes());
    head[27..29].copy_from_slice(&share.limit.to_le_bytes());
    head[29] = held.lease_secs;
    digest(&[&head, held.key])
}

pub(super) fn of_value(key: &[u8], value: &[u8]) -> u64 {
    digest(&[b"V", &(value.len() as u64).to_le_bytes(), value, key])
}

pub(super) fn of_tombstone(key: &[u8], owner: u64) -> u64 {
    digest(&[b"T", &owner.to_le_bytes(), key])
}

pub(super) fn of_place(
    key: &[u8],
    owner: u64,
    place: u64,
    [wait_secs, lease_secs]: [u8; 2],
    limit: u16,
) -> u64 {
    let mut head = [b'P'; 19];
    head[1..9].copy_from_slice(&owner.to_le_bytes());
    head[9..17].copy_from_slice(&place.to_le_bytes());
    head[17..].copy_from_slice(&[wait_secs, lease_secs]);
    if limit == 0 {
        return digest(&[&head, key]);
    }
    digest(&[b"Q", &limit.to_le_bytes(), &head, key])
}

pub(super) fn of_last_token(token: u64) -> u64 {
    digest(&[b"N", &token.to_le_bytes()])
}

/// Only the last part, or one that follows its length, may vary in length. Otherwise different
/// inputs could concatenate to the same bytes.
fn digest(parts: &[&[u8]]) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(KEY[0], KEY[1]);
    parts.iter().for_each(|part| hasher.write(part));
    hasher.finish()
}
