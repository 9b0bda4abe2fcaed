//! The longest time that a renewal takes while a very large table fills, and while all its locks expire.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use ticketing_test_support::{Cluster, Raw, Reply, Server, TIMEOUT, wait_until, wire};

use super::load::{KEY_BYTES, MAX_LEASE_SECS, hold};
use crate::figures::median;
use crate::report::{Finding, Target};
use crate::stage::Stage;

const KEY: &str = "renewed";

/// The pause between two renewals, and between two queries of the number of locks.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The locks whose lease is computed together.
const CHUNK: usize = 50_000;

/// The time per lock in which even a slow cluster fills.
const FILL_TIME: Duration = Duration::from_micros(20);

/// The number of rounds, each of which fills new servers.
pub(crate) const fn rounds(rounds: u32) -> u32 {
    rounds.div_ceil(5)
}

pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    let _unpinned = stage.unpinned()?;
    // The renewed lock takes the last one that the default limit allows.
    let locks = stage.plan.held_keys - 1;
    let mut results = Vec::new();
    for _ in 0..rounds(stage.plan.rounds) {
        stage.step("pauses: renewals in a large table");
        let directory = tempfile::tempdir()?;
        let in_memory = longest_renewals(&Server::builder().admin().start(), locks)?;
        let on_disk = longest_renewals(&Server::builder().data_dir(directory.path()).admin().start(), locks)?;
        let cluster = Cluster::start(3, true);
        results.push([in_memory, on_disk, longest_renewals(cluster.node(cluster.leader()), locks)?]);
    }
    let mut findings = Vec::new();
    for (index, servers) in
        ["standalone in memory", "standalone on disk", "3 nodes on disk"].iter().enumerate()
    {
        for (phase, (name, target)) in
            [("fill", Target::None), ("expiry", Target::AtMost(250.0))].into_iter().enumerate()
        {
            let longest = median(results.iter().map(|round| round[index][phase]).collect());
            findings.push(Finding::new(
                format!("longest renewal during the {name}, {servers}"),
                longest,
                "ms",
                target,
            ));
        }
    }
    Ok(findings)
}

/// Acquires locks whose leases all end within one second. Returns the longest renewal of another lock during that
/// time and during their expiry, in ms.
fn longest_renewals(server: &Server, locks: u32) -> Result<[f64; 2]> {
    let mut holder = Raw::open_with_all_extensions(server.addr());
    holder.acquire(KEY, 1, 0, MAX_LEASE_SECS);
    let (token, _) = holder.expect_granted_until(KEY, 1);
    let expiry = Instant::now() + Duration::from_secs(2) + FILL_TIME * locks;
    let fill = longest_renewal(&mut holder, token, || {
        for first in (0..locks).step_by(CHUNK) {
            let secs = expiry.saturating_duration_since(Instant::now()).as_secs() + 1;
            let end = locks.min(first + u32::try_from(CHUNK).unwrap_or(u32::MAX));
            hold(server, first..end, KEY_BYTES, u8::try_from(secs).unwrap_or(MAX_LEASE_SECS));
        }
    })?;
    ensure!(Instant::now() < expiry, "the first locks expired before the last were granted");
    thread::sleep(expiry.saturating_duration_since(Instant::now() + POLL_INTERVAL));
    let expiry = longest_renewal(&mut holder, token, || {
        wait_until("all other locks have expired", TIMEOUT, || {
            thread::sleep(POLL_INTERVAL);
            server.metric("ticketing_held_locks") == Some(1.0)
                && server.metric("ticketing_batches_in_flight").is_none_or(|batches| batches <= 1.0)
        });
    })?;
    Ok([fill, expiry])
}

/// Renews the lock repeatedly while `work` runs, and returns the longest response time in ms.
fn longest_renewal(holder: &mut Raw, token: u64, work: impl FnOnce() + Send) -> Result<f64> {
    thread::scope(|scope| {
        let (work, mut longest) = (scope.spawn(work), Duration::ZERO);
        while !work.is_finished() {
            let sent = Instant::now();
            holder.send(wire::renew(KEY, token, MAX_LEASE_SECS));
            let reply = holder.read();
            ensure!(matches!(reply, Reply::Renewed { .. }), "a renewal received {reply:?}");
            longest = longest.max(sent.elapsed());
            thread::sleep(RENEWAL_INTERVAL);
        }
        work.join().map_err(|_| anyhow!("the load failed"))?;
        Ok(longest.as_secs_f64() * 1000.0)
    })
}
