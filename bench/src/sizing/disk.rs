//! The write volume and the directory size of a standalone server.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context as _, Result};
use ticketing_test_support::{Server, TIMEOUT, wait_until};

use super::load::{KEY_BYTES, MAX_LEASE_SECS, hold};
use crate::report::{Finding, Target};
use crate::stage::Stage;

/// Enough grants and expiries for several log compactions.
const CHURN_ROUNDS: u32 = 20;

pub(crate) fn measure(stage: &Stage) -> Result<Vec<Finding>> {
    stage.step("disk usage");
    let _unpinned = stage.unpinned()?;
    let directory = tempfile::tempdir()?;
    let server = Server::builder().data_dir(directory.path()).start();
    let mut findings = Vec::new();
    for (tasks, factor) in [("1", 5), ("64", 500)] {
        let (before, cycles) = (bytes_written(&server)?, factor * stage.plan.durable_cycles);
        stage.bench(&server.addr().to_string(), &["own-key", "--tasks", tasks], cycles)?;
        let each = (bytes_written(&server)? - before) / cycles as f64;
        findings.push(Finding::new(format!("written per cycle, tasks: {tasks}"), each, "B", Target::None));
    }
    let churn = stage.plan.held_keys / 10;
    for (locks, key_bytes) in [(0, KEY_BYTES), (9 * churn, KEY_BYTES), (9 * churn, 128)] {
        let what = format!("peak directory size, {locks} locks, {key_bytes}-byte keys");
        findings.push(Finding::mebibytes(what, peak_size(locks, churn, key_bytes)?));
    }
    Ok(findings)
}

fn bytes_written(server: &Server) -> Result<f64> {
    let io = fs::read_to_string(format!("/proc/{}/io", server.pid().as_raw_pid()))?;
    let bytes = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    Ok(bytes.context("the kernel does not report write_bytes")?.parse()?)
}

/// Holds `locks` while `churn` others are repeatedly granted and expire.
fn peak_size(locks: u32, churn: u32, key_bytes: usize) -> Result<u64> {
    let directory = tempfile::tempdir()?;
    let server = Server::builder().data_dir(directory.path()).admin().start();
    let mut peak = 0;
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            hold(&server, 0..locks, key_bytes, MAX_LEASE_SECS);
            for _ in 0..CHURN_ROUNDS {
                hold(&server, locks..locks + churn, key_bytes, 1);
                wait_until("the leases expire", TIMEOUT, || {
                    server.metric("ticketing_held_locks") == Some(locks.into())
                });
            }
        });
        while !load.is_finished() {
            peak = peak.max(allocated_bytes(directory.path()));
            thread::sleep(Duration::from_millis(50));
        }
    });
    Ok(peak)
}

/// Ignores errors, because compaction deletes files concurrently.
fn allocated_bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| allocated_bytes(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| 512 * file.blocks()),
    }
}
