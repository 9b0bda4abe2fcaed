//! Admin API requests of the subcommands.

use serde_json::Value;
use ticketing_admin_client::AdminClient;

use crate::config::command::AdminArgs;

/// One client per `--admin` address; at least one.
pub(super) fn clients(args: &AdminArgs) -> Result<Vec<AdminClient>, String> {
    if args.admin.is_empty() {
        return Err("no admin address given".to_owned());
    }
    AdminClient::from_flags(&args.admin, args.admin_secret_file.as_deref(), args.admin_tls_ca.as_deref())
}

/// Sends the request to the first reachable server. Returns that server and the response body.
pub(super) async fn call(
    args: &AdminArgs,
    method: &str,
    path: &str,
) -> Result<(AdminClient, String), String> {
    let mut servers = clients(args)?;
    let mut server = servers.remove(0);
    for other in servers {
        // An operation may take effect even if its response is lost, so the request is sent only once.
        if server.reach().await.is_ok() {
            break;
        }
        server = other;
    }
    let response = server.request(method, path).await.map_err(|error| error.to_string())?;
    Ok((server, response))
}

pub(super) fn parse(server: &AdminClient, response: &str) -> Result<Value, String> {
    serde_json::from_str(response)
        .map_err(|error| format!("unexpected response from {server} (is it a Ticketing server?): {error}"))
}
