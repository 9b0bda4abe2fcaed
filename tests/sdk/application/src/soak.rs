//! The soak test: services and holders run for a long time under faults, and their resource usage must level off.

mod samples;
mod trend;

use std::collections::BTreeMap;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use ticketing_chaos::Proxy;

use self::samples::Samples;
use crate::deployment::Deployment;
use crate::record::KEYS;
use crate::schedule::{self, Event};
use crate::{events, hold};

/// The events that restart no service, since a restart would hide a leak.
const EVENTS: [Event; 11] = [
    Event::Cancel,
    Event::Gc,
    Event::RollingRestart,
    Event::LeaderCrash,
    Event::Rotation,
    Event::Silence,
    Event::Outage,
    Event::Pause,
    Event::Partition,
    Event::Revoke,
    Event::RevokeCancelled,
];

/// Longer than the 60 s for which a service waits for a lock.
const STARVATION: Duration = Duration::from_secs(62);

/// A server remembers up to 24,576 closed connections. This rate reaches that limit during the warm-up.
const SESSIONS_PER_EVENT: usize = 400;

const EVENTS_PER_STARVATION: usize = 50;
const EVENTS_PER_HOLDER_ROUND: usize = 15;

pub(crate) fn run(deployment: &mut Deployment, seed: u64, duration: Duration, output: &Path) {
    deployment.store.state().is_paced = true;
    deployment.settle(&KEYS);
    let (start, mut samples) = (Instant::now(), Samples::create(deployment, output));
    let mut counts = BTreeMap::<String, usize>::new();
    // Every event takes more than a second.
    let count = duration.as_secs().try_into().ok();
    for (number, (event, target)) in
        (1..).zip(schedule::generate(seed, deployment.services.len(), count, &EVENTS))
    {
        let mut announce = |kind: &str, target: &str| {
            println!("{:6.1} s  {kind} {target}", start.elapsed().as_secs_f64());
            *counts.entry(kind.to_owned()).or_default() += 1;
        };
        announce(&event.to_string(), &deployment.services[target].name);
        events::inject(deployment, event, target);
        if event == Event::Silence {
            // The proxy acknowledges TCP keepalives, so the servers cannot detect its abandoned connections.
            events::links(deployment).for_each(Proxy::cut);
        }
        let first = number * SESSIONS_PER_EVENT;
        deployment.servers.open_and_close_sessions(first..first + SESSIONS_PER_EVENT);
        samples.take(deployment);
        if number % EVENTS_PER_HOLDER_ROUND == 0 {
            announce("holder-round", "");
            hold::run_round(deployment, number, start);
        }
        if number % EVENTS_PER_STARVATION == 0 {
            announce("starvation", "");
            thread::sleep(STARVATION);
        }
        if start.elapsed() >= duration {
            break;
        }
    }
    deployment.wait_progress(&KEYS);
    deployment.store.state().is_paced = false;
    deployment.wait("every call to return", |this| {
        this.store.state().calls.all.iter().all(|call| call.has_returned)
    });
    deployment.finish();
    println!("events: {counts:?}");
    let growing = samples.report();
    assert!(growing.is_empty(), "{}still growing: {}", deployment.store.state().record, growing.join(", "));
}
