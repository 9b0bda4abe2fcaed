//! The encoding of a share in the key of a fencing claim, which earlier releases produce.

use crate::Share;
use crate::fencing::Claim;

impl Claim<'_> {
    /// Parses a key of the form `KEY share GENERATION SLOT LIMIT`. No lock key contains a space.
    pub(crate) fn split_legacy_key(&self) -> Option<(&str, Share)> {
        let (key, numbers) = self.key.split_once(" share ")?;
        let (generation, numbers) = numbers.split_once(' ')?;
        let (slot, limit) = numbers.split_once(' ')?;
        Some((key, Share::new(generation.parse().ok()?, slot.parse().ok()?, limit.parse().ok()?)))
    }
}
