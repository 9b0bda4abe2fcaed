//! An in-process server for unit tests.

use napi_derive::napi;
use ticketing::bridge::without_signals;
use ticketing_server::InProcess;

/// An in-process server that runs until it is stopped or garbage-collected.
#[napi]
pub struct LocalServer {
    address: String,
    /// `None` after [`stop`](Self::stop).
    server: Option<InProcess>,
}

/// Starts a server, which is ready when this returns.
#[napi(catch_unwind)]
pub fn start_local_server() -> napi::Result<LocalServer> {
    let server = without_signals(InProcess::start)?;
    Ok(LocalServer { address: server.address().to_string(), server: Some(server) })
}

#[napi]
impl LocalServer {
    /// The listen address, as `host:port`.
    #[napi(getter)]
    pub fn address(&self) -> String {
        self.address.clone()
    }

    /// Stops the server and closes its connections.
    #[napi(catch_unwind)]
    pub fn stop(&mut self) {
        self.server = None;
    }
}
