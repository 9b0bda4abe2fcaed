//! Measures the CPU time of a block in each SDK: plain, with `keep`, and as a `hold`.

pub(crate) mod rust;

use std::fs;

use anyhow::{Context as _, Result};

use crate::figures::median;
use crate::languages::{Client, TASKS};
use crate::report::{Finding, Target};
use crate::stage::Stage;

/// The values of `BENCH_CALL`, by which a client selects its block.
const CALLS: [&str; 3] = ["plain", "keep", "hold"];

/// One run of a client.
struct Cost {
    cpu_us: f64,
    cycles_per_sec: f64,
}

pub(crate) fn measure(stage: &Stage, clients: &[Client]) -> Result<Vec<Finding>> {
    let server = stage.server()?;
    stage.share_cores(server.pid())?;
    let address = server.addr().to_string();
    let _unpinned = stage.unpinned()?;
    let rust = Client::rust_blocks()?;
    let clients: Vec<&Client> = [&rust].into_iter().chain(clients).collect();
    let mut rounds: Vec<Vec<Vec<Cost>>> = clients.iter().map(|_| Vec::new()).collect();
    for _ in 0..stage.plan.language_rounds {
        stage.step("blocks: CPU time of each call");
        for (client, rounds) in clients.iter().zip(&mut rounds) {
            let costs = CALLS.iter().map(|call| cost(client, call, &address, stage.plan.cycles));
            rounds.push(costs.collect::<Result<_>>()?);
        }
    }
    let mut findings = Vec::new();
    for (client, rounds) in clients.iter().zip(rounds) {
        let mut add = |title: &str, unit, figure: &dyn Fn(&[Cost]) -> f64| {
            let value = median(rounds.iter().map(|costs| figure(costs)).collect());
            findings.push(Finding::new(format!("{title}: {}", client.name), value, unit, Target::None));
        };
        for (index, call) in CALLS.iter().enumerate() {
            add(&format!("CPU time per block, {call}"), "µs", &|costs| costs[index].cpu_us);
        }
        add("throughput of hold vs. plain", "%", &|costs| {
            100.0 * costs[2].cycles_per_sec / costs[0].cycles_per_sec
        });
    }
    Ok(findings)
}

/// Subtracts a run of `cycles` from one of three times as many, which removes the cost of startup.
fn cost(client: &Client, call: &str, address: &str, cycles: u64) -> Result<Cost> {
    let client = client.with_call(call);
    let start = children_cpu_us()?;
    client.pace(address, "own-key", TASKS, cycles)?;
    let middle = children_cpu_us()?;
    let cycles_per_sec = client.pace(address, "own-key", TASKS, 3 * cycles)?.cycles_per_sec;
    let extra = children_cpu_us()? - middle - (middle - start);
    Ok(Cost { cpu_us: extra / (2 * cycles * (1 + client.warm_ups)) as f64, cycles_per_sec })
}

/// The user and system time of the child processes that have exited.
fn children_cpu_us() -> Result<f64> {
    let stat = fs::read_to_string("/proc/self/stat").context("cannot read /proc/self/stat")?;
    let (_, fields) = stat.rsplit_once(')').context("/proc/self/stat has an unknown format")?;
    // `cutime` and `cstime`, in the 10 ms ticks of Linux's user interface.
    let ticks = fields.split_whitespace().skip(13).take(2).map(str::parse::<f64>);
    Ok(ticks.sum::<Result<f64, _>>()? * 10_000.0)
}
