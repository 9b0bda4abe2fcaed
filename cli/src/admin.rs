//! Questions to the admin addresses of the servers.

use std::net::SocketAddr;

use serde::Deserialize;
use ticketing_admin_client::{AdminError, AdminSecret, reach, request};
use tokio::task::JoinSet;

use crate::args::AdminAddresses;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::runtime::runtime;

/// A node that does not lead says so by this HTTP status.
const ELSEWHERE: u16 = 421;

/// What the server at an address answers, or else why it does not.
pub(crate) type Answer<T> = (SocketAddr, Result<T, Failure>);

impl AdminAddresses {
    /// The answer of the node that leads, or else why nobody answers.
    pub(crate) fn ask(&self, method: &str, path: &str) -> Result<String, Failure> {
        let answer = runtime()?.block_on(self.ask_leader(method, path))?;
        Ok(answer.1)
    }

    /// What each of them answers. They are asked at once, after it is known who is there: so no answer grows
    /// old while another one does not come.
    pub(crate) fn ask_all<T: for<'a> Deserialize<'a>>(
        &self,
        path: &'static str,
    ) -> Result<Vec<Answer<T>>, Failure> {
        let secret = self.secret()?;
        runtime()?.block_on(async {
            let sought = self.addresses.iter().map(|&address| (address, tokio::spawn(reach(address))));
            let mut found = Vec::new();
            for (address, there) in sought.collect::<Vec<_>>() {
                found.push((address, there.await.map_err(|error| Failure::system("a task", error))?));
            }
            let asked = found.into_iter().map(|(address, there)| {
                let secret = secret.clone();
                let answer = async move {
                    there?;
                    request(address, secret.as_ref(), "GET", path).await
                };
                (address, tokio::spawn(answer))
            });
            let mut answers = Vec::new();
            for (address, answer) in asked.collect::<Vec<_>>() {
                let answer = answer.await.map_err(|error| Failure::system("a task", error))?;
                answers.push((
                    address,
                    answer.map_err(|error| failure(&error)).and_then(|answer| read(&answer)),
                ));
            }
            Ok(answers)
        })
    }

    /// The secret that they ask for, if it is given.
    pub(crate) fn secret(&self) -> Result<Option<AdminSecret>, Failure> {
        let secret = self.secret_file.as_deref().map(AdminSecret::read).transpose();
        secret.map_err(|problem| Failure::new(Exit::Usage, problem))
    }

    /// The same, and where that node was asked.
    pub(crate) async fn ask_leader(&self, method: &str, path: &str) -> Result<(SocketAddr, String), Failure> {
        let secret = self.secret()?;
        let mut problem = None;
        // In the order in which they turn out to be there: one that hangs holds nobody up.
        let is_alone = self.addresses.len() == 1;
        let seek = |&address| async move { (address, if is_alone { Ok(()) } else { reach(address).await }) };
        let mut sought = self.addresses.iter().map(seek).collect::<JoinSet<_>>();
        while let Some(found) = sought.join_next().await {
            let (address, there) = found.map_err(|error| Failure::system("a task", error))?;
            if let Err(error) = there {
                problem = problem.or(Some(error));
                continue;
            }
            match request(address, secret.as_ref(), method, path).await {
                Ok(answer) => return Ok((address, answer)),
                Err(error @ AdminError::Refused { status, .. }) if status != ELSEWHERE => {
                    return Err(failure(&error));
                }
                // Who names the leader knows more than who does not answer.
                Err(error @ AdminError::Refused { .. }) => problem = Some(error),
                Err(error) => problem = problem.or(Some(error)),
            }
        }
        Err(problem.as_ref().map_or_else(|| Failure::new(Exit::Usage, "no admin address is named"), failure))
    }
}

/// Reads the JSON of an answer.
pub(crate) fn read<T: for<'a> Deserialize<'a>>(answer: &str) -> Result<T, Failure> {
    serde_json::from_str(answer).map_err(|error| {
        Failure::new(Exit::Unavailable, format!("the server's answer makes no sense: {error}"))
    })
}

fn failure(error: &AdminError) -> Failure {
    let exit = match error {
        AdminError::Unreachable(_) => Exit::NotConnected,
        AdminError::Refused { status, .. } => match *status {
            400 => Exit::Usage,
            404 => Exit::NotHeld,
            401 | 403 => Exit::Auth,
            ELSEWHERE => Exit::Busy,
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
    fn nonsense_is_told_as_such() {
        assert!(read::<Value>("<html>").is_err_and(|failure| failure.code == Exit::Unavailable.code()));
    }
}
