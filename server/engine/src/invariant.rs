//! Helpers for invariant checks.

/// Returns `invariant` as the error unless it holds.
pub(crate) fn ensure(holds: bool, invariant: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(invariant)
}

/// Marks a lookup that only a bug can make fail.
pub(crate) trait DebugExpect {
    /// Fails a debug assertion if the value is missing. A release build returns `None`, and the caller skips its
    /// step, because a panic would interrupt every client.
    #[must_use]
    fn debug_expect(self, invariant: &'static str) -> Self;
}

impl<T> DebugExpect for Option<T> {
    #[inline(always)]
    #[track_caller]
    fn debug_expect(self, invariant: &'static str) -> Self {
        // An injected fault must reach the checker that it tests.
        debug_assert!(self.is_some() || cfg!(feature = "seeded-faults"), "invariant violated: {invariant}");
        self
    }
}

#[cfg(all(test, debug_assertions, not(feature = "seeded-faults")))]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "invariant violated: the key is held")]
    fn a_missing_value_fails_the_assertion() {
        let _ = None::<()>.debug_expect("the key is held");
    }
}
