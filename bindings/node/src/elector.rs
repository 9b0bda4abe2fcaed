//! The core's elector, whose loop is in `lib/elector.js`.

use napi::bindgen_prelude::BigInt;
use napi_derive::napi;
use ticketing::bridge;

use crate::failure::Failure;

/// See [`bridge::Elector`].
#[napi]
pub struct Candidate {
    pub(crate) elector: bridge::Elector,
}

#[napi]
impl Candidate {
    /// Marks the elector as started, which succeeds once.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn start(&self) -> Option<Failure> {
        self.elector.start().err().map(Into::into)
    }

    /// Withdraws a standby, or signals the running term.
    #[napi(catch_unwind)]
    pub fn stop(&self) {
        self.elector.stop();
    }

    /// Whether a stop was requested or the client is closed.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.elector.is_stopped()
    }

    /// The fencing token of the current term.
    #[napi(catch_unwind)]
    #[must_use]
    pub fn token(&self) -> Option<BigInt> {
        self.elector.token().map(Into::into)
    }
}
