//! One run, which takes over the calling process.

use std::panic;
use std::time::Duration;

use clap::Args;
use serde::{Deserialize, Serialize};
use ticketing_cluster::observer::{DURABILITY_OBSERVER, OBSERVER, RESTORE_OBSERVER};
use ticketing_kernel as kernel;

use crate::bug::Bug;
use crate::ledger::Count;
use crate::mix::Mix;
use crate::operator::Operator;
use crate::plan::{Checkers, Plan};
use crate::random::Random;
use crate::world::World;
use crate::world::scripts::Script;
use crate::{context, server, trace, wire};

/// Everything that determines a run, apart from its seed.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct Setup {
    /// Run only this script, without the random faults that follow it.
    #[arg(long)]
    pub script: Option<Script>,
    /// The workload. By default, the seed chooses it, and a run of only a script uses the simplest that it needs.
    #[arg(long)]
    pub mix: Option<Mix>,
    /// Inject this bug, to check that it is detected.
    #[arg(long)]
    pub bug: Option<Bug>,
    /// The checkers that can fail the run.
    #[arg(long, value_enum, default_value_t)]
    pub checkers: Checkers,
}

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Simulated time.
    pub simulated: Duration,
    /// A hash of every scheduling decision and every byte on the network.
    pub digest: u64,
    /// Event counts.
    pub count: Count,
    /// The violated rules, each with the observation.
    pub violations: Vec<(String, String)>,
    /// The last lines of the trace.
    pub trace: Vec<String>,
}

/// Runs one seed, and passes the outcome with the last `lines` of the trace to `exit`. The threads of a
/// simulation cannot be stopped, so the process must end there.
pub(crate) fn run(
    seed: u64,
    setup: Setup,
    lines: usize,
    exit: impl Fn(Outcome) + Copy + Send + Sync + 'static,
) {
    let finish = move |count, violations| {
        let simulated = Duration::from_nanos(kernel::now());
        let outcome =
            Outcome { simulated, digest: kernel::digest(), count, violations, trace: trace::lines() };
        kernel::finish();
        exit(outcome);
    };
    // Production code catches some panics, but none may happen.
    panic::set_hook(Box::new(move |info| finish(Count::default(), vec![("Panic".into(), info.to_string())])));
    kernel::start(seed);
    // The guarantees must also hold with the slow retransmissions of Linux before 6.15.
    kernel::set_rto_min_supported(seed.is_multiple_of(3));
    kernel::set_tap(wire::tap);
    OBSERVER.get_or_init(|| server::replica::observe);
    DURABILITY_OBSERVER.get_or_init(|| server::durability::observe);
    RESTORE_OBSERVER.get_or_init(|| server::delay_restore);
    trace::start(lines);

    let (mut random, script) = (Random::new(seed), setup.script.unwrap_or(Script::of(seed)));
    let mix = setup.mix.unwrap_or(match setup.script {
        Some(Script::LostResponses | Script::IsolatedBehindBalancer) => Mix::Blocks,
        Some(_) => Mix::Basic,
        None => Mix::of(seed),
    });
    let mut plan = Plan::generate(&mut random, setup.bug.and_then(Bug::inject), setup.checkers, mix);
    script.adjust(&mut plan, seed);
    let operator = Operator::new(&mut plan, &mut random);
    trace::note(format_args!("{script:?}, {plan:?}"));
    context::start(plan.clone(), Random::new(random.any()));
    let completed = World::start(plan, random).and_then(|mut world| {
        world.perform(script)?;
        if setup.script.is_none() {
            operator.into_iter().for_each(Operator::start);
            world.inject_faults()?;
            world.check_recovery()?;
        }
        Ok(())
    });

    let (count, violations) = context::with(|ctx| {
        let broken = ctx.ledger.broken().filter(|_| setup.checkers != Checkers::History);
        let mut violations =
            Vec::from_iter(broken.map(|broken| (broken.rule.to_owned(), broken.text.clone())));
        if completed.is_ok() || violations.is_empty() {
            // A standalone server skips tokens at every start.
            let found = ctx.record.violations(&ctx.ledger, ctx.plan.nodes > 1);
            violations.extend(found.iter().map(|it| (format!("{:?}", it.rule), it.to_string())));
        }
        (ctx.ledger.count, violations)
    });
    finish(count, violations);
}
