//! Lease expiry, renewal and loss notification.

pub(crate) mod deferral;
pub(crate) mod holder;
pub(crate) mod monitor;
pub(crate) mod renewal;
pub(crate) mod timing;
