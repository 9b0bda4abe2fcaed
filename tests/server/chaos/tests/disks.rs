//! Disks that are full, read-only, slow or hung, and data directories of another cluster.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use ticketing_chaos::{Cluster, ClusterBuilder, FaultyDisk, Host, Load, Scrapes};
use ticketing_test_support::{Raw, Server, Signal, wait_until, wire};

use super::client::Client;
use super::{TIMEOUT, assert_leader_stayed, finish_and_check, load};

/// A tmpfs that is unmounted on drop. Requires root.
struct Mounted<'p>(&'p Path);

impl<'p> Mounted<'p> {
    fn new(at: &'p Path, options: &str) -> Self {
        std::fs::create_dir_all(at).unwrap();
        let mut mount = Command::new("mount");
        let output = mount.args(["-t", "tmpfs", "-o", options, "tmpfs"]).arg(at).output().unwrap();
        assert!(output.status.success(), "cannot mount a tmpfs (root is required): {output:?}");
        Self(at)
    }
}

impl Drop for Mounted<'_> {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(self.0).output();
    }
}

/// A node whose disk is full logs the error and exits. The others keep serving, and the node rejoins once
/// space is available.
#[test]
#[ignore = "requires root to mount a tmpfs"]
fn a_disk_is_full() {
    let mut cluster = Cluster::builder().durable().prepare();
    let host = cluster.hosts().next().unwrap();
    let dir = cluster.data_dir(host.0);
    let _small = Mounted::new(&dir, "size=20m");
    cluster.hosts().for_each(|host| cluster.node(host).start());
    cluster.init();
    cluster.wait_leader();
    let running = cluster.load(&Load { keys: 64, ..load() });
    running.wait_granted(20, TIMEOUT);
    let mut filler = std::fs::File::create(dir.join("filler")).unwrap();
    // Write until ENOSPC.
    let _ = std::io::copy(&mut std::io::repeat(0), &mut filler);
    // The WAL is preallocated. Use up that space with large batches, whatever the rate of the workload.
    let mut keys = (0_u64..).map(|number| format!("{number:0128}"));
    wait_until("the node to exit", 2 * TIMEOUT, || {
        if let Some(mut session) = cluster.leader().and_then(|leader| cluster.try_session(leader)) {
            let batch: Vec<_> =
                keys.by_ref().take(1000).flat_map(|key| wire::acquire(key, 1, 0, 1)).collect();
            // The leader may be the node that exits.
            if session.try_send(batch).is_ok() {
                std::iter::from_fn(|| session.read_within(TIMEOUT)).take(1000).for_each(drop);
            }
        }
        !cluster.node(host).is_running()
    });
    cluster.server(host).wait_log("No space left");
    running.wait_granted(50, TIMEOUT);
    // The space is not freed until the file is closed.
    drop(filler);
    std::fs::remove_file(dir.join("filler")).unwrap();
    cluster.node(host).restart();
    cluster.wait_all_voters();
    assert_eq!(cluster.status(host).unwrap().node, Some(1), "the node keeps its ID");
    running.wait_granted(50, TIMEOUT);
    finish_and_check(running, &cluster);
}

#[test]
#[ignore = "requires root to mount a tmpfs, and promtool"]
fn a_disk_is_nearly_full() {
    const WARNING: &str = "The data directory's file system is nearly full";
    let dir = tempfile::tempdir().unwrap();
    let _small = Mounted::new(dir.path(), "size=64m");
    let server = Server::builder().data_dir(&dir.path().join("data")).admin().start();
    let is_reported = || server.admin_get("/status").1.contains(WARNING);
    assert!(!is_reported());
    let mut scrapes = Scrapes::new();
    scrapes.scrape_server(&server);
    std::fs::write(dir.path().join("filler"), vec![1; 60 << 20]).unwrap();
    wait_until("the warning", TIMEOUT, is_reported);
    server.wait_log("disk nearly full");
    scrapes.scrape_server(&server);
    scrapes.assert_fires("TicketingDiskNearlyFull");
    std::fs::remove_file(dir.path().join("filler")).unwrap();
    wait_until("the warning ends", TIMEOUT, || !is_reported());
}

