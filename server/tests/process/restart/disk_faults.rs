//! Restarts of real processes whose disk is slow or fails.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use ticketing_test_support::{
    Cluster, FaultyDisk, Raw, Reply, Server, ServerBuilder, TIMEOUT, wait_until, wire,
};

use crate::primitives::force_release;

/// One acquire without waiting. `None`: the server did not respond.
fn try_acquire(server: &Server, key: &str, owner: u64, lease_secs: u8) -> Option<Reply> {
    let mut raw = Raw::try_open(server.addr())?;
    raw.try_send(wire::acquire(key, owner, 0, lease_secs)).ok()?;
    raw.read_within(TIMEOUT)
}

fn is_granted(server: &Server, key: &str, owner: u64, lease_secs: u8) -> bool {
    matches!(try_acquire(server, key, owner, lease_secs), Some(Reply::Granted { .. }))
}

/// Polls until a server grants the key. Returns when the successful request was sent.
fn acquire(servers: &[Server], key: &str, owner: u64, lease_secs: u8) -> Instant {
    let mut sent = Instant::now();
    wait_until("a grant", 4 * TIMEOUT, || {
        servers.iter().any(|server| {
            sent = Instant::now();
            is_granted(server, key, owner, lease_secs)
        })
    });
    sent
}

/// Starts all servers at the same time; with a seed, each of their I/O calls is delayed.
fn start(builders: &[ServerBuilder], seed: Option<u64>) -> Vec<Server> {
    std::thread::scope(|scope| {
        let starting = builders.iter().zip(0..).map(|(builder, index)| {
            let seed = seed.map(|seed| (10 * seed + index).to_string());
            let builder =
                seed.into_iter().fold(builder.clone(), |builder, seed| builder.env("FAULT_SEED", seed));
            scope.spawn(move || builder.start())
        });
        starting.collect::<Vec<_>>().into_iter().map(|thread| thread.join().unwrap()).collect()
    })
}

/// Restarts all servers while a lease runs, once for each seed. The next grant must not come early.
fn assert_leases_outlast_restarts(builders: &[ServerBuilder], running: Vec<Server>, lease_secs: u8) {
    // Killed, so that the first slow start has a WAL to recover.
    acquire(&running, "first", 1, 1);
    drop(running);
    let mut servers = start(builders, Some(0));
    for seed in 1..=3 {
        let key = format!("key-{seed}");
        let sent = acquire(&servers, &key, 1, lease_secs);
        servers.iter().for_each(|server| server.signal(if seed == 2 { Signal::KILL } else { Signal::TERM }));
        for server in &mut servers {
            server.wait_exit();
        }
        // Slow to fast, fast to slow, then slow to slow.
        servers = start(builders, (seed > 1).then_some(seed));
        acquire(&servers, &key, 2, 1);
        let elapsed = sent.elapsed();
        assert!(
            elapsed >= Duration::from_secs(lease_secs.into()),
            "seed {seed}: granted again after {elapsed:?}"
        );
    }
}

#[test]
#[ignore = "slow: waits out three 5-second leases"]
fn a_slow_disk_shortens_no_lease_of_a_standalone_server() {
    let disk = FaultyDisk::build();
    let builders = [disk.attach(Server::builder())];
    assert_leases_outlast_restarts(&builders, start(&builders, None), 5);
}

#[test]
#[ignore = "slow: waits out three 6-second leases"]
fn slow_disks_shorten_no_lease_of_a_cluster() {
    let disks = [(); 3].map(|()| FaultyDisk::build());
    let mut cluster = Cluster::blank_with(3, false, |index, node| disks[index].attach(node)).initialized();
    assert_leases_outlast_restarts(&cluster.builders, cluster.nodes.drain(..).flatten().collect(), 6);
}

/// Simulates the loss of the page cache: zeroes every byte whose fsync failed and that was not written and
/// synced again.
fn lose_failed_writes(trace: &str) {
    let (mut dirty, mut lost) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<bool>>::new());
    for line in trace.lines() {
        let [event, offset, length, path] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let (offset, length) = (offset.parse::<usize>().unwrap(), length.parse::<usize>().unwrap());
        if event == "write" {
            dirty.entry(path).or_default().push(offset..offset + length);
            continue;
        }
        let lost = lost.entry(path).or_default();
        for range in dirty.remove(path).unwrap_or_default() {
            lost.resize(lost.len().max(range.end), false);
            lost[range].fill(event == "fail");
        }
    }
    for (path, lost) in lost.into_iter().filter(|(path, _)| Path::new(path).is_file()) {
        let mut bytes = fs::read(path).unwrap();
        bytes.iter_mut().zip(lost).filter(|(_, is_lost)| *is_lost).for_each(|(byte, _)| *byte = 0);
        fs::write(path, bytes).unwrap();
    }
}

/// Fails each fsync of a run in turn: those of recovery, of commits and of the shutdown.
#[test]
#[ignore = "slow: restarts the server three times for each fsync of a run"]
fn a_power_loss_after_a_failed_fsync_and_a_restart_loses_nothing() {
    let disk = FaultyDisk::build();
    let trace = disk.path("trace");
    let builder = disk.attach(Server::builder());
    let traced = builder.clone().env("FAULT_TRACE", &trace);
    let mut server = builder.start();
    for failing in 1.. {
        server.kill();
        fs::write(&trace, "").unwrap();
        let [before, after] = ["before", "after"].map(|when| format!("{when}-{failing}"));
        let mut acknowledged = vec![&after];
        if let Ok(mut server) = traced.clone().env("FAULT_FAIL_SYNC", failing.to_string()).try_start() {
            acknowledged.extend(is_granted(&server, &before, 1, 250).then_some(&before));
            server.signal(Signal::TERM);
            server.wait_exit();
        }
        if !fs::read_to_string(&trace).unwrap().contains("fail ") {
            return assert!(failing > 5, "the injector sees no syncs");
        }
        acquire(&[traced.start()], &after, 1, 250);
        lose_failed_writes(&fs::read_to_string(&trace).unwrap());

        server = builder.start();
        for key in acknowledged {
            assert_eq!(try_acquire(&server, key, 2, 1), Some(Reply::timed_out(2, key)), "fsync {failing}");
        }
    }
}

#[test]
fn a_forced_release_that_commits_after_its_timeout_is_announced_and_audited() {
    let disk = FaultyDisk::build();
    let server = disk.attach(Server::builder()).admin().start();
    let token = Raw::open(server.addr()).take("k", 1, 250);
    let mut session = Raw::open_with_all_extensions(server.addr());
    disk.hang();
    assert_eq!(force_release(&server, "k", token), 503);
    disk.repair();
    // If the stall has ended the epoch, leader notices come first.
    let notice = std::iter::repeat_with(|| session.read()).find(|reply| !matches!(reply, Reply::Leader(_)));
    assert_eq!(notice, Some(Reply::Revoked { token }));
    server.wait_log("lock no longer held after an unconfirmed forced release");
}
