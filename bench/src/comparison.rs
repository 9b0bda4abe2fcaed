//! Compares Ticketing with the echo baseline in alternating rounds: the same tasks and cycles, with
//! server and client in separate processes.

use std::env;

use anyhow::Result;

use crate::figures::{Figures, median};
use crate::plan::Plan;
use crate::process;
use crate::report::{Comparison, Finding, Target};
use crate::stage::Stage;

/// One of the three workloads of `ticketing bench`.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Workload {
    Contended,
    OwnKey,
    Sequential,
}

impl Workload {
    const fn name(self) -> &'static str {
        match self {
            Self::Contended => "contended",
            Self::OwnKey => "own-key",
            Self::Sequential => "sequential",
        }
    }

    const fn tasks(self) -> &'static str {
        match self {
            Self::Contended | Self::OwnKey => "64",
            Self::Sequential => "1",
        }
    }

    const fn cycles(self, plan: &Plan) -> u64 {
        match self {
            Self::Contended | Self::OwnKey => plan.cycles,
            Self::Sequential => plan.sequential_cycles,
        }
    }
}

/// Runs a workload and its baseline in alternating rounds.
pub(crate) fn measure(workload: Workload, stage: &Stage) -> Result<Comparison> {
    let cycles = workload.cycles(&stage.plan).to_string();
    let server = stage.server()?;
    let server_address = server.addr().to_string();
    let (_baseline_server, baseline_address) = stage.baseline_server()?;
    let baseline_address = baseline_address.to_string();
    let this = env::current_exe()?;
    let product = ["--server", &server_address, "--json", "bench", workload.name(), "--cycles", &cycles];
    let baseline = ["baseline-client", &baseline_address, "--tasks", workload.tasks(), "--cycles", &cycles];
    let mut rounds: Vec<(Figures, Figures)> = Vec::new();
    for _ in 0..stage.plan.rounds {
        stage.step(workload.name());
        rounds.push((process::json(&stage.ticketing, &product)?, process::json(&this, &baseline)?));
    }
    let ratio = |of: fn(&Figures) -> f64| {
        median(rounds.iter().map(|(product, baseline)| of(product) / of(baseline)).collect())
    };
    let verdict = match workload {
        Workload::Contended | Workload::OwnKey => Finding::new(
            "throughput vs. baseline",
            100.0 * ratio(|figures| figures.cycles_per_sec),
            "%",
            // The baseline has no counterpart to waiting in a queue.
            if matches!(workload, Workload::OwnKey) { Target::AtLeast(50.0) } else { Target::None },
        ),
        Workload::Sequential => Finding::new(
            "p50 latency vs. baseline",
            ratio(|figures| figures.p50_us),
            "x",
            Target::AtMost(1.5),
        ),
    };
    let (product, baseline): (Vec<_>, Vec<_>) = rounds.into_iter().unzip();
    Ok(Comparison {
        workload: workload.name(),
        product: Figures::median(&product),
        baseline: Figures::median(&baseline),
        verdict,
    })
}
