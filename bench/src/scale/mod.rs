//! The server at scale: many keys, waiters, connections and keep-alives. Each measurement has its
//! own servers.

pub(crate) mod flood;
pub(crate) mod held;
pub(crate) mod idle;
pub(crate) mod places;
pub(crate) mod waiters;

/// The growth of resident memory per item, in bytes.
pub(crate) fn bytes_each(before: u64, after: u64, count: u32) -> f64 {
    after.saturating_sub(before) as f64 / f64::from(count)
}
