//! `ticketing forced-releases`: lists the locks that operators have force-released.

use std::cmp::Reverse;

use comfy_table::{Table, presets};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::admin::locks::{client, with_credential};
use crate::args::ForcedReleases;
use crate::output::escaped;
use crate::output::failure::{Failure, print_result};
use crate::output::time_format::timestamp;
use crate::output::{self, Format};

#[derive(Debug, Deserialize)]
struct Page {
    forced_releases: Vec<ForcedRelease>,
}

#[derive(Debug, Deserialize, Serialize)]
struct ForcedRelease {
    at_ms: u64,
    key: String,
    token: String,
    client: Option<String>,
    client_name: Option<String>,
    reason: String,
    by: String,
    credential: Option<String>,
}

/// Prints the forced releases of all servers, newest first. Returns the exit code.
pub(crate) fn run(args: &ForcedReleases, format: Format) -> Result<u8, Failure> {
    let (mut releases, mut responders) = (Vec::new(), Vec::new());
    for (address, page) in args.admin.get_available::<Page>("/forced-releases")? {
        releases.extend(page.forced_releases);
        responders.push(address.to_string());
    }
    releases.sort_by_key(|release| Reverse(release.at_ms));
    match format {
        Format::Json => print_result(&json!({ "forced_releases": releases }).to_string())?,
        Format::Human if releases.is_empty() => {
            output::note(&format!("no forced releases on {} since startup", responders.join(", ")));
        }
        Format::Human => print_result(&table(&releases).to_string())?,
    }
    Ok(0)
}

fn table(releases: &[ForcedRelease]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header(["time", "lock", "holder", "reason", "requested by", "token"]);
    for release in releases {
        let ForcedRelease { at_ms, key, token, client: address, client_name, reason, by, credential } =
            release;
        table.add_row([
            timestamp(*at_ms),
            escaped(key),
            client(address.as_deref(), client_name.as_deref()),
            escaped(reason),
            with_credential(by.clone(), credential.as_deref()),
            token.clone(),
        ]);
    }
    table
}
