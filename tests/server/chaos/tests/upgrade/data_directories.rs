//! This release opens the data directories that earlier releases wrote. All nodes are down during the
//! upgrade, so the state can come only from disk.

use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use ticketing_chaos::{Cluster, ClusterBuilder, Host, Network};
use ticketing_test_support::{Raw, Server, ServerBuilder, Signal};

use super::acknowledged::Acknowledged;
use super::releases::{LATEST, Release, V0_1, V0_1_FIRST, V0_2_FIRST, V0_7_2, V0_8, unpack};

/// A graceful shutdown and a crash.
const SIGNALS: [Signal; 2] = [Signal::TERM, Signal::KILL];

/// A `--log-memory` small enough that a node gets a snapshot as well as a WAL. Standalone servers ignore it.
const LOG_MEMORY: &str = "4096";

/// Stored leases age while the stored boot ID is current, so they would expire in an archive that is opened on the
/// machine that wrote it. A time namespace changes that ID.
const IN_ANOTHER_BOOT: [&str; 4] = ["unshare", "--time", "--boottime", "7"];

/// The files of one stopped standalone server or cluster in an archive.
pub(super) struct Case(PathBuf);

/// The file `expected.json` of a [`Case`].
#[derive(Serialize, Deserialize)]
struct Expected {
    /// The index of the node that has the history.
    leader: usize,
    state: Acknowledged,
}

impl Case {
    fn new(files: &Path, topology: &str, signal: Signal) -> Self {
        Self(files.join(format!("{topology}-{}", if signal == Signal::TERM { "stopped" } else { "killed" })))
    }

    fn standalone(files: &Path, signal: Signal) -> Self {
        Self::new(files, "standalone", signal)
    }

    pub(super) fn cluster(files: &Path, signal: Signal) -> Self {
        Self::new(files, "cluster", signal)
    }

    fn data_dir(&self, Host(index): Host) -> PathBuf {
        self.0.join(format!("node-{index}"))
    }

    fn save(&self, expected: &Expected) {
        fs::create_dir_all(&self.0).unwrap();
        fs::write(self.0.join("expected.json"), serde_json::to_vec(expected).unwrap()).unwrap();
    }

    fn expected(&self) -> Expected {
        serde_json::from_slice(&fs::read(self.0.join("expected.json")).unwrap()).unwrap()
    }

    /// Moves the data directories to nodes that have not started.
    fn move_to(&self, cluster: &Cluster) {
        for host in cluster.hosts() {
            fs::rename(self.data_dir(host), cluster.data_dir(host.0)).unwrap();
        }
    }

    /// Starts a cluster on the data directories. Their log has the members' addresses, which every lab shares.
    pub(super) fn start(&self, builder: ClusterBuilder) -> Cluster {
        let mut cluster = builder.durable().prepare_on(lab());
        self.move_to(&cluster);
        cluster.hosts().for_each(|host| cluster.node(host).start());
        cluster.wait_all_voters();
        cluster
    }
}

/// Three nodes and a client.
fn lab() -> Network {
    Network::namespaces(4)
}

fn standalone_builder(case: &Case) -> ServerBuilder {
    Server::builder().admin().data_dir(&case.data_dir(Host(0)))
}

fn cluster_builder(release: Release) -> ClusterBuilder {
    let builder = Cluster::builder().durable().arg("--log-memory").arg(LOG_MEMORY);
    // The first release has no setting for the election timeout.
    if release.level == 1 { builder } else { builder.stable_leader() }
}

/// Writes every case to the directory `files`, with the server of `release`.
pub(super) fn write(release: Release, files: &Path) {
    for signal in SIGNALS {
        write_standalone(release, signal, &Case::standalone(files, signal));
        write_cluster(release, signal, &Case::cluster(files, signal));
    }
}

fn write_standalone(release: Release, signal: Signal, case: &Case) {
    fs::create_dir_all(case.data_dir(Host(0))).unwrap();
    let mut old = standalone_builder(case).program(Some(release.server())).under(&IN_ANOTHER_BOOT).start();
    let state = Acknowledged::write(release, old.addr());
    state.wait_until_stored(release, &case.data_dir(Host(0)), || old.admin_get("/status").1);
    old.signal(signal);
    assert_eq!(old.wait_exit().success(), signal == Signal::TERM);
    case.save(&Expected { leader: 0, state });
}

