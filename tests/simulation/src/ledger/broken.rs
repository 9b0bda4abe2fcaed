//! A violation of an invariant.

/// A violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The rule.
    pub rule: &'static str,
    /// The observation.
    pub text: String,
}