/// The event log stops at the space that the WAL needs, and resumes when the operator frees space.
#[test]
#[ignore = "requires root to mount a tmpfs"]
fn the_event_log_cannot_fill_the_data_volume() {
    let dir = tempfile::tempdir().unwrap();
    let _small = Mounted::new(dir.path(), "size=128m");
    let (events, filler) = (dir.path().join("events.jsonl"), dir.path().join("filler"));
    // The reserve is 96 MiB, so this leaves less than 2 MiB for events.
    std::fs::write(&filler, vec![1; 30 << 20]).unwrap();
    let builder = Server::builder().data_dir(&dir.path().join("data")).admin();
    let server = builder.arg("--event-log").arg(&events).start();
    let mut client = Raw::open(server.addr());
    let keys: Vec<_> = (0..1000).map(|number| format!("{number:0128}")).collect();
    wait_until("events are dropped", 2 * TIMEOUT, || {
        client.send(keys.iter().flat_map(|key| wire::acquire(key, 1, 0, 250)).collect::<Vec<_>>());
        let releases = keys.iter().flat_map(|key| wire::release(key, client.expect_granted(key, 1)));
        let releases: Vec<_> = releases.collect();
        client.send(releases);
        keys.iter().for_each(|_| drop(client.read()));
        server.metric("ticketing_event_log_dropped_total") > Some(0.0)
    });
    server.wait_log("the remaining disk space is reserved for the WAL");
    let before = std::fs::read(&events).unwrap();
    assert!(before.ends_with(b"\n") && before.len() < 2 << 20, "{} bytes", before.len());
    client.acquire_and_release("k");

    std::fs::remove_file(filler).unwrap();
    wait_until("the log resumes", TIMEOUT, || {
        std::fs::metadata(&events).unwrap().len() > before.len() as u64
    });
    assert!(std::fs::read(&events).unwrap().starts_with(&before), "no event is deleted");
}

/// A node with a read-only data directory fails to start instead of running without state.
#[test]
#[ignore = "requires root to mount a tmpfs"]
fn a_disk_is_read_only() {
    let mut cluster = Cluster::builder().durable().prepare();
    let host = Host(0);
    let dir = cluster.data_dir(host.0);
    let mounted = Mounted::new(&dir, "ro");
    let (status, log) = cluster.node(host).try_start().unwrap_err();
    assert!(!status.success() && log.contains(dir.to_str().unwrap()), "{log}");
    assert!(log.contains("Read-only file system") && !log.contains("panicked"), "{log}");
    assert!(log.contains("mount options") && !log.contains("write access"), "{log}");
    drop(mounted);
    cluster.hosts().for_each(|host| cluster.node(host).start());
    cluster.init();
    Client::new(&cluster).take("key", 0, 5);
}

/// A node is given the data directory of the same member of another cluster. It keeps that cluster's ID,
/// does not participate, and logs the mismatch.
#[test]
fn the_data_directory_of_another_cluster() {
    let mut cluster = Cluster::builder().durable().start();
    cluster.wait_all_voters();
    let token = Client::new(&cluster).take("of-the-first", 0, 250);
    let first = cluster.status(Host(0)).unwrap().identity.unwrap();
    let backup_dir = |cluster: &Cluster, host: Host| cluster.data_dir(host.0).with_extension("first");
    for host in cluster.hosts() {
        cluster.node(host).stop();
        std::fs::rename(cluster.data_dir(host.0), backup_dir(&cluster, host)).unwrap();
    }
    cluster.hosts().for_each(|host| cluster.node(host).start());
    cluster.init();
    cluster.wait_all_voters();
    let second = cluster.status(Host(0)).unwrap().identity.unwrap();
    assert_ne!(first, second);
    // Give one node its data directory from the first cluster.
    let foreign = Host(1);
    let saved = cluster.data_dir(foreign.0).with_extension("second");
    cluster.node(foreign).stop();
    std::fs::rename(cluster.data_dir(foreign.0), &saved).unwrap();
    std::fs::rename(backup_dir(&cluster, foreign), cluster.data_dir(foreign.0)).unwrap();
    cluster.node(foreign).start();
    // The log names both cluster IDs.
    cluster.server(foreign).wait_log(&first);
    cluster.server(foreign).wait_log(&second);
    Client::new(&cluster).take("of-the-second", 0, 5);
    let status = cluster.status(foreign).unwrap();
    assert_eq!((status.identity.as_deref(), status.serving), (Some(&*first), false), "{status:?}");
    // The first cluster's data is intact.
    for host in cluster.hosts() {
        cluster.node(host).kill();
        if host != foreign {
            std::fs::remove_dir_all(cluster.data_dir(host.0)).unwrap();
            std::fs::rename(backup_dir(&cluster, host), cluster.data_dir(host.0)).unwrap();
        }
    }
    cluster.hosts().for_each(|host| cluster.node(host).start());
    cluster.wait_all_voters();
    Client::new(&cluster).release("of-the-first", token);
}

