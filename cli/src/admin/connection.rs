//! Requests to the servers' admin API.

use futures_util::future::join_all;
use serde::Deserialize;
use ticketing_admin_client::{AdminClient, AdminError, DerivedPassword};
use tokio::task::JoinSet;

use crate::admin::domain::{WRONG_DOMAIN, request_in};
use crate::args::AdminAddresses;
use crate::output;
use crate::output::exit::Exit;
use crate::output::failure::Failure;
use crate::runtime::runtime;

/// HTTP status with which a node that is not the leader rejects a request.
const NOT_LEADER: u16 = 421;

/// An admin address and its response or error.
pub(crate) type Response<T> = (AdminClient, Result<T, Failure>);

impl AdminAddresses {
    /// Sends a request to the leader and returns its admin address and the response body.
    pub(crate) fn request(&self, method: &str, path: &str) -> Result<(AdminClient, String), Failure> {
        block_on(self.request_leader(method, path))
    }

    /// Queries every address concurrently. All addresses are probed first, so that the responses do
    /// not go stale while an unreachable server times out.
    pub(crate) fn get_all<T: for<'a> Deserialize<'a>>(
        &self,
        path: &str,
    ) -> Result<Vec<Response<T>>, Failure> {
        let (servers, domain) = (self.clients()?, self.expected_domain()?);
        block_on(async {
            let probes = join_all(servers.iter().map(AdminClient::reach)).await;
            let get = async |(server, reachable): (AdminClient, Result<(), AdminError>)| {
                let response = match reachable {
                    Ok(()) => request_in(domain, &server, "GET", path).await,
                    Err(error) => Err(error),
                };
                let response =
                    response.map_err(|error| failure(&error)).and_then(|body| read(&server, &body));
                (server, response)
            };
            Ok(join_all(servers.into_iter().zip(probes).map(get)).await)
        })
    }

    /// Like [`Self::get_all`], but only warns of the servers that fail, unless all do.
    pub(crate) fn get_available<T: for<'a> Deserialize<'a>>(
        &self,
        path: &str,
    ) -> Result<Vec<(AdminClient, T)>, Failure> {
        let responses = self.get_all(path)?;
        let any_responded = responses.iter().any(|(_, response)| response.is_ok());
        let mut pages = Vec::new();
        for (address, response) in responses {
            match response {
                Ok(page) => pages.push((address, page)),
                Err(problem) if any_responded => {
                    output::note(&format!("results from {address} are missing: {}", problem.message()));
                }
                Err(problem) => return Err(problem),
            }
        }
        Ok(pages)
    }

    fn clients(&self) -> Result<Vec<AdminClient>, Failure> {
        let (secret_file, ca_file) = (self.admin_secret_file.as_deref(), self.admin_tls_ca.as_deref());
        let clients = AdminClient::from_flags(&self.addresses, secret_file, ca_file)
            .map_err(|problem| Failure::new(Exit::Usage, problem))?;
        let password = DerivedPassword::new(self.secret_file.clone(), None);
        Ok(clients.into_iter().map(|client| client.with_password(&password)).collect())
    }

    /// Sends a request to the leader. Returns the leader's admin address and the response body.
    pub(crate) async fn request_leader(
        &self,
        method: &str,
        path: &str,
    ) -> Result<(AdminClient, String), Failure> {
        let (domain, mut problem) = (self.expected_domain()?, None);
        // Try addresses in the order in which their probes complete, so a hung server delays nothing.
        let is_single = self.addresses.len() == 1;
        let probe = |server: AdminClient| async move {
            (if is_single { Ok(()) } else { server.reach().await }, server)
        };
        let mut rejected = None;
        let mut probes = self.clients()?.into_iter().map(probe).collect::<JoinSet<_>>();
        while let Some(probed) = probes.join_next().await {
            let (reachable, server) =
                probed.map_err(|error| Failure::system("admin request task failed", error))?;
            if let Err(error) = reachable {
                problem = problem.or(Some(error));
                continue;
            }
            match request_in(domain, &server, method, path).await {
                Ok(response) => return Ok((server, response)),
                // The leader may still accept: its secrets differ during a rotation, and a new node has no domain.
                Err(error @ AdminError::Refused { status: 401 | WRONG_DOMAIN, .. }) => rejected = Some(error),
                // A redirect to the leader is more useful to report than a connection error.
                Err(error @ AdminError::Refused { status: NOT_LEADER, .. }) => problem = Some(error),
                Err(error @ AdminError::Refused { .. }) => return Err(failure(&error)),
                Err(error) => problem = problem.or(Some(error)),
            }
        }
        Err(rejected
            .or(problem)
            .as_ref()
            .map_or_else(|| Failure::new(Exit::Usage, "no admin address given"), failure))
    }
}

/// Runs admin requests. A DNS lookup that has timed out does not delay the return.
pub(crate) fn block_on<T>(requests: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = runtime()?;
    let outcome = runtime.block_on(requests);
    runtime.shutdown_background();
    outcome
}

/// Parses a JSON response.
pub(crate) fn read<T: for<'a> Deserialize<'a>>(server: &AdminClient, response: &str) -> Result<T, Failure> {
    serde_json::from_str(response)
        .map_err(|error| Failure::new(Exit::Unavailable, format!("{server}: invalid response: {error}")))
}

/// Converts an error to the exit code of its cause.
pub(crate) fn failure(error: &AdminError) -> Failure {
    let exit = match error {
        AdminError::Unreachable(_) => Exit::NotConnected,
        AdminError::Refused { status, .. } => match *status {
            400 => Exit::Usage,
            404 => Exit::NotHeld,
            401 | 403 => Exit::Auth,
            WRONG_DOMAIN => Exit::WrongDomain,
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
        let server = AdminClient::new(([127, 0, 0, 1], 1).into(), None);
        assert!(
            read::<Value>(&server, "<html>").is_err_and(|failure| failure.code == Exit::Unavailable.code())
        );
    }
}
