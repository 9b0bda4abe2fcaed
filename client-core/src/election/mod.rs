//! Leader election and observation.

pub(crate) mod candidate;
pub(crate) mod elector;
pub(crate) mod leadership;
pub(crate) mod observe;
