//! The source of an elector's terms. The methods are documented in `ticketing::bridge`.

use pyo3::prelude::*;
use ticketing::bridge;

use crate::error::exception;
use crate::request::Request;

/// The core of an `Elector`.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Candidate(pub(crate) bridge::Elector);

#[pymethods]
impl Candidate {
    fn start(&self) -> PyResult<()> {
        self.0.start().map_err(exception)
    }

    /// The result is a `Handle`, or `None` once the elector is stopped.
    fn next_term(&self) -> Request {
        self.0.next().into()
    }

    fn stop(&self) {
        self.0.stop();
    }

    fn is_stopped(&self) -> bool {
        self.0.is_stopped()
    }

    fn token(&self) -> Option<u64> {
        self.0.token()
    }
}
