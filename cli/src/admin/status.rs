//! `ticketing status`: reports server readiness and cluster member health.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use comfy_table::{Table, presets};
use serde::Deserialize;
use serde_json::{Value, json};
use ticketing_admin_client::health_text;

use crate::admin::connection::Response;
use crate::args::Status;
use crate::output::exit::Exit;
use crate::output::failure::{Failure, print_result};
use crate::output::time_format::duration;
use crate::output::{self, Format};

/// A server's `/status` response.
#[derive(Debug, Deserialize)]
struct Server {
    version: String,
    obstacle: Option<String>,
    uptime_seconds: u64,
    connections: Connections,
    locks: Locks,
    waiters: Waiters,
    cluster: Option<Cluster>,
    /// Member health. Only the leader reports it.
    #[serde(default)]
    members: Option<Vec<Health>>,
    /// Conditions that may soon prevent the server from granting locks.
    #[serde(default)]
    warnings: Vec<String>,
    /// The membership change in progress.
    plan_summary: Option<String>,
}

/// A member's health, based on its worst values in the last 30 s.
#[derive(Debug, Deserialize)]
struct Health {
    node: u64,
    health: String,
    problem: Option<String>,
    worst: Option<Worst>,
}

#[derive(Clone, Copy, Debug, Deserialize)]
struct Worst {
    silence_ms: u64,
    behind: u64,
}

#[derive(Debug, Deserialize)]
struct Connections {
    open: u64,
}

#[derive(Debug, Deserialize)]
struct Locks {
    held: u64,
}

#[derive(Debug, Deserialize)]
struct Waiters {
    waiting: u64,
}

#[derive(Debug, Deserialize)]
struct Cluster {
    slot: String,
    role: String,
    #[serde(default)]
    serving: bool,
    #[serde(default)]
    term: u64,
    leader: Option<Member>,
    #[serde(default)]
    voters: Vec<Member>,
    #[serde(default)]
    learners: Vec<Member>,
}

/// A member as another node sees it. Only the leader knows replication progress.
#[derive(Debug, Deserialize)]
struct Member {
    node: u64,
    slot: String,
    client: String,
    heard_ms_ago: Option<u64>,
    matched: Option<u64>,
    #[serde(default)]
    release: Option<String>,
}

/// Queries all servers concurrently and prints their status. Returns the exit code.
pub(crate) fn run(args: &Status, format: Format) -> Result<u8, Failure> {
    let responses = args.admin.get_all::<Value>("/status")?;
    let is_ready =
        responses.iter().any(|(_, response)| response.as_ref().is_ok_and(|server| server["ready"] == true));
    match format {
        Format::Human => print_result(&render_text(&responses)),
        Format::Json => {
            let servers = responses.iter().map(|(address, response)| {
                json!({ "admin": address.to_string(), "status": response.as_ref().ok(), "error": response.as_ref().err().map(Failure::message) })
            });
            print_result(&json!({ "servers": servers.collect::<Vec<_>>() }).to_string())
        }
    }?;
    if is_ready {
        if format == Format::Human {
            print_leader_hint(args, &responses);
        }
        return Ok(0);
    }
    match responses.iter().find_map(|(_, response)| response.as_ref().err()) {
        Some(problem) if responses.iter().all(|(_, response)| response.is_err()) => {
            output::note("no server returned its status");
            Ok(problem.code)
        }
        _ => {
            output::note("no server is ready");
            Ok(Exit::Busy.code())
        }
    }
}

/// If only followers were queried, prints the leader's admin address, which followers return when
/// they reject a lock listing.
fn print_leader_hint(args: &Status, responses: &[Response<Value>]) {
    let mut servers = responses.iter().filter_map(|(_, response)| response.as_ref().ok());
    if servers.all(|server| server["cluster"]["serving"] == false)
        && omits_leader(responses)
        && let Err(redirect) = args.admin.request("GET", "/locks?limit=1")
        // The status itself needs no password.
        && redirect.code != Exit::Auth.code()
    {
        output::note(redirect.message());
    }
}