/// The quorum does not wait for a follower whose disk is slow, or even blocked.
#[test]
fn the_disk_of_a_follower_is_slow() {
    let (cluster, disks) = on_faulty_disks(Cluster::builder());
    let leader = cluster.wait_leader();
    let term = cluster.status(leader).unwrap().term;
    let disk = &disks[cluster.hosts().find(|&host| host != leader).unwrap().0];
    let running = cluster.load(&load());
    running.annotate("a follower's disk is slow", || disk.slow_down(Duration::from_millis(400)));
    running.wait_granted(200, TIMEOUT);
    running.annotate("the disk hangs", || disk.hang());
    running.wait_granted(100, TIMEOUT);
    running.annotate("the disk recovers", || disk.repair());
    finish_and_check(running, &cluster);
    assert_leader_stayed(&cluster, leader, term);
}

/// Each vote of the slow follower takes longer than an election timeout.
#[test]
#[ignore = "slow: waits for many fsyncs of 1.2 s"]
fn slow_followers_cause_no_elections_and_can_elect_a_leader() {
    const DELAY: Duration = Duration::from_millis(1200);
    let (mut cluster, disks) = on_faulty_disks(Cluster::builder());
    let leader = cluster.wait_leader();
    let term = cluster.status(leader).unwrap().term;
    let followers = cluster.hosts().filter(|&host| host != leader).collect::<Vec<_>>();
    let commit = |cluster: &Cluster, prefix: &str| {
        let mut client = Client::new(cluster);
        for number in 0..4 {
            client.take(&format!("{prefix}-{number}"), 0, 250);
        }
    };
    followers.iter().for_each(|host| disks[host.0].slow_down(DELAY));
    commit(&cluster, "before");
    assert_leader_stayed(&cluster, leader, term);

    disks[followers[0].0].repair();
    cluster.node(leader).kill();
    let successor = cluster.wait_leader_other_than(leader);
    let new_term = cluster.status(successor).unwrap().term;
    commit(&cluster, "after");
    assert_leader_stayed(&cluster, successor, new_term);
    // The slow follower may have been the first candidate.
    assert!(new_term <= term + 3, "term {new_term} after {term}");
}

/// Every grant waits for an fsync, and a leader that waits for its disk is not deposed.
#[test]
fn all_disks_are_slow() {
    const DELAY: Duration = Duration::from_millis(100);
    let (cluster, disks) = on_faulty_disks(Cluster::builder());
    let leader = cluster.wait_leader();
    let term = cluster.status(leader).unwrap().term;
    disks.iter().for_each(|disk| disk.slow_down(DELAY));
    let running = cluster.load(&Load { leases: &[10, 30], ..load() });
    running.wait_granted(100, 2 * TIMEOUT);
    let mut client = Client::new(&cluster);
    for number in 0..5 {
        let start = Instant::now();
        client.take(&format!("timed-{number}"), 0, 30);
        assert!(start.elapsed() >= DELAY, "granted after {:?}, before an fsync", start.elapsed());
    }
    disks.iter().for_each(FaultyDisk::repair);
    finish_and_check(running, &cluster);
    assert_leader_stayed(&cluster, leader, term);
}

/// A durable cluster with one controllable disk per node.
fn on_faulty_disks(builder: ClusterBuilder) -> (Cluster, [FaultyDisk; 3]) {
    let disks = [(); 3].map(|()| FaultyDisk::build());
    let variables = disks.iter().zip(0..).flat_map(|(disk, host)| disk.env().map(|env| (Host(host), env)));
    let builder = variables.fold(builder, |builder, (host, (name, value))| builder.env(host, name, value));
    (builder.durable().stable_leader().start(), disks)
}

