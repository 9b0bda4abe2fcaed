//! Compares each SDK with the Rust client on the same workloads and server. Programs that only
//! exchange frames with the [baseline](crate::baseline) echo server show each language's upper bound.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use crate::figures::median;
use crate::process;
use crate::report::{Finding, Target};
use crate::stage::Stage;

const WORKLOADS: [&str; 2] = ["contended", "own-key"];

/// The cycles are multiplied by this, so that JIT warm-up, which is included, does not dominate.
const LONGER: u64 = 5;

/// The cap on Python's throughput target.
const PYTHON_RATE: f64 = 35_000.0;

/// The percentage of its baseline's throughput that a client must keep.
const BASELINE_SHARE: f64 = 95.0;

/// A program that runs a workload and prints its [`Pace`], like `ticketing bench --json`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Client {
    name: String,
    /// The program and its arguments, with the placeholders `{server}`, `{echo}`, `{workload}` and
    /// `{cycles}`.
    command: Vec<String>,
    /// The name of another client to compare with, such as an earlier release of the same SDK.
    baseline: Option<String>,
}

/// The throughput that a client reports.
#[derive(Debug, Deserialize)]
struct Pace {
    cycles_per_sec: f64,
}

/// The addresses of the servers.
struct Servers {
    server: String,
    echo: String,
}

/// Reads a JSON list of clients.
pub(crate) fn read(file: &Path) -> Result<Vec<Client>> {
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    let clients: Vec<Client> = serde_json::from_str(&text)
        .with_context(|| format!("{} is not a list of clients", file.display()))?;
    for name in clients.iter().filter_map(|client| client.baseline.as_ref()) {
        let is_listed = clients.iter().any(|client| client.name == *name);
        ensure!(is_listed, "{}: the baseline {name:?} is not the name of a client", file.display());
    }
    Ok(clients)
}

/// Nothing is pinned, because an SDK has the core's thread in addition to the language's threads.
pub(crate) fn measure(stage: &Stage, clients: &[Client]) -> Result<Vec<Finding>> {
    let server = stage.server()?;
    stage.share_cores(server.pid())?;
    let (echo, echo_address) = stage.baseline_server()?;
    stage.share_cores(echo.pid())?;
    let servers = Servers { server: server.addr().to_string(), echo: echo_address.to_string() };
    let cycles = (LONGER * stage.plan.cycles).to_string();
    let _unpinned = stage.unpinned()?;
    let mut findings = Vec::new();
    for workload in WORKLOADS {
        let own = ["--server", &servers.server, "--json", "bench", workload, "--cycles", &cycles];
        let mut rust: Vec<f64> = Vec::new();
        let mut runs: Vec<Vec<f64>> = clients.iter().map(|_| Vec::new()).collect();
        for round in 0..stage.plan.language_rounds {
            stage.step("languages: SDKs vs. Rust client");
            rust.push(process::json::<Pace>(&stage.ticketing, &own)?.cycles_per_sec);
            let mut order: Vec<_> = clients.iter().zip(&mut runs).collect();
            // Reversed in every other round, so that no client always follows the same one.
            if round % 2 == 1 {
                order.reverse();
            }
            for (client, runs) in order {
                runs.push(client.run(&servers, workload, &cycles)?);
            }
        }
        let pace = median(rust.clone());
        findings.push(Finding::new(format!("{workload} throughput: Rust"), pace, "/s", Target::None));
        for (client, rates) in clients.iter().zip(&runs) {
            let (name, (rate_target, share_target)) = (&client.name, client.targets(pace));
            let title = format!("{workload} throughput: {name}");
            findings.push(Finding::new(title, median(rates.clone()), "/s", rate_target));
            let mut compare = |other: &str, others: &[f64], target| {
                let ratios = rates.iter().zip(others).map(|(rate, other)| rate / other);
                let title = format!("{workload} throughput vs. {other}: {name}");
                findings.push(Finding::new(title, 100.0 * median(ratios.collect()), "%", target));
            };
            compare("Rust", &rust, share_target);
            let is_baseline = |other: &Client| client.baseline.as_ref() == Some(&other.name);
            if let Some(index) = clients.iter().position(is_baseline) {
                compare("baseline", &runs[index], Target::AtLeast(BASELINE_SHARE));
            }
        }
    }
    Ok(findings)
}

impl Client {
    fn run(&self, servers: &Servers, workload: &str, cycles: &str) -> Result<f64> {
        let fill = |part: &String| {
            let part = part.replace("{server}", &servers.server).replace("{echo}", &servers.echo);
            part.replace("{workload}", workload).replace("{cycles}", cycles)
        };
        let words: Vec<String> = self.command.iter().map(fill).collect();
        let (program, arguments) =
            words.split_first().context("a client in the --clients file has an empty command")?;
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        Ok(process::json::<Pace>(Path::new(program), &arguments)?.cycles_per_sec)
    }

    /// The targets for its throughput, and for its share of the Rust client's.
    fn targets(&self, rust: f64) -> (Target, Target) {
        match self.name.as_str() {
            "Python, asyncio" => (Target::AtLeast(PYTHON_RATE.min(0.35 * rust)), Target::None),
            "Node" => (Target::None, Target::AtLeast(45.0)),
            "C, 64 threads" => (Target::None, Target::AtLeast(50.0)),
            _ => (Target::None, Target::None),
        }
    }
}