/// Whether the leader is known, and is none of the queried servers. A server that did not respond may be the leader.
fn omits_leader(responses: &[Response<Value>]) -> bool {
    let clusters =
        responses.iter().map(|(_, response)| Cluster::deserialize(&response.as_ref().ok()?["cluster"]).ok());
    let Some(clusters) = clusters.collect::<Option<Vec<_>>>() else { return false };
    let newest = clusters.iter().max_by_key(|cluster| (cluster.term, cluster.leader.is_some()));
    let leader = newest.and_then(|cluster| cluster.leader.as_ref());
    leader.is_some_and(|leader| clusters.iter().all(|cluster| cluster.slot != leader.slot))
}

fn render_text(responses: &[Response<Value>]) -> String {
    let mut servers = Table::new();
    servers.load_style(presets::UTF8_HORIZONTAL_ONLY);
    servers.set_header(["server", "grants locks", "role", "held", "waiting", "clients", "uptime", "version"]);
    let (mut clusters, mut warnings) = (Vec::new(), Vec::new());
    for (address, response) in responses {
        let server = match response {
            Ok(response) => {
                Server::deserialize(response).map_err(|error| format!("invalid response: {error}"))
            }
            Err(problem) => Err(problem.message().to_owned()),
        };
        match server {
            Err(problem) => {
                // The error is too long for a table cell.
                warnings.push(format!("{address}: {}", problem.trim_start_matches(&format!("{address}: "))));
                servers.add_row([address.to_string(), "unknown".to_owned()]);
            }
            Ok(server) => {
                let role = server.cluster.as_ref().map_or("standalone", |cluster| &cluster.role);
                let name =
                    server.cluster.as_ref().map_or(String::new(), |cluster| format!(" ({})", cluster.slot));
                warnings.extend(server.warnings.iter().map(|warning| format!("{address}{name}: {warning}")));
                servers.add_row([
                    format!("{address}{name}"),
                    server.grants(),
                    role.to_owned(),
                    server.locks.held.to_string(),
                    server.waiters.waiting.to_string(),
                    server.connections.open.to_string(),
                    duration(Duration::from_secs(server.uptime_seconds)),
                    server.version,
                ]);
                let health = server.members.unwrap_or_default();
                clusters.extend(server.cluster.map(|cluster| (cluster, health, server.plan_summary)));
            }
        }
    }
    // A partitioned leader still reports members, but with an older term.
    let cluster = clusters.iter().min_by_key(|(cluster, ..)| {
        Reverse((cluster.term, cluster.voters.iter().any(|member| member.matched.is_some())))
    });
    let mut page = servers.to_string();
    if let Some((cluster, health, _)) =
        cluster.filter(|(cluster, ..)| cluster.voters.len() + cluster.learners.len() > 1)
    {
        page += &format!("\n\n{}", members(cluster, health));
        if cluster.role != "leader" {
            page += if omits_leader(responses) {
                "\nOnly the leader reports replication progress: add its address to --admin."
            } else {
                "\nNo leader responded, so replication progress is unknown."
            };
        }
    }
    if let Some((_, _, Some(plan))) = cluster {
        page += &format!("\n\nmembership change in progress:\n  {plan}");
    }
    warnings.extend(cluster.and_then(|(cluster, ..)| cluster.upgrade_warning()));
    if !warnings.is_empty() {
        page += &format!("\n\nwarnings:\n  {}", warnings.join("\n  "));
    }
    page
}

impl Server {
    /// Whether this server grants locks, with the reason if it does not.
    fn grants(&self) -> String {
        match (&self.obstacle, &self.cluster) {
            (Some(why), _) => format!("no: {why}"),
            // A standalone server with a data directory reports itself as a one-node cluster.
            (None, Some(Cluster { serving: false, leader: Some(leader), .. })) => {
                format!("no (leader: {})", leader.slot)
            }
            (None, _) => "yes".to_owned(),
        }
    }
}

impl Cluster {
    /// The next step of an unfinished upgrade.
    fn upgrade_warning(&self) -> Option<String> {
        let releases: BTreeSet<&str> =
            self.voters.iter().filter_map(|member| member.release.as_deref()).collect();
        let warning =
            "upgrade unfinished: the members run different versions: upgrade or roll back all of them";
        (releases.len() > 1).then(|| warning.to_owned())
    }
}

