//! An in-process server for unit tests.

use std::io;
use std::sync::Mutex;

use pyo3::prelude::*;
use ticketing::bridge::ForkGuard;
use ticketing::bridge::without_signals;
use ticketing_server::InProcess;

/// An in-process server that runs until it is stopped.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct LocalServer {
    /// The listen address, as `host:port`.
    #[pyo3(get)]
    address: String,
    server: ForkGuard<Mutex<Option<InProcess>>>,
}

#[pymethods]
impl LocalServer {
    #[new]
    fn new(py: Python<'_>) -> io::Result<Self> {
        let server = py.detach(|| without_signals(InProcess::start))?;
        Ok(Self { address: server.address().to_string(), server: ForkGuard::new(Some(server).into()) })
    }

    /// Stops the server and closes its connections. Does nothing in a forked child.
    fn stop(&self, py: Python<'_>) {
        py.detach(|| drop(self.server.get().and_then(|server| server.lock().ok()?.take())));
    }
}
