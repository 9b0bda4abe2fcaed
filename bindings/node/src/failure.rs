//! Error data from which JavaScript builds an error.

use napi::bindgen_prelude::External;
use napi_derive::napi;
use ticketing::bridge::{ErrorCode, ErrorInfo, camel_case};
use ticketing::{ErrorKind, LossReason};

/// The data of a JavaScript error. See [`ErrorInfo`] for the fields.
#[napi(object, object_from_js = false)]
pub struct Failure {
    pub code: &'static str,
    pub message: String,
    pub key: Option<String>,
    pub owner: Option<u64>,
    pub token: Option<u64>,
    pub reason: Option<&'static str>,
    pub others: Vec<Failure>,
    /// The handle for verifying an indeterminate acquire.
    pub unresolved: Option<External<ErrorInfo>>,
}

impl From<ErrorInfo> for Failure {
    fn from(error: ErrorInfo) -> Self {
        Self {
            code: error.code().as_str(),
            message: error.message_with(camel_case),
            key: error.key().map(str::to_owned),
            owner: error.owner(),
            token: error.token(),
            reason: error.loss_reason().map(LossReason::as_str),
            others: error.others().iter().cloned().map(Self::from).collect(),
            unresolved: (error.code() == ErrorCode::Kind(ErrorKind::Indeterminate))
                .then(|| External::new(error)),
        }
    }
}