/// Waits until a node reports its stalled disk in the status, readiness, metrics and log.
fn expect_stalled(cluster: &Cluster, host: Host) {
    cluster.wait_degraded(host, "disk_stalled");
    assert_eq!(
        cluster.admin_get(host, "/readyz"),
        Some((503, "not ready: the disk is stalled\n".to_owned()))
    );
    let (_, metrics) = cluster.admin_get(host, "/metrics").unwrap();
    assert!(metrics.contains("ticketing_degraded{reason=\"disk_stalled\"} 1\n"), "{metrics}");
    cluster.server(host).wait_log("disk stalled");
}

fn expect_recovered(cluster: &Cluster, host: Host) {
    cluster.server(host).wait_log("disk recovered");
    wait_until("readiness", TIMEOUT, || matches!(cluster.admin_get(host, "/readyz"), Some((200, _))));
}

#[test]
fn a_leader_whose_disk_hangs_transfers_leadership() {
    let (mut cluster, disks) = on_faulty_disks(Cluster::builder());
    let running = cluster.load(&load());
    for shuts_down in [false, true] {
        running.wait_granted(50, TIMEOUT);
        let leader = cluster.wait_leader();
        running.annotate("the leader's disk hangs", || disks[leader.0].hang());
        expect_stalled(&cluster, leader);
        cluster.wait_leader_other_than(leader);
        wait_until("the old leader steps down", TIMEOUT, || {
            cluster.status(leader).is_some_and(|status| !status.serving && status.role != "leader")
        });
        running.wait_granted(50, TIMEOUT);
        if shuts_down {
            // Its Raft core is blocked on saving the vote for the successor.
            cluster.node(leader).stop();
            disks[leader.0].repair();
            cluster.node(leader).start();
        } else {
            disks[leader.0].repair();
            expect_recovered(&cluster, leader);
        }
        cluster.wait_all_voters();
    }
    finish_and_check(running, &cluster);
}

#[test]
fn a_leader_has_no_quorum_while_the_disks_of_its_followers_hang() {
    let (cluster, disks) = on_faulty_disks(Cluster::builder());
    let leader = cluster.wait_leader();
    cluster.hosts().filter(|&host| host != leader).for_each(|host| disks[host.0].hang());
    cluster.wait_degraded(leader, "quorum_lost");
    disks.iter().for_each(FaultyDisk::repair);
    cluster.server(leader).wait_log("quorum restored");
}

#[test]
fn an_idle_follower_reports_a_hung_disk_and_shuts_down() {
    let (mut cluster, disks) = on_faulty_disks(Cluster::builder());
    let leader = cluster.wait_leader();
    let follower = cluster.hosts().find(|&host| host != leader).unwrap();
    disks[follower.0].hang();
    expect_stalled(&cluster, follower);
    Client::new(&cluster).take("key", 0, 5);
    cluster.node(follower).stop();
}

#[test]
fn a_hung_snapshot_is_reported() {
    let (cluster, disks) = on_faulty_disks(Cluster::builder().arg("--log-memory").arg("4096"));
    let leader = cluster.wait_leader();
    let follower = cluster.hosts().find(|&host| host != leader).unwrap();
    disks[follower.0].hang_files("snapshot");
    let mut client = Client::new(&cluster);
    (0..200).for_each(|key| _ = client.take(&key.to_string(), 0, 250));
    expect_stalled(&cluster, follower);
    disks[follower.0].repair();
    expect_recovered(&cluster, follower);
}

#[test]
fn a_standalone_server_reports_a_hung_disk_and_shuts_down() {
    let disk = FaultyDisk::build();
    let mut server = disk.attach(Server::builder().admin()).start();
    disk.hang();
    server.wait_log("disk stalled");
    assert_eq!(server.admin_get("/readyz"), (503, "not ready: the disk is stalled\n".to_owned()));
    assert_eq!(server.metric("ticketing_leading"), Some(0.0));
    server.signal(Signal::TERM);
    server.wait_exit();
    server.wait_log("closing the log timed out");
}
