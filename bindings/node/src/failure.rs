//! Error data from which JavaScript builds an error.

use std::sync::Arc;

use napi::bindgen_prelude::External;
use napi_derive::napi;
use ticketing::embed::message;
use ticketing::{ErrorKind, TicketError};

/// The data of a JavaScript error.
#[napi(object, object_from_js = false)]
pub struct Failure {
    /// The language-independent name of the error kind, or `panic`.
    pub code: &'static str,
    /// The message and all its causes, on one line.
    pub message: String,
    /// The requested key.
    pub key: Option<String>,
    /// The acquire's owner ID.
    pub owner: Option<u64>,
    /// The fencing token of the failed renewal or release.
    pub token: Option<u64>,
    /// Errors for other locks in the same call, if any.
    pub others: Option<Vec<Failure>>,
    /// The handle for verifying an indeterminate acquire.
    pub uncertain: Option<External<Uncertain>>,
}

/// An error that can be verified.
pub type Uncertain = Arc<TicketError>;

impl Failure {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message, key: None, owner: None, token: None, others: None, uncertain: None }
    }

    pub(crate) fn closed() -> Self {
        Self::new(ErrorKind::Closed.as_str(), "client is closed")
    }

    pub(crate) fn panicked() -> Self {
        Self::new(
            "panic",
            "the client panicked (a bug in this library); if the call was an acquire, its outcome is unknown",
        )
    }
}

/// Converts an error that cannot be verified.
impl From<&TicketError> for Failure {
    fn from(error: &TicketError) -> Self {
        let others = error.others();
        Self {
            key: error.key().map(str::to_owned),
            owner: error.owner(),
            token: error.token(),
            others: (!others.is_empty()).then(|| others.iter().map(Self::from).collect()),
            ..Self::new(error.kind().as_str(), message(error))
        }
    }
}

impl From<TicketError> for Failure {
    fn from(error: TicketError) -> Self {
        let failure = Self::from(&error);
        let uncertain = error.is_indeterminate().then(|| External::new(Arc::new(error)));
        Self { uncertain, ..failure }
    }
}
