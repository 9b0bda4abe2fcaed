//! A helper for invariant checks.

/// Returns `invariant` as the error unless it holds.
pub(crate) fn ensure(holds: bool, invariant: &'static str) -> Result<(), &'static str> {
    holds.then_some(()).ok_or(invariant)
}
