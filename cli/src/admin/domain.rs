//! Applies `--expect-domain` to admin requests. The admin address is configured separately from the client
//! addresses, so it can belong to another service.

use std::env;

use ticketing::Domain;
use ticketing_admin_client::{AdminClient, AdminError};
use ticketing_inputs::{Reader, unknown_variables, unquote};

use crate::args::AdminAddresses;
use crate::output;
use crate::output::exit::Exit;
use crate::output::failure::Failure;

const VARIABLE: &str = "TICKETING_EXPECT_DOMAIN";

/// The HTTP status with which this module reports a server that is not known to be in the expected domain.
pub(super) const WRONG_DOMAIN: u16 = 412;

impl AdminAddresses {
    /// An invalid or misspelled setting is an error, because ignoring it would disable the check.
    pub(super) fn expected_domain(&self) -> Result<Option<Domain>, Failure> {
        let (name, text) = match (&self.expect_domain, env::var_os(VARIABLE)) {
            (Some(text), _) => ("--expect-domain", text.clone()),
            (None, Some(value)) => (VARIABLE, value.to_string_lossy().into_owned()),
            (None, None) => {
                let unknown = unknown_variables(Reader::Client, env::vars_os());
                let misspelled = unknown.iter().find(|unknown| unknown.meant == VARIABLE);
                return misspelled.map_or(Ok(None), |it| Err(Failure::new(Exit::Usage, it.to_string())));
            }
        };
        let invalid =
            || Failure::new(Exit::Usage, format!("{name} is {text:?}: expected 32 hexadecimal digits"));
        Domain::parse(unquote(&text)).map(Some).ok_or_else(invalid)
    }
}

/// Sends a request, and rejects a server outside the `expected` domain.
///
/// A server that reports no domain may be read, because an operator must see a node that is not a member yet.
/// A mutation is sent only after the server has reported the expected domain.
pub(super) async fn request_in(
    expected: Option<Domain>,
    server: &AdminClient,
    method: &str,
    path: &str,
) -> Result<String, AdminError> {
    let Some(expected) = expected else { return server.request(method, path).await };
    let is_read = method == "GET";
    // A tenant may not read `/status`, but its error has the domain too.
    let reply = server.reply("GET", if is_read { path } else { "/status" }).await?;
    let rejected = |said| Err(AdminError::Refused { status: WRONG_DOMAIN, said });
    let unchecked = format!("{server} reports no fencing domain, so --expect-domain cannot be checked");
    match reply.domain.as_deref().and_then(Domain::parse) {
        Some(domain) if domain != expected => rejected(format!(
            "{server} is in fencing domain {domain}, but {expected} is expected: check --admin"
        )),
        Some(_) if is_read => reply.body,
        Some(_) => server.request(method, path).await,
        None if is_read => reply.body.inspect(|_| output::note(&unchecked)),
        None => {
            rejected(format!("{unchecked}: use the leader's address, or omit the flag and unset {VARIABLE}"))
        }
    }
}
