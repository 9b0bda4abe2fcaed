//! The command must always be dead before the next holder gets the lock.

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use ticketing_test_support::{Server, Signal};

use crate::common::{self, CommandRunExt as _, first_line, guard_of, state, ticketing, wait_gone};

/// Two processes that record their PIDs and can be terminated only by SIGKILL.
const IGNORE_SIGNALS: &str = "trap '' TERM INT HUP
    sh -c 'echo $$ > inner; while :; do sleep 0.01; done' &
    echo $$ > outer; while :; do sleep 0.01; done";

/// Prints which of the two processes are still running.
const LIST_SURVIVORS: &str = "for who in inner outer; do
        pid=$(cat $who); if grep -q '^State:[[:space:]]*[RSDTt]' /proc/$pid/status 2>/dev/null; then echo $who; fi
    done";

fn start_ignoring_signals(server: &Server, dir: &TempDir, lease: &str) -> common::Running {
    let mut command = ticketing(server);
    // SIGKILL is sent 1.6 s before lease expiry, and the guard's 0.8 s before: enough time to die
    // on a busy machine.
    command.current_dir(dir).args(["hold", "--keep=0", "k", "--lease", lease, "--grace", "8"]);
    command.args(["--", "sh", "-c", IGNORE_SIGNALS]);
    let running = command.start();
    pids(dir);
    running
}

fn pids(dir: &TempDir) -> [String; 2] {
    ["inner", "outer"].map(|who| first_line(&dir.path().join(who)))
}

/// Acquires the lock next and returns the previous holder's processes that are still running.
fn survivors(server: &Server, dir: &TempDir) -> String {
    let mut command = ticketing(server);
    command.current_dir(dir);
    command.run_with(["hold", "k", "--wait", "30", "--", "sh", "-c", LIST_SURVIVORS]).expect(0).stdout
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn whole_group_is_killed_before_lease_expiry() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let running = start_ignoring_signals(&server, &dir, "10");
    assert_eq!(survivors(&server, &dir), "");
    let run = running.finish().expect(106);
    assert!(run.stderr.contains("increase --lease"), "{run:?}");
}

#[test]
fn command_can_exit_gracefully_on_sigterm() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let script = "trap 'echo tidy > tidy; exit 0' TERM; while :; do sleep 0.01; done";
    let mut command = ticketing(&server);
    command.current_dir(dir.path());
    // SIGTERM is sent after 2 s. SIGKILL would follow after 200 s, far beyond the deadline of
    // `run_with`. The exit code is 106 even though the command exits with 0.
    command
        .run_with(["hold", "--keep=0", "k", "--lease", "250", "--grace", "248", "--", "sh", "-c", script])
        .expect(106);
    assert_eq!(fs::read_to_string(dir.path().join("tidy")).unwrap(), "tidy\n");
    // Work that the command started elsewhere keeps the rest of the lease.
    ticketing(&server).run_with(["hold", "k", "--wait", "0", "--", "true"]).expect(102);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn stopped_command_is_terminated() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let script = "echo $$ > inner; echo $$ > outer; kill -STOP $$";
    let mut command = ticketing(&server);
    command.current_dir(dir.path()).args(["hold", "--keep=0", "k", "--lease", "5", "--grace", "2"]);
    command.args(["--", "sh", "-c", script]);
    let running = command.start();
    pids(&dir);
    assert_eq!(survivors(&server, &dir), "");
    running.finish().expect(106);
}

#[test]
fn guard_kills_the_group_when_ticketing_is_killed() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let running = start_ignoring_signals(&server, &dir, "250");
    running.signal(Signal::KILL);
    for pid in pids(&dir) {
        wait_gone(&pid);
    }
    running.finish().expect(137);
}

/// The command kills `ticketing` as its first action.
#[test]
fn guard_is_armed_before_the_command_starts() {
    let server = Server::start(&[]);
    for number in 0..30 {
        let dir = tempfile::tempdir().unwrap();
        let mut command = ticketing(&server);
        command.current_dir(&dir).args(["hold", "--keep=0", &format!("k{number}"), "--lease", "250"]);
        let script = "echo $$ > outer; kill -KILL $PPID; while :; do sleep 0.01; done";
        let running = command.args(["--", "sh", "-c", script]).start();
        running.finish().expect(137);
        wait_gone(&first_line(&dir.path().join("outer")));
    }
}

#[test]
#[ignore = "slow: waits for a 10 s lease"]
fn guard_kills_the_group_when_ticketing_is_stopped() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let running = start_ignoring_signals(&server, &dir, "10");
    running.signal(Signal::STOP);
    assert_eq!(survivors(&server, &dir), "");
    running.signal(Signal::CONT);
    // A kill by the guard is also reported as a lost lease.
    running.finish().expect(106);
}

#[test]
fn command_never_runs_if_ticketing_is_killed_while_waiting() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let holder = {
        let mut command = ticketing(&server);
        command.current_dir(dir.path());
        command.args(["hold", "k", "--", "sh", "-c", "echo > held; until [ -e stop ]; do sleep 0.01; done"]);
        command.start()
    };
    first_line(&dir.path().join("held"));
    let mut command = ticketing(&server);
    command.current_dir(dir.path()).args(["hold", "k", "--", "touch", "ran"]);
    let waiting = command.start();
    let guard = guard_of(&waiting);
    waiting.signal(Signal::KILL);
    waiting.finish().expect(137);
    wait_gone(&guard);
    fs::write(dir.path().join("stop"), "").unwrap();
    holder.finish().expect(0);
    ticketing(&server).run_with(["hold", "k", "--wait", "20", "--", "true"]).expect(0);
    assert!(!dir.path().join("ran").exists());
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn guard_exits_with_the_command() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let mut command = ticketing(&server);
    command.current_dir(dir.path());
    command.args(["hold", "k", "--", "sh", "-c", "echo > held; until [ -e stop ]; do sleep 0.01; done"]);
    let running = command.start();
    first_line(&dir.path().join("held"));
    let guard = guard_of(&running);
    let environment = fs::read(Path::new("/proc").join(&guard).join("environ")).unwrap();
    assert_eq!(String::from_utf8_lossy(&environment), "");
    fs::write(dir.path().join("stop"), "").unwrap();
    running.finish().expect(0);
    assert_eq!(state(&guard), None);
}
