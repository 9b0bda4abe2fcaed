//! Wall clock jumps have no effect, because leases and timeouts use the boot clock.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use rand::RngExt as _;
use ticketing_chaos::{Cluster, Host, Load};
use ticketing_test_support::wait_until;

use super::client::Client;
use super::{TIMEOUT, finish_and_check, load, scaled_duration};

/// The path of libfaketime, which offsets the wall clock of a process.
fn faketime() -> PathBuf {
    let dirs = ["/usr/lib", "/usr/lib64", "/usr/local/lib"].map(Path::new);
    let nested = std::fs::read_dir("/usr/lib").into_iter().flatten().flatten().map(|entry| entry.path());
    let dirs = nested.chain(dirs.map(Path::to_owned));
    let found = dirs.map(|dir| dir.join("faketime/libfaketimeMT.so.1")).find(|file| file.is_file());
    found.expect("libfaketime is required (Debian: apt install libfaketime)")
}

/// The file from which a node reads its wall clock offset.
#[derive(Debug)]
struct WallClock(PathBuf);

impl WallClock {
    fn set(&self, offset_secs: i64) {
        let new = self.0.with_extension("new");
        std::fs::write(&new, format!("{offset_secs:+}")).unwrap();
        std::fs::rename(new, &self.0).unwrap();
    }
}

/// The wall clock offset of a node, derived from the timestamp of its last log line.
fn offset_secs(log: &str) -> Option<i64> {
    let stamp = log
        .lines()
        .rev()
        .find_map(|line| line.split_whitespace().next().filter(|word| word.ends_with('Z')))?;
    let read = Command::new("date").args(["-u", "+%s", "-d", stamp]).output().ok()?;
    let logged: i64 = String::from_utf8(read.stdout).ok()?.trim().parse().ok()?;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).ok()?.as_secs();
    Some(logged - i64::try_from(now).ok()?)
}

const HOUR: i64 = 3_600;
const DAY: i64 = 24 * HOUR;

/// Each node's clock jumps independently, by up to a day and up to ten times per second. Leases keep
/// their duration, the leader stays, and the history is valid.
#[test]
#[ignore = "requires libfaketime"]
fn wall_clocks_jump() {
    let library = faketime();
    let dir = tempfile::tempdir().unwrap();
    let clocks: Vec<WallClock> = (0..3).map(|node| WallClock(dir.path().join(node.to_string()))).collect();
    clocks.iter().for_each(|clock| clock.set(0));
    let builder =
        clocks.iter().enumerate().fold(Cluster::builder().stable_leader(), |builder, (node, clock)| {
            builder
                .env(Host(node), "LD_PRELOAD", &library)
                .env(Host(node), "FAKETIME_TIMESTAMP_FILE", &clock.0)
                .env(Host(node), "FAKETIME_NO_CACHE", "1")
                .env(Host(node), "FAKETIME_DONT_FAKE_MONOTONIC", "1")
        });
    let mut cluster = builder.start();
    let running = cluster.load(&Load { leases: &[1, 2, 5], oversleep: 2, forget: 1, keys: 20, ..load() });
    running.wait_granted(100, TIMEOUT);
    let leader = cluster.wait_leader();
    let term = cluster.status(leader).unwrap().term;
    for offset in [HOUR, -HOUR, DAY, -DAY, 0] {
        for (number, clock) in (0..).zip(&clocks) {
            clock.set(offset * (number % 2 * 2 - 1));
        }
        let lease = Duration::from_secs(2);
        let key = format!("leased-{offset}");
        let mut client = Client::new(&cluster);
        let requested = Instant::now();
        client.take(&key, 0, 2);
        clocks[leader.0].set(offset);
        // A lease that followed the wall clock would expire early, or outlast this wait.
        client.take(&key, 30, 2);
        let took = requested.elapsed();
        assert!(took >= lease, "a lease of {lease:?} expired after {took:?}");
        running.wait_granted(50, TIMEOUT);
    }
    let start = Instant::now();
    let mut random = rand::rng();
    while start.elapsed() < scaled_duration(Duration::from_secs(3)) {
        clocks.iter().for_each(|clock| clock.set(random.random_range(-DAY..DAY)));
        std::thread::sleep(Duration::from_millis(100));
    }
    running.wait_granted(50, TIMEOUT);
    let leader = cluster.wait_leader();
    // If each jump caused an election, there would be dozens.
    let elections = cluster.status(leader).unwrap().term - term;
    assert!(elections < 5, "{elections} elections");
    // Verify that the servers do see the fake clock.
    clocks[leader.0].set(DAY);
    let follower = cluster.hosts().find(|&host| host != leader).unwrap();
    cluster.node(follower).restart();
    wait_until("a log line of the leader dated tomorrow", TIMEOUT, || {
        offset_secs(&cluster.server(leader).log()).is_some_and(|offset| (offset - DAY).abs() < HOUR)
    });
    cluster.wait_all_voters();
    finish_and_check(running, &cluster);
}
