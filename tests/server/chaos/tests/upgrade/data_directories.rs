//! This release opens the data directories that earlier releases wrote. All nodes are down during the
//! upgrade, so the state can come only from disk.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use ticketing_chaos::{Cluster, Host, Network};
use ticketing_test_support::{Raw, Reply, Server, Signal, wire};

use super::{latest, release_0_4, release_0_5, released};

/// A graceful shutdown and a crash.
const SIGNALS: [Signal; 2] = [Signal::TERM, Signal::KILL];

/// A `--log-memory` small enough that the data directory gets a snapshot as well as a WAL.
const LOG_MEMORY: &str = "4096";

/// The state that an earlier release acknowledged.
struct Acknowledged {
    domain: String,
    held: Vec<(String, u64)>,
    released: Vec<(String, u64)>,
}

impl Acknowledged {
    /// Acquires 300 keys and releases every second one. The highest token belongs to a released lock, so it
    /// cannot be inferred from the held ones.
    fn write(addr: SocketAddr) -> Self {
        let mut session = Raw::open(addr);
        let mut state = Self { domain: domain(&session), held: Vec::new(), released: Vec::new() };
        assert_ne!(state.domain, "0".repeat(32), "a data directory has its own fencing domain");
        for owner in 0..300 {
            let key = format!("key-{owner}");
            let token = session.take(&key, owner, 250);
            if owner % 2 == 0 {
                state.held.push((key, token));
            } else {
                session.release_held(&key, token);
                state.released.push((key, token));
            }
        }
        state
    }

    fn verify(&self, addr: SocketAddr) {
        let mut session = Raw::open(addr);
        assert_eq!(domain(&session), self.domain);
        let highest = self.released.last().unwrap().1;
        for (key, _) in &self.released {
            let token = session.take(key, 1000, 250);
            assert!(token > highest, "token {token} after {highest}");
        }
        for (key, token) in &self.held {
            session.acquire(key, 1000, 0, 250);
            session.expect(&Reply::timed_out(1000, key));
            session.release_held(key, *token);
        }
    }
}

fn domain(session: &Raw) -> String {
    let (_, rest) = session.greeting().split_once(";domain=").unwrap();
    rest.split([';', ' ']).next().unwrap().to_owned()
}

/// Asserts that an earlier release exited at startup because of the data directory's format.
#[track_caller]
pub(super) fn assert_rejects_the_format(started: Result<(), (ExitStatus, String)>) {
    let (status, log) = started.expect_err("an earlier release has opened the data directory");
    assert!(
        !status.success() && log.contains("written by a newer ticketing-server (format"),
        "{status}: {log}"
    );
}

/// The node's files, except the database: merely opening it updates its header.
fn log_files(data_dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(data_dir.join("node")).unwrap().map(|file| file.unwrap().path());
    paths
        .filter(|path| !path.ends_with("log.redb"))
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect()
}

fn open_standalone(program: &Path) {
    for signal in SIGNALS {
        let dir = tempfile::tempdir().unwrap();
        let builder = Server::builder().data_dir(dir.path()).args(["--log-memory", LOG_MEMORY]);
        let mut old = builder.clone().program(Some(program.to_owned())).start();
        let state = Acknowledged::write(old.addr());
        old.signal(signal);
        assert_eq!(old.wait_exit().success(), signal == Signal::TERM);
        state.verify(builder.start().addr());
    }
}

