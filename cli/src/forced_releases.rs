//! `ticketing forced-releases`: which locks operators have released by force.

use std::cmp::Reverse;

use comfy_table::{Table, presets};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::args::ForcedReleases;
use crate::failure::{Failure, print_result};
use crate::locks::{client, shown};
use crate::output::{self, Format};
use crate::times::moment;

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
}

/// Prints those of all servers, the latest first; the exit code.
pub(crate) fn run(args: &ForcedReleases, format: Format) -> Result<u8, Failure> {
    let answers = args.admin.ask_all::<Page>("/forced-releases")?;
    let is_heard = answers.iter().any(|(_, answer)| answer.is_ok());
    let (mut releases, mut heard) = (Vec::new(), Vec::new());
    for (address, answer) in answers {
        match answer {
            Ok(page) => {
                releases.extend(page.forced_releases);
                heard.push(address.to_string());
            }
            Err(problem) if is_heard => {
                output::note(&format!("those of {address} are missing: {}", problem.message()));
            }
            Err(problem) => return Err(problem),
        }
    }
    releases.sort_by_key(|release| Reverse(release.at_ms));
    match format {
        Format::Json => print_result(&json!({ "forced_releases": releases }).to_string())?,
        Format::Human if releases.is_empty() => {
            output::note(&format!("none was released by force at {} since its start", heard.join(", ")));
        }
        Format::Human => print_result(&table(&releases).to_string())?,
    }
    Ok(0)
}

fn table(releases: &[ForcedRelease]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header(["when", "lock", "taken from", "reason", "asked for by", "token"]);
    for release in releases {
        let ForcedRelease { at_ms, key, token, client: address, client_name, reason, by } = release;
        table.add_row([
            moment(*at_ms),
            shown(key),
            client(address.as_deref(), client_name.as_deref()),
            shown(reason),
            by.clone(),
            token.clone(),
        ]);
    }
    table
}
