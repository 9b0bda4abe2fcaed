//! The value that every operation returns. Its Python methods are in `call`.

use std::sync::Mutex;

use pyo3::prelude::*;
use ticketing::bridge::{self, ErrorInfo};

/// An operation that has not started.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Request(Mutex<Option<bridge::Request>>);

impl From<bridge::Request> for Request {
    fn from(request: bridge::Request) -> Self {
        Self(Some(request).into())
    }
}

impl Request {
    pub(crate) fn update(&self, change: impl FnOnce(bridge::Request) -> bridge::Request) {
        if let Ok(mut request) = self.0.lock() {
            *request = request.take().map(change);
        }
    }

    pub(crate) fn take(&self) -> bridge::Request {
        let request = self.0.lock().ok().and_then(|mut request| request.take());
        request.unwrap_or_else(|| ErrorInfo::invalid("the request has already started").into())
    }
}