fn open_cluster(program: &Path) {
    for signal in SIGNALS {
        let builder = Cluster::builder().durable().arg("--log-memory").arg(LOG_MEMORY);
        // The first release has no setting for the election timeout.
        let builder = if program == released(1) { builder } else { builder.stable_leader() };
        let mut cluster = builder.program(program.to_owned()).start();
        let addr = cluster.address(cluster.wait_leader());
        let state = cluster.as_client(|| Acknowledged::write(addr));
        for host in cluster.hosts() {
            let node = cluster.node(host);
            if signal == Signal::TERM { node.stop() } else { node.kill() }
        }
        cluster.hosts().for_each(|host| cluster.node(host).restart_with(None));
        cluster.wait_all_voters();
        let addr = cluster.address(cluster.wait_leader());
        cluster.as_client(|| state.verify(addr));
        crate::wait_converged(&cluster);
    }
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_standalone_server_opens_level_1_data() {
    open_standalone(&released(1));
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_standalone_server_opens_level_2_data() {
    open_standalone(&released(2));
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_standalone_server_opens_level_5_data() {
    open_standalone(&released(5));
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_standalone_server_can_roll_back_until_it_grants_a_share() {
    let dir = tempfile::tempdir().unwrap();
    let current = Server::builder().data_dir(dir.path()).args(["--log-memory", LOG_MEMORY]);
    let earlier = current.clone().program(Some(released(2)));
    let server = current.start();
    let state = Acknowledged::write(server.addr());
    server.kill();
    state.verify(earlier.start().addr());

    for (owner, signal) in (1..).zip([Signal::KILL, Signal::TERM]) {
        let mut server = current.start();
        let mut session = Raw::open_with_all_extensions(server.addr());
        session.send(wire::acquire_with_limit("shared", owner, 0, 250, 2));
        let reply = session.read();
        assert!(
            matches!(reply, Reply::ShareGranted { slot, .. } if u64::from(slot) == owner - 1),
            "{reply:?}"
        );
        drop(session);
        server.signal(signal);
        server.wait_exit();
        let before = log_files(dir.path());
        for level in [1, 2] {
            assert_rejects_the_format(current.clone().program(Some(released(level))).try_start().map(drop));
        }
        assert!(log_files(dir.path()) == before, "an earlier release changed the files");
    }
    let server = current.start();
    let mut session = Raw::open(server.addr());
    session.acquire("shared", 3, 0, 10);
    session.expect(&Reply::timed_out(3, "shared"));
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_opens_level_1_data() {
    open_cluster(&released(1));
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_opens_level_2_data() {
    open_cluster(&released(2));
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_cluster_opens_level_5_data() {
    open_cluster(&released(5));
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn the_data_of_0_4_opens() {
    open_standalone(&release_0_4());
    open_cluster(&release_0_4());
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn the_data_of_0_5_opens() {
    open_standalone(&release_0_5());
    open_cluster(&release_0_5());
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn the_data_of_the_previous_release_opens() {
    open_standalone(&latest());
    open_cluster(&latest());
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_released_standalone_server_becomes_a_cluster_and_cannot_return() {
    for (level, signal) in [(1, Signal::TERM), (2, Signal::TERM), (4, Signal::TERM), (4, Signal::KILL)] {
        let (first, builder) = (Host(0), Cluster::builder().durable().stable_leader());
        let mut cluster = builder.clone().program(released(level)).start_standalone_on(Network::loopback(3));
        let state = Acknowledged::write(cluster.address(first));
        if signal == Signal::KILL {
            cluster.node(first).kill();
        }
        cluster.convert(&builder);
        // The new nodes have the whole state.
        cluster.node(first).stop();
        state.verify(cluster.address(cluster.wait_leader_other_than(first)));

        // A standalone server would be a second quorum in the same domain.
        let standalone = Server::builder().data_dir(&cluster.data_dir(0));
        assert_rejects_the_format(standalone.clone().program(Some(released(level))).try_start().map(drop));
        let (_, log) = standalone.try_start().map(drop).unwrap_err();
        assert!(log.contains("--cluster"), "{log}");
        cluster.node(first).start();
        crate::wait_converged(&cluster);
    }
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_short_deferral_ends_on_time_after_a_rollback() {
    for signal in SIGNALS {
        let dir = tempfile::tempdir().unwrap();
        let builder = Server::builder().data_dir(dir.path());
        let (mut server, started, delay) = (builder.start(), Instant::now(), Duration::from_secs(5));
        Raw::open_deferring(server.addr()).take_and_defer("k", delay);
        server.signal(signal);
        server.wait_exit();

        let earlier = builder.program(Some(release_0_5())).start();
        let mut session = Raw::open(earlier.addr());
        // The server times this wait, which is far shorter than the original lease.
        session.acquire("k", 2, 7, 60);
        session.expect_granted("k", 2);
        assert!(started.elapsed() >= delay);
    }
}
