//! What the checkers of a simulation need to observe a server.
//!
//! This module is not part of the stable API and may change in any release.

use ticketing_cluster::Cluster;
use ticketing_engine::Nanos;

use crate::clock::Clock;
use crate::config::ValidSettings;
use crate::server::Server;
use crate::start_error::StartError;

pub use crate::driver::interceptor::Interceptor;

/// Starts a server, and also returns its replicated log, if it has one.
///
/// # Errors
/// As for [`Server::spawn`].
pub async fn start(
    config: ValidSettings,
    interceptor: impl Interceptor,
) -> Result<(Server, Option<Cluster>), StartError> {
    let server = Server::start_with(config, interceptor).await?;
    let cluster = server.cluster();
    Ok((server, cluster))
}

/// Reads the clock that the server uses for leases.
#[must_use]
pub fn now() -> Nanos {
    Clock::SYSTEM.now()
}
