//! An in-process server for unit tests.

use std::io;
use std::sync::Mutex;
use std::sync::PoisonError;

use pyo3::prelude::*;
use ticketing::embed::without_signals;
use ticketing_server::InProcess;

use crate::process::{Inside, Own};

/// An in-process server that runs until it is stopped.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct LocalServer {
    /// The listen address, as `host:port`.
    #[pyo3(get)]
    address: String,
    server: Mutex<Option<Own<InProcess>>>,
}

#[pymethods]
impl LocalServer {
    /// Starts a server.
    #[staticmethod]
    fn start(py: Python<'_>) -> io::Result<Self> {
        let inside = Inside::enter();
        let started = py.detach(|| without_signals(InProcess::start));
        drop(inside);
        let server = started?;
        Ok(Self { address: server.address().to_string(), server: Mutex::new(Some(Own::new(server))) })
    }

    /// Stops the server and closes its connections. Does nothing in a forked child, because the server
    /// belongs to the parent.
    fn stop(&self, py: Python<'_>) {
        let inside = Inside::enter();
        py.detach(|| drop(self.server.lock().unwrap_or_else(PoisonError::into_inner).take()));
        drop(inside);
    }
}