fn write_cluster(release: Release, signal: Signal, case: &Case) {
    let mut cluster = release.start(cluster_builder(release).under(&IN_ANOTHER_BOOT));
    let leader = cluster.wait_leader();
    let addr = cluster.address(leader);
    let state = cluster.as_client(|| Acknowledged::write(release, addr));
    let status = || cluster.admin_get(leader, "/status").unwrap().1;
    state.wait_until_stored(release, &cluster.data_dir(leader.0), status);
    for host in cluster.hosts() {
        let node = cluster.node(host);
        if signal == Signal::TERM { node.stop() } else { node.kill() }
    }
    case.save(&Expected { leader: leader.0, state });
    cluster.hosts().for_each(|host| fs::rename(cluster.data_dir(host.0), case.data_dir(host)).unwrap());
}

/// Opens every case in the directory `files` with this release.
pub(super) fn open(release: Release, files: &Path) {
    for signal in SIGNALS {
        open_standalone(release, &Case::standalone(files, signal));
        open_cluster(release, &Case::cluster(files, signal));
    }
}

fn open_standalone(release: Release, case: &Case) {
    let (builder, state) = (standalone_builder(case), case.expected().state);
    // The second start reads the old data together with what the first one has added.
    builder.start().kill();
    let new = builder.start();
    state.verify_history(release, |path| new.admin_get(path).1);
    state.verify(new.addr());
}

fn open_cluster(release: Release, case: &Case) {
    let Expected { leader, state } = case.expected();
    let cluster = case.start(cluster_builder(release));
    let addr = cluster.address(cluster.wait_leader());
    state.verify_history(release, |path| cluster.admin_get(Host(leader), path).unwrap().1);
    cluster.as_client(|| state.verify(addr));
    crate::wait_converged(&cluster);
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn two_releases_cannot_open_one_directory() {
    for [first, second] in [[Some(LATEST.server()), None], [None, Some(LATEST.server())]] {
        let dir = tempfile::tempdir().unwrap();
        let builder = Server::builder().data_dir(dir.path());
        let running = builder.clone().program(first).start();
        let token = Raw::open(running.addr()).take("held", 1, 250);
        let written = || fs::metadata(dir.path().join("node/log.redb")).unwrap().modified().unwrap();
        let before = written();
        // The second attempt finds no lock file, and must be stopped by the lock on the database.
        for _ in 0..2 {
            let (_, log) = builder.clone().program(second.clone()).try_start().map(drop).unwrap_err();
            assert!(log.contains("another process uses this data directory"), "{log}");
            assert_eq!(written(), before, "{second:?} wrote to the open database");
            fs::remove_file(dir.path().join("lock")).unwrap();
        }
        Raw::open(running.addr()).release_held("held", token);
    }
}

#[test]
#[ignore = "requires the servers of earlier releases"]
fn a_released_standalone_server_becomes_a_cluster_and_cannot_return() {
    for (release, signal) in
        [(V0_1_FIRST, Signal::TERM), (V0_1, Signal::TERM), (V0_2_FIRST, Signal::KILL), (LATEST, Signal::TERM)]
    {
        let files = unpack(&release.archive());
        let case = Case::standalone(files.path(), signal);
        let (first, builder) = (Host(0), Cluster::builder().durable().stable_leader());
        let mut cluster = builder.clone().nodes(1).prepare_on(Network::loopback(3));
        case.move_to(&cluster);
        cluster.convert(&builder);
        // The new nodes have the whole state.
        cluster.node(first).stop();
        case.expected().state.verify(cluster.address(cluster.wait_leader_other_than(first)));

        // A standalone server would be a second quorum in the same domain. A release below level 6 is stopped by the
        // directory's format number, which the storage tests check.
        let standalone = Server::builder().data_dir(&cluster.data_dir(0));
        for program in [Some(V0_7_2.server()), Some(V0_8.server()), Some(LATEST.server()), None] {
            let (_, log) = standalone.clone().program(program).try_start().map(drop).unwrap_err();
            assert!(log.contains("--cluster"), "{log}");
        }
        cluster.node(first).start();
        crate::wait_converged(&cluster);
    }
}
