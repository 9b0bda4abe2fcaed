//! `ticketing status`: whether each server grants locks, and how the members of a cluster keep up.

use std::cmp::Reverse;
use std::time::Duration;

use comfy_table::{Table, presets};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::admin::Answer;
use crate::args::Status;
use crate::exit::Exit;
use crate::failure::{Failure, print_result};
use crate::output::{self, Format};
use crate::times::duration;

/// What a server tells of itself.
#[derive(Debug, Deserialize)]
struct Server {
    version: String,
    obstacle: Option<String>,
    uptime_seconds: u64,
    connections: Connections,
    locks: Locks,
    waiters: Waiters,
    cluster: Option<Cluster>,
    /// How the members do; only the one that leads knows.
    #[serde(default)]
    members: Option<Vec<Health>>,
    /// What may soon keep it from granting locks.
    #[serde(default)]
    warnings: Vec<String>,
}

/// How a member does, by the worst of the last half minute.
#[derive(Debug, Deserialize)]
struct Health {
    node: u64,
    health: String,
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

/// A node, as another one sees it. Only the one that leads knows how far the others are.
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

/// Asks every server at once and prints what they are; the exit code.
pub(crate) fn run(args: &Status, format: Format) -> Result<u8, Failure> {
    let answers = args.admin.ask_all::<Value>("/status")?;
    let is_ready =
        answers.iter().any(|(_, answer)| answer.as_ref().is_ok_and(|server| server["ready"] == true));
    match format {
        Format::Human => print_result(&for_people(&answers)),
        Format::Json => {
            let servers = answers.iter().map(|(address, answer)| {
                json!({ "admin": address.to_string(), "status": answer.as_ref().ok(), "error": answer.as_ref().err().map(Failure::message) })
            });
            print_result(&json!({ "servers": servers.collect::<Vec<_>>() }).to_string())
        }
    }?;
    if is_ready {
        if format == Format::Human {
            point_to_the_leader(args, &answers);
        }
        return Ok(0);
    }
    match answers.iter().find_map(|(_, answer)| answer.as_ref().err()) {
        Some(problem) if answers.iter().all(|(_, answer)| answer.is_err()) => {
            output::note("no server tells whether it grants locks");
            Ok(problem.code)
        }
        _ => {
            output::note("no server grants locks");
            Ok(Exit::Busy.code())
        }
    }
}

/// Where only followers were asked: they tell the leader's admin address to whoever asks for locks.
fn point_to_the_leader(args: &Status, answers: &[Answer<Value>]) {
    let mut servers = answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
    if servers.all(|server| server["cluster"]["serving"] == false)
        && let Err(elsewhere) = args.admin.ask("GET", "/locks?limit=1")
    {
        output::note(elsewhere.message());
    }
}

fn for_people(answers: &[Answer<Value>]) -> String {
    let mut servers = Table::new();
    servers.load_style(presets::UTF8_HORIZONTAL_ONLY);
    servers.set_header(["server", "grants locks", "role", "held", "waiting", "clients", "up for", "version"]);
    let (mut clusters, mut warnings) = (Vec::new(), Vec::new());
    for (address, answer) in answers {
        let server = match answer {
            Ok(answer) => {
                Server::deserialize(answer).map_err(|error| format!("its answer makes no sense: {error}"))
            }
            Err(problem) => Err(problem.message().to_owned()),
        };
        match server {
            Err(problem) => {
                // Why is too long for a column.
                warnings.push(format!("{address}: {}", problem.trim_start_matches(&format!("{address}: "))));
                servers.add_row([address.to_string(), "unknown".to_owned()]);
            }
            Ok(server) => {
                let role = server.cluster.as_ref().map_or("alone", |cluster| &cluster.role);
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
                clusters.extend(server.cluster.map(|cluster| (cluster, server.members.unwrap_or_default())));
            }
        }
    }
    // A leader that was cut off still tells of the others, but in an earlier term.
    let cluster = clusters.iter().min_by_key(|(cluster, _)| {
        Reverse((cluster.term, cluster.voters.iter().any(|member| member.matched.is_some())))
    });
    let mut page = servers.to_string();
    if let Some((cluster, health)) = cluster.filter(|(cluster, _)| cluster.voters.len() > 1) {
        page += &format!("\n\n{}", members(cluster, health));
        if !cluster.serving {
            page += "\nHow they keep up, only the leader knows: name its admin address, too.";
        }
    }
    if !warnings.is_empty() {
        page += &format!("\n\nwarnings:\n  {}", warnings.join("\n  "));
    }
    page
}

impl Server {
    /// Whether it grants locks itself, or else why not.
    fn grants(&self) -> String {
        match (&self.obstacle, &self.cluster) {
            (Some(why), _) => format!("no: {why}"),
            // A server alone may keep its locks in a log, and is then a cluster of one.
            (None, Some(Cluster { serving: false, leader: Some(leader), .. })) => {
                format!("no: {} does", leader.slot)
            }
            (None, _) => "yes".to_owned(),
        }
    }
}

/// How each member of a cluster keeps up, as one of them sees it.
fn members(cluster: &Cluster, health: &[Health]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::UTF8_HORIZONTAL_ONLY);
    table.set_header([
        "node",
        "",
        "state",
        "last heard of",
        "entries behind",
        "release",
        "clients reach it at",
    ]);
    let last = cluster.voters.iter().filter_map(|member| member.matched).max();
    let leader = cluster.leader.as_ref().map(|leader| leader.node);
    let kinds = [("votes", &cluster.voters), ("has no vote yet", &cluster.learners)];
    for (kind, member) in
        kinds.iter().flat_map(|(kind, members)| members.iter().map(move |member| (kind, member)))
    {
        let health = health.iter().find(|health| health.node == member.node);
        let worst = health.and_then(|health| health.worst);
        // What was worst says more than one look.
        let at_worst = |now: String, worst: Option<String>| match worst {
            Some(worst) => format!("{now}, at worst {worst}"),
            None => now,
        };
        let behind = last.zip(member.matched).map(|(last, matched)| last.saturating_sub(matched));
        let heard = member.heard_ms_ago.map(|ago| {
            at_worst(format!("{ago} ms ago"), worst.map(|worst| format!("{} ms", worst.silence_ms.max(ago))))
        });
        table.add_row([
            member.slot.clone(),
            if leader == Some(member.node) { "leads" } else { kind }.to_owned(),
            health.map_or("-", Health::text).to_owned(),
            heard.unwrap_or_else(|| "-".to_owned()),
            behind.map_or_else(
                || "-".to_owned(),
                |now| at_worst(now.to_string(), worst.map(|worst| worst.behind.max(now).to_string())),
            ),
            member.release.clone().unwrap_or_else(|| "-".to_owned()),
            member.client.clone(),
        ]);
    }
    table
}

impl Health {
    fn text(&self) -> &str {
        match &*self.health {
            "leads" | "well" => "well",
            "behind" => "catching up",
            "slow" => "slow to answer",
            "silent" => "does not answer",
            _ => "-",
        }
    }
}
