//! Throughput as the number of held keys, connections and waiters grows.

use anyhow::Result;
use ticketing_protocol::Extensions;

use super::held::{FEW, Table};
use super::waiters::Crowd;
use crate::figures::median;
use crate::report::{Finding, Target};
use crate::stage::Stage;

const KEYS: [u32; 5] = [FEW, 1_024, 10_016, 100_000, 1_000_000];
const CONNECTIONS: [u32; 5] = [2, 10, 100, 1_000, 10_000];
const WAITERS: [u32; 5] = [10, 100, 1_000, 10_000, 100_000];

/// Grants per measurement. Short queues are drained repeatedly.
const GRANTS: u32 = 20_000;

/// The number of rounds with queues is capped, because the longest queue takes seconds.
const MAX_QUEUE_ROUNDS: u32 = 5;

/// Throughput at each size of one dimension.
type Curve = Vec<(u32, f64)>;

/// The number of progress steps of [`measure`].
pub(crate) fn steps(rounds: u32) -> u32 {
    1 + u32::try_from(KEYS.len()).unwrap_or_default() + rounds.min(MAX_QUEUE_ROUNDS)
}

pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    let curves = [
        ("keys held", "held key count", keys(stage)?),
        ("connections", "connection count", connections(stage)?),
        ("in a queue", "queue length", queues(stage)?),
    ];
    let findings = curves.into_iter().flat_map(|(what, dimension, curve)| {
        let rates = || curve.iter().map(|(_, rate)| *rate);
        let share = 100.0 * rates().fold(f64::INFINITY, f64::min) / rates().fold(0.0, f64::max);
        let worst =
            Finding::new(format!("min/max throughput by {dimension}"), share, "%", Target::AtLeast(60.0));
        // `growth.py` parses labels that start with a number.
        let each =
            |&(size, rate): &(u32, f64)| Finding::new(format!("{size} {what}"), rate, "/s", Target::None);
        curve.iter().map(each).chain([worst]).collect::<Vec<_>>()
    });
    Ok(findings.collect())
}

/// Cycles per second, by the number of held keys, all of which are cycled.
fn keys(stage: &Stage) -> Result<Curve> {
    let mut tables = Vec::new();
    for keys in KEYS.into_iter().filter(|keys| *keys <= stage.plan.held_keys) {
        stage.step("growth: acquiring keys");
        let server = stage.server()?;
        let mut table = Table::open(server.addr(), keys)?;
        table.take_all()?;
        tables.push((keys, server, table, Vec::new()));
    }
    for _ in 0..stage.plan.rounds {
        for (_, _, table, rates) in &mut tables {
            rates.push(table.cycle(stage.plan.held_cycles)?);
        }
    }
    Ok(tables.into_iter().map(|(keys, _, _, rates)| (keys, median(rates))).collect())
}

/// Cycles per second, by the number of connections that are used round-robin.
fn connections(stage: &Stage) -> Result<Curve> {
    stage.step("growth: opening connections");
    let server = stage.server()?;
    let mut table = Table::open_over(server.addr(), FEW, stage.plan.connections)?;
    table.take_all()?;
    let sizes = CONNECTIONS.into_iter().filter(|size| *size <= stage.plan.connections);
    let mut curve = sizes.map(|size| (size, Vec::new())).collect::<Vec<_>>();
    for _ in 0..stage.plan.rounds {
        for (size, rates) in &mut curve {
            rates.push(table.cycle_over(stage.plan.held_cycles, usize::try_from(*size)?)?);
        }
    }
    Ok(curve.into_iter().map(|(size, rates)| (size, median(rates))).collect())
}

/// Hand-offs per second, by the length of one key's queue.
fn queues(stage: &Stage) -> Result<Curve> {
    let mut crowds = Vec::new();
    for waiters in WAITERS.into_iter().filter(|waiters| *waiters <= stage.plan.waiters) {
        let server = stage.server()?;
        let crowd = Crowd::open(server.addr(), waiters, Extensions::FIRST)?;
        crowds.push((waiters, server, crowd, Vec::new()));
    }
    for _ in 0..stage.plan.rounds.min(MAX_QUEUE_ROUNDS) {
        stage.step("growth: draining queues");
        for (waiters, _, crowd, rates) in &mut crowds {
            let queues = (GRANTS / *waiters).max(1);
            let mut secs = 0.0;
            for _ in 0..queues {
                crowd.queue()?;
                secs += crowd.drain()?.as_secs_f64();
            }
            rates.push(f64::from(queues * *waiters) / secs);
        }
    }
    Ok(crowds.into_iter().map(|(waiters, _, _, rates)| (waiters, median(rates))).collect())
}
