//! The subcommands. Each returns its output or an error message.

mod admin;
pub(super) mod dev;
pub(super) mod resize;
mod table;
pub(super) mod tenants;

use std::io::Write as _;

use ticketing_cluster::Init;

use crate::config::command::{AdminArgs, InitParams};
use admin::{call, parse};

const NO_TOKEN_FLOOR: &str = "no node has a record of the previous cluster's tokens, and --token-floor is not set: \
    the new tokens are higher only if this machine's clock is correct. Compare the first one with your highest \
    stored token";

/// Explains the restart grace period of a new cluster, and how to shorten it.
fn grace_notice(secs: u8) -> String {
    match secs {
        0 => String::new(),
        secs => format!(
            "The cluster grants locks in {secs} s, after the leases of any previous cluster have expired. \
             (--restart-grace must cover the longest lease and minimum hold, or be 0 if there was no previous cluster.)\n"
        ),
    }
}

pub(super) async fn init(settings: InitParams) -> Result<String, String> {
    let InitParams { slots, peer: files, new_identity, force, token_floor, restart_grace_secs, wait } =
        settings;
    let peer = files.load().await.map_err(|error| error.to_string())?;
    if let Some(problem) = files.foreign(&peer) {
        // A failure to write to standard error cannot be reported.
        let _ = writeln!(std::io::stderr(), "warning: {problem}");
    }
    let init = Init { slots, peer, token_floor, new_identity, restart_grace_secs, wait };
    let report = |error| {
        let _ = writeln!(std::io::stderr(), "waiting up to {} s (--wait): {error}", wait.as_secs());
    };
    init.reporting_unreachable(initialize(&init, force), report).await
}

async fn initialize(init: &Init, force: bool) -> Result<String, String> {
    if init.new_identity && !init.has_token_floor().await.map_err(|error| error.to_string())? {
        let _ = writeln!(std::io::stderr(), "warning: {NO_TOKEN_FLOOR}");
    }
    let (outcome, advice) = if force {
        (init.force().await, "The fencing domain is new: update your fence tables and `expect_domain`.\n")
    } else {
        (init.run().await, "")
    };
    let identity = outcome.map_err(|error| error.to_string())?;
    Ok(format!("initialized cluster {identity}\n{}{advice}", grace_notice(init.restart_grace_secs)))
}

pub(super) async fn status(admin: &AdminArgs, json: bool) -> Result<String, String> {
    let (server, response) = call(admin, "GET", "/status").await?;
    Ok(if json { response + "\n" } else { table::of(&parse(&server, &response)?) })
}

pub(super) async fn replace(admin: &AdminArgs, member: &str) -> Result<String, String> {
    call(admin, "POST", &format!("/replace/{member}")).await?;
    Ok(format!("a new server may replace member {member} within the next ten minutes\n"))
}

pub(super) async fn transfer(admin: &AdminArgs, to: Option<String>, json: bool) -> Result<String, String> {
    let query = to.map(|to| format!("?to={to}")).unwrap_or_default();
    let (server, response) = call(admin, "POST", &format!("/transfer{query}")).await?;
    if json {
        return Ok(response);
    }
    Ok(format!("{} is the leader\n", parse(&server, &response)?["leader"].as_str().unwrap_or_default()))
}
