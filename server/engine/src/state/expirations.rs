//! The expired leases that the server logs.

use crate::types::ExpiredLease;

/// Thousands of leases may expire at once.
pub(crate) const MAX_SAMPLE: usize = 16;

/// Leases that expired before their holders had finished.
#[derive(Debug, Default)]
pub(crate) struct Expirations {
    /// The earliest ones.
    pub(crate) sample: Vec<ExpiredLease>,
    pub(crate) count: u64,
}

impl Expirations {
    /// Counts a lease, and calls `describe` if the sample has room for it.
    pub(crate) fn add(&mut self, describe: impl FnOnce() -> ExpiredLease) {
        self.count += 1;
        self.sample.extend((self.sample.len() < MAX_SAMPLE).then(describe));
    }

    /// Moves `later` to the end.
    pub(crate) fn append(&mut self, later: &mut Self) {
        if later.count > 0 {
            let Self { sample, count } = std::mem::take(later);
            self.count += count;
            self.sample.extend(sample.into_iter().take(MAX_SAMPLE - self.sample.len()));
        }
    }
}