/// Renders member health and replication progress as one node sees them.
fn members(cluster: &Cluster, health: &[Health]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header([
        "node",
        "role",
        "health",
        "last contact",
        "entries behind",
        "version",
        "client address",
    ]);
    let last = cluster.voters.iter().filter_map(|member| member.matched).max();
    let leader = cluster.leader.as_ref().map(|leader| leader.node);
    let kinds = [("voter", &cluster.voters), ("learner", &cluster.learners)];
    for (kind, member) in
        kinds.iter().flat_map(|(kind, members)| members.iter().map(move |member| (kind, member)))
    {
        let health = health.iter().find(|health| health.node == member.node);
        let worst = health.and_then(|health| health.worst);
        // The recent worst value is more informative than a single sample.
        let with_worst = |now: String, worst: Option<String>| match worst {
            Some(worst) => format!("{now} (worst {worst})"),
            None => now,
        };
        let behind = last.zip(member.matched).map(|(last, matched)| last.saturating_sub(matched));
        let last_contact = member.heard_ms_ago.map(|ago| {
            with_worst(
                format!("{ago} ms ago"),
                worst.map(|worst| format!("{} ms", worst.silence_ms.max(ago))),
            )
        });
        table.add_row([
            member.slot.clone(),
            if leader == Some(member.node) { "leader" } else { kind }.to_owned(),
            health.map_or("-", |it| health_text(it.problem.as_ref().unwrap_or(&it.health))).to_owned(),
            last_contact.unwrap_or_else(|| "-".to_owned()),
            behind.map_or_else(
                || "-".to_owned(),
                |now| with_worst(now.to_string(), worst.map(|worst| worst.behind.max(now).to_string())),
            ),
            member.release.clone().unwrap_or_else(|| "-".to_owned()),
            member.client.clone(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use ticketing_admin_client::AdminClient;

    use super::*;

    #[test]
    fn the_leader_address_is_requested_only_if_it_is_missing() {
        let member = |slot: &str| json!({ "node": 1, "slot": slot, "client": "a:1" });
        let follower = |slot: &str, term: u64, leader: Option<&str>| {
            Ok(json!({
                "version": "0.2.0", "uptime_seconds": 1,
                "connections": { "open": 0 }, "locks": { "held": 0 }, "waiters": { "waiting": 0 },
                "cluster": {
                    "slot": slot, "role": "follower", "term": term, "leader": leader.map(member),
                    "voters": (["a", "b", "c"].map(member)),
                },
            }))
        };
        let crashed = Err(Failure::new(Exit::NotConnected, "connection refused"));
        for (case, other, is_missing) in [
            ("only followers", follower("c", 1, Some("a")), true),
            ("a follower that has just started", follower("c", 1, None), true),
            ("a crashed leader", crashed, false),
            ("a restarted leader", follower("a", 1, None), false),
            ("an election", follower("c", 2, None), false),
            ("a leader that was just elected", follower("c", 2, Some("b")), false),
        ] {
            let responses = [follower("b", 1, Some("a")), other]
                .map(|response| (AdminClient::new("127.0.0.1:9225".parse().unwrap(), None), response));
            let page = render_text(&responses);
            assert_eq!(page.contains("add its address"), is_missing, "{case}:\n{page}");
            assert_eq!(page.contains("No leader responded"), !is_missing, "{case}:\n{page}");
        }
    }

    #[test]
    fn an_unfinished_upgrade_is_reported() {
        for other_release in ["0.2.0", "0.1.0"] {
            let voters = ["0.2.0", other_release]
                .map(|release| json!({ "node": 1, "slot": "a", "client": "a:1", "release": release }));
            let status = json!({
                "version": "0.2.0", "uptime_seconds": 1,
                "connections": { "open": 0 }, "locks": { "held": 0 }, "waiters": { "waiting": 0 },
                "cluster": { "slot": "a", "role": "leader", "voters": voters },
            });
            let page =
                render_text(&[(AdminClient::new("127.0.0.1:9225".parse().unwrap(), None), Ok(status))]);
            if other_release == "0.2.0" {
                assert!(!page.contains("warnings"), "{page}");
            } else {
                assert!(page.contains("upgrade unfinished: the members run different versions"), "{page}");
            }
        }
    }
}
