//! A credential file that is not in effect.

use tracing::error;

/// A file that is unusable. The server runs without it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// What the file contains, such as `client secret`.
    pub(crate) subject: String,
    /// With the setting and the path. It is for the log, because the status can be readable without a secret.
    pub(crate) cause: String,
    /// Whether its previous version stays in effect. Otherwise its credential is disabled.
    pub(crate) has_fallback: bool,
}

impl Failure {
    pub(crate) fn log(&self) {
        let Self { subject, cause, has_fallback } = self;
        if *has_fallback {
            error!(error = %cause, "reload failed; keeping the previous {subject}");
        } else {
            error!(error = %cause, "reload failed; no client can authenticate without the {subject}");
        }
    }

    /// The warning in the status.
    pub(crate) fn warning(&self) -> String {
        let subject = &self.subject;
        if self.has_fallback {
            format!("The last reload failed: the previous {subject} is still in force")
        } else {
            format!("The {subject} is unusable, so its clients are rejected")
        }
    }
}
