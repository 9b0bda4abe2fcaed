//! `ticketing bench`: measures throughput and latency, and checks mutual exclusion.

mod workload;

use std::time::Duration;

use clap::ValueEnum as _;
use comfy_table::{Table, presets};
use futures_util::future::join_all;
use serde::Serialize;
use ticketing::TicketBroker;

use crate::args::{Bench, Connection, Workload};
use crate::output::exit::Exit;
use crate::output::failure::{Failure, print_result};
use crate::output::{self, Format};
use crate::runtime::runtime;
use workload::{Outcome, Plan};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The default of both the client's `max_pending` and the server's `--max-in-flight`.
const MAX_TASKS_PER_CLIENT: usize = 16_384;

/// The result of a run, as printed in JSON.
#[derive(Debug, Serialize)]
struct Report {
    workload: String,
    tasks: usize,
    keys: usize,
    /// Completed cycles.
    cycles: u64,
    secs: f64,
    cycles_per_sec: f64,
    /// Latency of a whole cycle.
    p50_us: f64,
    p99_us: f64,
    max_us: f64,
    /// Failed cycles. The first failure aborts the run.
    errors: u64,
    /// The first failure.
    error: Option<String>,
    /// Mutual exclusion violations. Must be 0.
    violations: u64,
}

/// Runs a workload and prints the report. Returns the exit code.
pub(crate) fn run(args: &Bench, connection: &Connection, format: Format) -> Result<u8, Failure> {
    let plan = plan(args);
    let runtime = runtime()?;
    let mut outcome = runtime.block_on(async {
        let mut brokers = Vec::new();
        for _ in 0..plan.tasks.div_ceil(MAX_TASKS_PER_CLIENT) {
            let broker = connection.broker()?;
            broker.wait_ready(CONNECT_TIMEOUT).await?;
            brokers.push(broker);
        }
        let outcome = workload::run(&brokers, plan, &args.prefix).await;
        join_all(brokers.iter().map(TicketBroker::close)).await;
        outcome.map_err(|error| Failure::system("cannot create the latency histogram", error))
    })?;

    let failure = outcome.first_error.take().map(Failure::from);
    let report = Report {
        error: failure.as_ref().map(|failure| failure.message().to_owned()),
        ..Report::new(args.workload, plan, &outcome)
    };
    match format {
        Format::Human => print_result(&report.render_text()),
        Format::Json => print_result(&serde_json::json!(report).to_string()),
    }?;
    if report.violations > 0 {
        output::note(&format!(
            "mutual exclusion violated: two tasks held the same lock (violations: {})",
            report.violations
        ));
        return Ok(Exit::Violation.code());
    }
    let Some(failure) = failure else { return Ok(0) };
    output::note(failure.message());
    Ok(failure.code)
}

fn plan(args: &Bench) -> Plan {
    let (tasks, keys, cycles) = match args.workload {
        Workload::Contended => (64, 32, 40_000),
        Workload::OwnKey => (64, args.tasks.unwrap_or(64), 40_000),
        Workload::Sequential => (1, 1, 5_000),
    };
    Plan {
        tasks: args.tasks.unwrap_or(tasks) as usize,
        keys: args.keys.unwrap_or(keys) as usize,
        cycles: args.cycles.unwrap_or(cycles),
    }
}

impl Report {
    #[allow(clippy::cast_precision_loss)] // Far fewer than 2^52 cycles and nanoseconds.
    fn new(workload: Workload, plan: Plan, outcome: &Outcome) -> Self {
        let secs = outcome.elapsed.as_secs_f64();
        let times = &outcome.times_ns;
        let micros = |nanos: u64| (nanos as f64 / 100.0).round() / 10.0;
        Self {
            workload: workload.to_possible_value().unwrap_or_default().get_name().to_owned(),
            tasks: plan.tasks,
            keys: plan.keys,
            cycles: times.len(),
            secs,
            cycles_per_sec: times.len() as f64 / secs,
            p50_us: micros(times.value_at_quantile(0.50)),
            p99_us: micros(times.value_at_quantile(0.99)),
            max_us: micros(times.max()),
            errors: outcome.errors,
            error: None,
            violations: outcome.violations,
        }
    }

    fn render_text(&self) -> String {
        let mut table = Table::new();
        table.load_style(presets::UTF8_HORIZONTAL_ONLY);
        table.set_header([
            "workload", "tasks", "keys", "cycles", "time", "cycles/s", "p50", "p99", "max", "errors",
        ]);
        table.add_row([
            self.workload.clone(),
            self.tasks.to_string(),
            self.keys.to_string(),
            self.cycles.to_string(),
            format!("{:.2} s", self.secs),
            format!("{:.0}", self.cycles_per_sec),
            format!("{} µs", self.p50_us),
            format!("{} µs", self.p99_us),
            format!("{} µs", self.max_us),
            self.errors.to_string(),
        ]);
        table.to_string()
    }
}
