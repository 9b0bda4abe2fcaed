//! CPU starvation.

use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ticketing_chaos::Cluster;

use super::{TIMEOUT, finish_and_check_dense, is_long_run, load, scaled_duration, wait_converged};

/// Busy-looping processes, which are killed on drop.
struct Spinners(Vec<Child>);

impl Spinners {
    fn start(count: usize) -> Self {
        let spin = |_| Command::new("sh").args(["-c", "while :; do :; done"]).stdin(Stdio::null()).spawn();
        Self((0..count).map(spin).collect::<Result<_, _>>().unwrap())
    }
}

impl Drop for Spinners {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// Clients at full speed saturate the CPUs that the nodes share. No leader is deposed and memory stays
/// bounded.
#[test]
#[allow(clippy::print_stderr)] // Reports measurements.
fn full_load_causes_no_election_and_no_memory_growth() {
    let cluster = Cluster::builder().start();
    let first = cluster.status(cluster.wait_leader()).unwrap().term;
    let resident = || cluster.hosts().map(|host| cluster.server(host).usage().rss).collect::<Vec<_>>();
    let (start, mut cycles, mut sizes) = (Instant::now(), 0, Vec::new());
    while start.elapsed() < scaled_duration(Duration::from_secs(10)) {
        let (succeeded, output) = cluster.full_load(50_000);
        assert!(succeeded, "{output}");
        cycles += 50_000;
        sizes.push(resident());
    }
    let took = start.elapsed();
    let changes = cluster.status(cluster.wait_leader()).unwrap().term - first;
    // Resident memory rises and falls with log compaction. Compare the peaks, and skip the period in
    // which the log first fills.
    let part = (sizes.len() / 6).max(1);
    let early = peaks(&sizes[part.min(sizes.len() - 1)..][..part]);
    let late = peaks(&sizes[sizes.len() - part..]);
    eprintln!(
        "full load for {took:?}: {cycles} cycles, {changes} elections, \
         peak RSS {early:?} bytes in the second sixth, {late:?} in the last"
    );
    wait_converged(&cluster);
    assert!(changes <= took.as_secs() / 60, "{changes} elections within {took:?}");
    for (early, late) in early.iter().zip(late) {
        // In a short run, the log is still growing to its limit.
        let limit = if is_long_run() { early + early / 16 } else { 256 << 20 };
        assert!(late < limit, "resident memory grows: {sizes:?}");
    }
}

/// The peak of each node.
fn peaks(sizes: &[Vec<u64>]) -> Vec<u64> {
    let nodes = 0..sizes[0].len();
    nodes.map(|node| sizes.iter().map(|sizes| sizes[node]).max().unwrap_or(0)).collect()
}

/// Four busy loops per core compete with the cluster and its clients. The slow leader is not deposed.
#[test]
#[allow(clippy::print_stderr)] // Reports measurements.
fn a_starved_leader_stays_in_office() {
    let cluster = Cluster::builder().start();
    let running = cluster.load(&load());
    running.wait_granted(50, TIMEOUT);
    let cores = std::thread::available_parallelism().unwrap().get();
    let spinners = Spinners::start(4 * cores);
    let first = cluster.status(cluster.wait_leader()).unwrap().term;
    let granted = running.granted();
    let start = Instant::now();
    std::thread::sleep(scaled_duration(Duration::from_secs(10)));
    running.wait_granted(50, TIMEOUT);
    let took = start.elapsed();
    let changes = cluster.status(cluster.wait_leader()).unwrap().term - first;
    let granted = running.granted() - granted;
    drop(spinners);
    eprintln!("starved for {took:?}: {changes} elections, {granted} grants");
    finish_and_check_dense(running, &cluster);
    assert!(changes <= 1 + took.as_secs() / 60, "{changes} elections within {took:?}");
}
