//! The state that survives a restart.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod disk_faults;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod wrong_clock;

use std::fs;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;
use ticketing_test_support::{Raw, Reply, Server};

#[test]
fn startup_log_states_the_durability() {
    let server = Server::start(&[]);
    assert!(server.log().contains("locks are in memory only"));
    let directory = tempfile::tempdir().unwrap();
    let server = Server::builder().data_dir(directory.path()).start();
    assert!(
        !server.log().contains("in memory only")
            && server.log().contains("fsynced before they are acknowledged")
    );
}

#[test]
fn graceful_shutdown_logs_no_error() {
    let directory = tempfile::tempdir().unwrap();
    for _ in 0..5 {
        let mut server = Server::builder().data_dir(directory.path()).start();
        server.signal(Signal::TERM);
        assert!(server.wait_exit().success());
        assert!(!server.log().contains("ERROR"), "{}", server.log());
    }
}

#[test]
fn an_unreadable_commit_count_is_reported_once_and_does_not_prevent_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let (builder, file) =
        (Server::builder().data_dir(directory.path()), directory.path().join("node/acknowledged"));
    let start = |expected: bool| {
        let server = builder.start();
        let log = server.log();
        let is_warning = |line: &str| line.contains("WARN") && line.contains(file.to_str().unwrap());
        assert_eq!(log.lines().any(is_warning), expected, "{log}");
        server
    };
    let server = start(false);
    let held = Raw::open(server.addr()).take("held", 1, 250);
    server.kill();
    let damages: [fn(&mut Vec<u8>); 3] = [Vec::clear, |bytes| bytes.truncate(5), |bytes| bytes[0] ^= 1];
    for damage in damages {
        let mut bytes = fs::read(&file).unwrap();
        damage(&mut bytes);
        fs::write(&file, bytes).unwrap();
        start(true).kill();
    }
    let server = start(false);
    Raw::open(server.addr()).release_held("held", held);
}

#[test]
fn data_directory_preserves_grants_and_releases() {
    let directory = tempfile::tempdir().unwrap();
    let builder = Server::builder().data_dir(directory.path());
    let server = builder.start();
    let mut raw = Raw::open(server.addr());
    let held = raw.take("held", 1, 250);
    let freed = raw.take("freed", 2, 250);
    let brief = raw.take("brief", 3, 2);
    raw.release_held("freed", freed);
    server.kill();

    let server = builder.start();
    let mut raw = Raw::open(server.addr());
    raw.acquire("held", 4, 0, 10);
    raw.expect(&Reply::timed_out(4, "held"));
    let next = raw.take("freed", 5, 10);
    assert!(next > brief, "token {next} after {brief}");
    raw.release_held("held", held);
    // The recovered lease still expires.
    raw.acquire("brief", 6, 10, 10);
    raw.expect_granted("brief", 6);
}

#[test]
fn the_restart_grace_applies_only_until_the_directory_has_granted_a_lock() {
    let directory = tempfile::tempdir().unwrap();
    // A floor raises the next token, but is no grant.
    let builder = Server::builder().data_dir(directory.path()).args(["--token-floor", "7"]).admin();
    let with_grace = builder.clone().args(["--restart-grace", "250"]);
    for signal in [Signal::KILL, Signal::TERM, Signal::KILL] {
        let mut server = with_grace.start();
        assert!(Raw::connect(server.addr()).greet(b"", false).unwrap_err().contains("not_active"));
        server.signal(signal);
        server.wait_exit();
    }

    let server = builder.start();
    let token = Raw::open(server.addr()).take("k", 1, 250);
    server.kill();
    let server = with_grace.start();
    server.wait_log("skipping the restart grace period");
    assert_eq!(server.admin_get("/readyz").0, 200);
    Raw::open(server.addr()).release_held("k", token);
    server.kill();
    // The directory is intact even if it holds no lock.
    let server = with_grace.start();
    Raw::open(server.addr()).acquire_and_release("k");
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-R").args([from, to]).status().unwrap().success());
}

#[test]
fn an_idle_server_exits_when_its_data_directory_disappears() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut server = Server::builder().data_dir(&data).start();
    fs::rename(&data, directory.path().join("moved")).unwrap();
    assert!(!server.wait_exit().success());
    server.wait_log("deleted, moved or replaced");
}

#[test]
fn a_restored_data_directory_repeats_no_token() {
    let directory = tempfile::tempdir().unwrap();
    let (data, backup) = (directory.path().join("data"), directory.path().join("backup"));
    let grant = |data_dir: &Path, key: &str| {
        let server = Server::builder().data_dir(data_dir).start();
        let token = Raw::open(server.addr()).take(key, 1, 250);
        server.kill();
        token
    };
    grant(&data, "first");
    copy(&data, &backup);
    let (before, after) = (grant(&data, "k"), grant(&backup, "k"));
    assert!(after > before, "token {after} after {before}");
}

#[test]
fn a_standalone_server_starts_above_its_token_floor() {
    /// Higher than any token derived from the wall clock.
    const FLOOR: u64 = 1 << 62;
    let directory = tempfile::tempdir().unwrap();
    let first_token = |is_durable, floor: u64| {
        let builder = Server::builder().args(["--token-floor", &floor.to_string()]);
        let server = if is_durable { builder.data_dir(directory.path()) } else { builder }.start();
        Raw::open(server.addr()).take(floor.to_string(), 1, 250)
    };
    assert!(first_token(false, FLOOR) > FLOOR);
    assert!(first_token(true, FLOOR) > FLOOR);
    let raised = first_token(true, FLOOR + 1_000_000);
    assert!(raised > FLOOR + 1_000_000, "the floor applies to an existing directory");
    assert!(first_token(true, 0) > raised);
    let (status, log) =
        Server::builder().args(["--token-floor", &u64::MAX.to_string()]).try_start().unwrap_err();
    assert!(status.code() == Some(2) && log.contains("--token-floor needs a value of at most"), "{log}");
}
