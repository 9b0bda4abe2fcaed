//! Fencing with the released grant types, and with a share that is encoded in the key of a claim.

use super::grant::{ExtendedGrant, Grant};
use crate::fencing::{Claim, Claims};
use crate::{PortableGrant, Share};

impl Claim<'_> {
    /// Parses a key of the form `KEY share GENERATION SLOT LIMIT`. No lock key contains a space.
    pub(crate) fn split_legacy_key(&self) -> Option<(&str, Share)> {
        let (key, numbers) = self.key.split_once(" share ")?;
        let (generation, numbers) = numbers.split_once(' ')?;
        let (slot, limit) = numbers.split_once(' ')?;
        Some((key, Share::new(generation.parse().ok()?, slot.parse().ok()?, limit.parse().ok()?)))
    }
}

impl<'a> From<&'a Grant> for Claim<'a> {
    fn from(grant: &'a Grant) -> Self {
        Self { key: &grant.key, token: grant.token, domain: grant.domain }
    }
}

impl From<&[Grant]> for Claims {
    fn from(grants: &[Grant]) -> Self {
        grants.iter().collect()
    }
}

impl From<&Vec<Grant>> for Claims {
    fn from(grants: &Vec<Grant>) -> Self {
        grants.iter().collect()
    }
}

impl From<&ExtendedGrant> for Claims {
    fn from(grant: &ExtendedGrant) -> Self {
        std::slice::from_ref(grant).into()
    }
}

impl From<&[ExtendedGrant]> for Claims {
    fn from(grants: &[ExtendedGrant]) -> Self {
        Self::from(&grants.iter().cloned().map(PortableGrant::from).collect::<Vec<_>>())
    }
}

impl From<&Vec<ExtendedGrant>> for Claims {
    fn from(grants: &Vec<ExtendedGrant>) -> Self {
        grants.as_slice().into()
    }
}
