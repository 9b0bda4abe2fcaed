//! Compares each SDK with the Rust client on the same workloads and server.

use std::env;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;

use crate::figures::median;
use crate::process;
use crate::report::{Finding, Target};
use crate::stage::Stage;

const WORKLOADS: [&str; 2] = ["contended", "own-key"];

/// The number of concurrent callers in a throughput workload.
pub(crate) const TASKS: u32 = 64;

/// The cycles are multiplied by this, so that JIT warm-up, which is included, does not dominate.
const LONGER: u64 = 5;

/// The percentage of its baseline's throughput that a client must keep.
const BASELINE_SHARE: f64 = 95.0;

/// A program that runs a workload and prints its [`Pace`], like `ticketing bench --json`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Client {
    pub(crate) name: String,
    /// The program and its arguments, with the placeholders `{server}`, `{workload}`, `{tasks}` and `{cycles}`.
    command: Vec<String>,
    /// The name of another client to compare with, such as an earlier release of the same SDK.
    baseline: Option<String>,
    /// How often the program runs its cycles before it measures them.
    #[serde(default)]
    pub(crate) warm_ups: u64,
}

/// The throughput and median latency that a client reports.
#[derive(Debug, Deserialize)]
pub(crate) struct Pace {
    pub(crate) cycles_per_sec: f64,
    p50_us: Option<f64>,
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
    let address = server.addr().to_string();
    let cycles = LONGER * stage.plan.cycles;
    let _unpinned = stage.unpinned()?;
    let clients = &[&[Client::rust_blocks()?], clients].concat();
    let mut findings = Vec::new();
    for workload in WORKLOADS {
        let mut rust: Vec<f64> = Vec::new();
        let mut runs: Vec<Vec<f64>> = clients.iter().map(|_| Vec::new()).collect();
        for round in 0..stage.plan.language_rounds {
            stage.step("languages: SDKs vs. Rust client");
            rust.push(Client::rust(&stage.ticketing).run(&address, workload, cycles)?);
            let mut order: Vec<_> = clients.iter().zip(&mut runs).collect();
            // Reversed in every other round, so that no client always follows the same one.
            if round % 2 == 1 {
                order.reverse();
            }
            for (client, runs) in order {
                runs.push(client.run(&address, workload, cycles)?);
            }
        }
        let pace = median(rust.clone());
        findings.push(Finding::new(format!("{workload} throughput: Rust"), pace, "/s", Target::None));
        for (client, rates) in clients.iter().zip(&runs) {
            let name = &client.name;
            let title = format!("{workload} throughput: {name}");
            findings.push(Finding::new(title, median(rates.clone()), "/s", Target::None));
            let mut compare = |other: &str, others: &[f64], target| {
                let ratios = rates.iter().zip(others).map(|(rate, other)| rate / other);
                let title = format!("{workload} throughput vs. {other}: {name}");
                findings.push(Finding::new(title, 100.0 * median(ratios.collect()), "%", target));
            };
            compare("Rust", &rust, Target::None);
            let is_baseline = |other: &Client| client.baseline.as_ref() == Some(&other.name);
            if let Some(index) = clients.iter().position(is_baseline) {
                compare("baseline", &runs[index], Target::AtLeast(BASELINE_SHARE));
            }
        }
    }
    findings.extend(latencies(stage, clients, &address)?);
    Ok(findings)
}

/// Measures the cycle time of one caller, for each client whose command has `{tasks}`.
fn latencies(stage: &Stage, clients: &[Client], address: &str) -> Result<Vec<Finding>> {
    let rust = Client::rust(&stage.ticketing);
    let has_tasks = |client: &&Client| client.command.iter().any(|word| word.contains("{tasks}"));
    let mut runs: Vec<_> =
        [&rust].into_iter().chain(clients).filter(has_tasks).map(|client| (client, Vec::new())).collect();
    for _ in 0..stage.plan.language_rounds {
        stage.step("languages: latency of one caller");
        for (client, times) in &mut runs {
            let pace = client.pace(address, "own-key", 1, stage.plan.cycles.div_ceil(4))?;
            times.push(pace.p50_us.with_context(|| format!("{} reported no p50_us", client.name))?);
        }
    }
    let finding = |(client, times): (&Client, _)| {
        Finding::new(format!("latency of one caller: {}", client.name), median(times), "µs", Target::None)
    };
    Ok(runs.into_iter().map(finding).collect())
}

impl Client {
    /// `arguments` are separated by spaces.
    fn new(name: &str, program: &Path, arguments: &str) -> Self {
        let mut command = vec![program.display().to_string()];
        command.extend(arguments.split(' ').map(String::from));
        Self { name: name.to_owned(), command, baseline: None, warm_ups: 0 }
    }

    /// `ticketing bench`, at this path.
    fn rust(cli: &Path) -> Self {
        Self::new("Rust", cli, "--server {server} --json bench {workload} --tasks {tasks} --cycles {cycles}")
    }

    /// The blocks of the Rust client, which this program runs.
    pub(crate) fn rust_blocks() -> Result<Self> {
        let arguments = "blocks {server} {workload} --tasks {tasks} --cycles {cycles}";
        Ok(Self::new("Rust, block", &env::current_exe()?, arguments))
    }

    /// The same client, with another kind of block.
    pub(crate) fn with_call(&self, call: &str) -> Self {
        let command =
            ["env".to_owned(), format!("BENCH_CALL={call}")].into_iter().chain(self.command.clone());
        Self { command: command.collect(), ..self.clone() }
    }

    /// Runs a throughput workload. Returns the cycles per second.
    fn run(&self, servers: &str, workload: &str, cycles: u64) -> Result<f64> {
        Ok(self.pace(servers, workload, TASKS, cycles)?.cycles_per_sec)
    }

    pub(crate) fn pace(&self, servers: &str, workload: &str, tasks: u32, cycles: u64) -> Result<Pace> {
        let fill = |part: &String| {
            part.replace("{server}", servers)
                .replace("{workload}", workload)
                .replace("{tasks}", &tasks.to_string())
                .replace("{cycles}", &cycles.to_string())
        };
        let command: Vec<String> = self.command.iter().map(fill).collect();
        let words: Vec<&str> = command.iter().map(String::as_str).collect();
        let (program, arguments) =
            words.split_first().context("a client in the --clients file has an empty command")?;
        process::json(Path::new(program), arguments)
    }
}
