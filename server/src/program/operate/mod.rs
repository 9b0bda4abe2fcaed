//! Runs the subcommands.

mod dev;
mod table;

use std::io::Write as _;

use ticketing_admin_client::{AdminSecret, reach, request};
use ticketing_cluster::{Init, InitError};
use ticketing_peer::ClusterId;

use crate::config::{AdminAddress, InitSettings, Operation};

/// Explains the restart grace period of a new cluster, and how to shorten it.
fn grace_notice(secs: u8) -> String {
    match secs {
        0 => String::new(),
        secs => format!(
            "The cluster grants locks in {secs} s, after the leases of any previous cluster have expired. \
             (Set --restart-grace to the longest lease that was in use, or to 0 if there was no previous cluster.)\n"
        ),
    }
}

/// Runs the subcommand and returns its output.
pub(crate) async fn run(operation: Operation, forces_init: bool) -> Result<String, String> {
    match operation {
        Operation::Init(settings) if forces_init => {
            let report = initialize(*settings, Init::force).await?;
            Ok(report + "The fencing domain is new: update your fence tables and `expect_domain`.\n")
        }
        Operation::Init(settings) => initialize(*settings, Init::run).await,
        Operation::Status { admin, json } => {
            let status = call(&admin, "GET", "/status").await?;
            if json {
                return Ok(status + "\n");
            }
            let status = serde_json::from_str(&status).map_err(|error| {
                format!("unexpected response from {} (is it a Ticketing server?): {error}", admin.address)
            })?;
            Ok(table::of(&status))
        }
        Operation::Replace { slot, admin } => {
            call(&admin, "POST", &format!("/replace/{slot}")).await?;
            Ok(format!("a new server may replace member {slot} within the next ten minutes\n"))
        }
        Operation::Transfer { to, admin, json } => {
            let query = to.map(|to| format!("?to={to}")).unwrap_or_default();
            let response = call(&admin, "POST", &format!("/transfer{query}")).await?;
            if json {
                return Ok(response);
            }
            let response: serde_json::Value = serde_json::from_str(&response).map_err(|error| {
                format!("unexpected response from {} (is it a Ticketing server?): {error}", admin.address)
            })?;
            Ok(format!("{} is the leader\n", response["leader"].as_str().unwrap_or_default()))
        }
        Operation::FinishUpgrade { admin } => {
            call(&admin, "POST", "/finish-upgrade").await?;
            Ok("the upgrade is finished: nodes can no longer be downgraded\n".to_owned())
        }
        Operation::Dev { nodes, dir } => dev::run(nodes, dir).await,
    }
}

async fn initialize(
    settings: InitSettings,
    run: impl AsyncFnOnce(&Init) -> Result<ClusterId, InitError>,
) -> Result<String, String> {
    let InitSettings { slots, peer: files, new_identity, token_floor, restart_grace_secs, wait } = settings;
    let peer = files.load().await.map_err(|error| error.to_string())?;
    if let Some(problem) = files.foreign(&peer) {
        // A failure to write to standard error cannot be reported.
        let _ = writeln!(std::io::stderr(), "warning: {problem}");
    }
    let init = Init { slots, peer, token_floor, new_identity, restart_grace_secs, wait };
    let identity = run(&init).await.map_err(|error| error.to_string())?;
    Ok(format!("initialized cluster {identity}\n{}", grace_notice(restart_grace_secs)))
}

/// Sends the request to the first reachable server.
async fn call(admin: &AdminAddress, method: &str, path: &str) -> Result<String, String> {
    let secret = admin.secret_file.as_deref().map(AdminSecret::read).transpose()?;
    let mut address = admin.address;
    for &other in &admin.others {
        // An operation may take effect even if its response is lost, so the request is sent only once.
        if reach(address).await.is_ok() {
            break;
        }
        address = other;
    }
    request(address, secret.as_ref(), method, path).await.map_err(|error| error.to_string())
}
