//! What the process does beside serving.

mod dev;
mod table;

use std::io::Write as _;

use ticketing_admin_client::{AdminSecret, reach, request};
use ticketing_cluster::{Init, InitError};
use ticketing_peer::ClusterId;
use ticketing_server::config::{AdminAddress, InitSettings, Operation};

/// What a new cluster waits for, and how to say that it need not.
fn about_grace(secs: u8) -> String {
    match secs {
        0 => String::new(),
        secs => format!(
            "It grants locks in {secs} s: until then a client of a former cluster may still hold one. \
             (--restart-grace SECS says which lease was the longest there, and 0 that there was none.)\n"
        ),
    }
}

/// Does it, and returns what is to be printed.
pub(crate) async fn run(operation: Operation) -> Result<String, String> {
    match operation {
        Operation::Init(settings) => initialize(*settings, Init::run).await,
        Operation::ForceInit(settings) => {
            let report = initialize(*settings, Init::force).await?;
            Ok(report + "The fencing domain is new: update your fence tables and `expect_domain`.\n")
        }
        Operation::Status { admin, json } => {
            let status = ask(&admin, "GET", "/status").await?;
            if json {
                return Ok(status + "\n");
            }
            let status = serde_json::from_str(&status).map_err(|error| {
                format!("{} does not answer as a Ticketing server does: {error}", admin.address)
            })?;
            Ok(table::of(&status))
        }
        Operation::Replace { slot, admin } => {
            ask(&admin, "POST", &format!("/replace/{slot}")).await?;
            Ok(format!("a new server may take the place of {slot} within the next ten minutes\n"))
        }
        Operation::Transfer { to, admin, json } => {
            let query = to.map(|to| format!("?to={to}")).unwrap_or_default();
            let answer = ask(&admin, "POST", &format!("/transfer{query}")).await?;
            if json {
                return Ok(answer);
            }
            let answer: serde_json::Value = serde_json::from_str(&answer).map_err(|error| {
                format!("{} does not answer as a Ticketing server does: {error}", admin.address)
            })?;
            Ok(format!("{} leads\n", answer["leader"].as_str().unwrap_or_default()))
        }
        Operation::FinishUpgrade { admin } => {
            ask(&admin, "POST", "/finish-upgrade").await?;
            Ok("the upgrade is finished: no node can go back to the release before\n".to_owned())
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
        // Without a standard error there is nobody to tell.
        let _ = writeln!(std::io::stderr(), "warning: {problem}");
    }
    let init = Init { slots, peer, token_floor, new_identity, restart_grace_secs, wait };
    let identity = run(&init).await.map_err(|error| error.to_string())?;
    Ok(format!("initialised cluster {identity}\n{}", about_grace(restart_grace_secs)))
}

/// Asks the first of the servers that answers at all.
async fn ask(admin: &AdminAddress, method: &str, path: &str) -> Result<String, String> {
    let secret = admin.secret_file.as_deref().map(AdminSecret::read).transpose()?;
    let mut address = admin.address;
    for &other in &admin.others {
        // What is to be done may have been done where the answer is lost, so it is asked for only once.
        if reach(address).await.is_ok() {
            break;
        }
        address = other;
    }
    request(address, secret.as_ref(), method, path).await.map_err(|error| error.to_string())
}
