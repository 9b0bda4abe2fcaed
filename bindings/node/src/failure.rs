//! What went wrong, as the data of an error of JavaScript.

use std::sync::Arc;

use napi::bindgen_prelude::External;
use napi_derive::napi;
use ticketing::embed::message;
use ticketing::{ErrorKind, TicketError};

/// What JavaScript makes an error of.
#[napi(object, object_from_js = false)]
pub struct Failure {
    /// The shared name of the kind; `panic` for what is none.
    pub code: &'static str,
    /// The text and that of each cause, in one line.
    pub message: String,
    /// The lock that was asked for.
    pub key: Option<String>,
    /// The owner number of the acquire.
    pub owner: Option<u64>,
    /// The fencing token that a renewal or a release named.
    pub token: Option<u64>,
    /// What went wrong with other locks in the same call, if anything did.
    pub others: Option<Vec<Failure>>,
    /// What can be asked how it stands, where that is uncertain.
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

/// One of which nothing more can be asked.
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
