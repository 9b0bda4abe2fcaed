//! Requests to the servers' admin API.

use std::net::SocketAddr;

use serde::Deserialize;
use ticketing_admin_client::{AdminError, AdminSecret, reach, request};
use tokio::task::JoinSet;

use crate::args::AdminAddresses;
use crate::output::exit::Exit;
use crate::output::failure::Failure;
use crate::runtime::runtime;

/// HTTP status with which a node that is not the leader rejects a request.
const NOT_LEADER: u16 = 421;

/// An admin address and its response or error.
pub(crate) type Response<T> = (SocketAddr, Result<T, Failure>);

impl AdminAddresses {
    /// Sends a request to the leader and returns the response body.
    pub(crate) fn request(&self, method: &str, path: &str) -> Result<String, Failure> {
        let response = runtime()?.block_on(self.request_leader(method, path))?;
        Ok(response.1)
    }

    /// Queries every address concurrently. All addresses are probed first, so that the responses do
    /// not go stale while an unreachable server times out.
    pub(crate) fn get_all<T: for<'a> Deserialize<'a>>(
        &self,
        path: &'static str,
    ) -> Result<Vec<Response<T>>, Failure> {
        let secret = self.secret()?;
        runtime()?.block_on(async {
            let probes = self.addresses.iter().map(|&address| (address, tokio::spawn(reach(address))));
            let mut probed = Vec::new();
            for (address, reachable) in probes.collect::<Vec<_>>() {
                probed.push((
                    address,
                    reachable.await.map_err(|error| Failure::system("admin request task failed", error))?,
                ));
            }
            let requests = probed.into_iter().map(|(address, reachable)| {
                let secret = secret.clone();
                let response = async move {
                    reachable?;
                    request(address, secret.as_ref(), "GET", path).await
                };
                (address, tokio::spawn(response))
            });
            let mut responses = Vec::new();
            for (address, response) in requests.collect::<Vec<_>>() {
                let response =
                    response.await.map_err(|error| Failure::system("admin request task failed", error))?;
                responses.push((
                    address,
                    response.map_err(|error| failure(&error)).and_then(|response| read(&response)),
                ));
            }
            Ok(responses)
        })
    }

    /// Reads the admin secret, if one is configured.
    pub(crate) fn secret(&self) -> Result<Option<AdminSecret>, Failure> {
        let secret = self.secret_file.as_deref().map(AdminSecret::read).transpose();
        secret.map_err(|problem| Failure::new(Exit::Usage, problem))
    }

    /// Sends a request to the leader. Returns the leader's admin address and the response body.
    pub(crate) async fn request_leader(
        &self,
        method: &str,
        path: &str,
    ) -> Result<(SocketAddr, String), Failure> {
        let secret = self.secret()?;
        let mut problem = None;
        // Try addresses in the order in which their probes complete, so a hung server delays nothing.
        let is_single = self.addresses.len() == 1;
        let probe =
            |&address| async move { (address, if is_single { Ok(()) } else { reach(address).await }) };
        let mut probes = self.addresses.iter().map(probe).collect::<JoinSet<_>>();
        while let Some(probed) = probes.join_next().await {
            let (address, reachable) =
                probed.map_err(|error| Failure::system("admin request task failed", error))?;
            if let Err(error) = reachable {
                problem = problem.or(Some(error));
                continue;
            }
            match request(address, secret.as_ref(), method, path).await {
                Ok(response) => return Ok((address, response)),
                Err(error @ AdminError::Refused { status, .. }) if status != NOT_LEADER => {
                    return Err(failure(&error));
                }
                // A redirect to the leader is more useful to report than a connection error.
                Err(error @ AdminError::Refused { .. }) => problem = Some(error),
                Err(error) => problem = problem.or(Some(error)),
            }
        }
        Err(problem.as_ref().map_or_else(|| Failure::new(Exit::Usage, "no admin address given"), failure))
    }
}

/// Parses a JSON response.
pub(crate) fn read<T: for<'a> Deserialize<'a>>(response: &str) -> Result<T, Failure> {
    serde_json::from_str(response)
        .map_err(|error| Failure::new(Exit::Unavailable, format!("invalid response from server: {error}")))
}

fn failure(error: &AdminError) -> Failure {
    let exit = match error {
        AdminError::Unreachable(_) => Exit::NotConnected,
        AdminError::Refused { status, .. } => match *status {
            400 => Exit::Usage,
            404 => Exit::NotHeld,
            401 | 403 => Exit::Auth,
            NOT_LEADER => Exit::Busy,
            _ => Exit::Unavailable,
        },
    };
    Failure::new(exit, error.to_string())
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn invalid_json_is_reported_as_unavailable() {
        assert!(read::<Value>("<html>").is_err_and(|failure| failure.code == Exit::Unavailable.code()));
    }
}
