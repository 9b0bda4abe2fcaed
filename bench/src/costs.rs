//! The CPU time, context switches and system calls of one cycle, counted by `perf stat`.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use ticketing_test_support::{Cluster, Server};

use crate::figures::median;
use crate::languages::Client;
use crate::plan::Plan;
use crate::report::{Finding, Target};
use crate::stage::Stage;

const MAX_ROUNDS: u32 = 3;

/// Each event, with the unit in which it is reported.
const EVENTS: [(&str, &str); 3] =
    [("task-clock", "µs"), ("context-switches", "switches"), ("raw_syscalls:sys_enter", "calls")];

pub(crate) fn measure(stage: &Stage, sdks: &[Client]) -> Result<Vec<Finding>> {
    stage.step("costs of a cycle");
    let _unpinned = stage.unpinned()?;
    let rust = Client::rust(&stage.ticketing);
    let mut findings = Vec::new();
    let mut run = |name: &str, servers: &[&Server], [sequential, contended]: [u64; 2]| -> Result<()> {
        findings.extend(count(stage, name, servers, &rust, "sequential", sequential)?);
        findings.extend(count(stage, name, servers, &rust, "contended", contended)?);
        Ok(())
    };
    let directory = tempfile::tempdir()?;
    // These numbers of cycles take a few seconds each.
    run("standalone", &[&Server::start(&[])], [30_000, 600_000])?;
    run("standalone on disk", &[&Server::builder().data_dir(directory.path()).start()], [4_000, 150_000])?;
    for (name, durable, cycles) in
        [("3 nodes", false, [6_000, 200_000]), ("3 nodes on disk", true, [2_000, 90_000])]
    {
        run(name, &Vec::from_iter(Cluster::start(3, durable).nodes.iter().flatten()), cycles)?;
    }
    for sdk in sdks {
        findings.extend(count(stage, &sdk.name, &[&Server::start(&[])], sdk, "contended", 400_000)?);
    }
    Ok(findings)
}

/// Counts the events of all servers together, and those of the client.
fn count(
    stage: &Stage,
    name: &str,
    servers: &[&Server],
    client: &Client,
    workload: &str,
    full_cycles: u64,
) -> Result<Vec<Finding>> {
    let cycles = full_cycles.saturating_mul(stage.plan.cycles).div_ceil(Plan::FULL.cycles);
    let list = |of: fn(&Server) -> String| servers.iter().copied().map(of).collect::<Vec<_>>().join(",");
    let (pids, addresses) =
        (list(|server| server.pid().as_raw_pid().to_string()), list(|server| server.addr().to_string()));
    let directory = tempfile::tempdir()?;
    let output = |side, round| directory.path().join(format!("{side}-{round}"));
    let events = EVENTS.map(|(event, _)| event).join(",");
    let rounds = 0..stage.plan.rounds.min(MAX_ROUNDS);
    let run = |round| {
        let files = ["servers", "client"].map(|side| output(side, round).display().to_string());
        let stat = ["perf", "stat", "--field-separator", ";", "--event", &events, "--output"];
        let wrapper = [&stat[..], &[&files[0], "--pid", &pids, "--"], &stat, &[&files[1], "--"]].concat();
        client.run(&wrapper, &addresses, workload, cycles)
    };
    let rate = median(rounds.clone().map(run).collect::<Result<_>>()?);
    let mut findings = vec![Finding::new(format!("{name}, {workload}"), rate, "/s", Target::None)];
    for side in ["servers", "client"] {
        for (event, unit) in EVENTS {
            let counts = rounds.clone().map(|round| read_count(&output(side, round), event));
            let each = median(counts.collect::<Result<_>>()?) / cycles as f64;
            findings.push(Finding::new(
                format!("{name}, {workload}: {side}, per cycle"),
                each,
                unit,
                Target::None,
            ));
        }
    }
    Ok(findings)
}

/// Reads one event from the output of `perf stat`. Times are converted to microseconds.
fn read_count(file: &Path, event: &str) -> Result<f64> {
    let text = fs::read_to_string(file)?;
    let count = text.lines().find(|line| line.contains(event)).and_then(|line| {
        let (count, rest) = line.split_once(';')?;
        Some(count.parse::<f64>().ok()? * if rest.starts_with("msec") { 1000.0 } else { 1.0 })
    });
    count.with_context(|| format!("perf did not count {event}:\n{text}"))
}
