//! A violation of an invariant.

/// A violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Broken {
    /// The rule.
    pub(crate) rule: &'static str,
    /// The observation.
    pub(crate) text: String,
}
