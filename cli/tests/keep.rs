//! A lock that is kept for as long as its command runs.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod common;

use std::time::Duration;

use common::{Misdeed, Start as _, first_line, misbehaving, ticketing, wait_gone};
use ticketing_test_support::{Server, Signal};

#[test]
fn the_command_may_take_longer_than_its_lease() {
    let server = Server::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let mut command = ticketing(&server);
    command.current_dir(&folder).args(["lock", "k", "--keep", "1h", "--lease", "3", "--"]);
    command.args(["sh", "-c", "echo > began; sleep 7; echo > ended; echo done"]);
    let running = command.start();
    first_line(&folder.path().join("began"));
    let next = ["lock", "k", "--wait", "30", "--", "test", "-e", "ended"];
    let waited = ticketing(&server).current_dir(&folder).run_with(next);
    assert_eq!(waited.code, 0, "the lock was kept: {waited:?}");
    let run = running.finish().expect(0);
    assert_eq!((run.stdout.as_str(), run.stderr.as_str()), ("done\n", ""));
}

#[test]
fn it_ends_when_the_time_is_over() {
    let server = Server::start(&[]);
    let run = ticketing(&server)
        .run_with(["lock", "k", "--keep", "7", "--lease", "3", "--", "sleep", "60"])
        .expect(106);
    assert!(run.took > Duration::from_secs(4) && run.took < Duration::from_secs(20), "{run:?}");
    assert!(run.stderr.contains("--keep"), "{run:?}");
}

#[test]
fn when_ticketing_is_stopped_the_command_ends_with_the_lease_that_it_had() {
    let server = Server::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let mut command = ticketing(&server);
    command.current_dir(&folder).args(["lock", "k", "--keep", "1h", "--lease", "3", "--"]);
    command.args(["sh", "-c", "sleep 5; echo $$ > pid; sleep 600"]);
    let running = command.start();
    // It has been renewed by then.
    let pid = first_line(&folder.path().join("pid"));
    running.signal(Signal::STOP);
    wait_gone(&pid);
    running.signal(Signal::CONT);
    running.finish().expect(106);
}

#[test]
fn when_the_server_is_gone_the_command_ends_before_the_lease() {
    let server = Server::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let mut command = ticketing(&server);
    command.current_dir(&folder).args(["lock", "k", "--keep", "1h", "--lease", "3", "--"]);
    command.args(["sh", "-c", "echo > began; sleep 600"]);
    let running = command.start();
    first_line(&folder.path().join("began"));
    drop(server);
    running.finish().expect(106);
}

#[test]
fn a_server_that_renews_nothing_is_told_before_the_command_starts() {
    let server = Server::start(&["--max-hold", "0"]);
    for mut command in [common::at(misbehaving(Misdeed::GrantToAll)), ticketing(&server)] {
        let run = command.run_with(["lock", "k", "--keep", "1h", "--", "echo", "started"]).expect(113);
        assert!(run.stdout.is_empty() && run.stderr.contains("extension 3"), "{run:?}");
    }
}

#[test]
fn a_time_that_says_nothing_is_refused() {
    let server = Server::start(&[]);
    for (keep, told) in [("30", "--lease"), ("0", "--lease"), ("-1", "duration"), ("1d", "duration")] {
        let mut command = ticketing(&server);
        command.args(["lock", "k", "--lease", "30", &format!("--keep={keep}"), "--", "echo", "started"]);
        let run = command.run().expect(64);
        assert!(run.stdout.is_empty() && run.stderr.contains(told), "{run:?}");
    }
}

#[test]
fn a_grace_that_begins_before_the_renewal_is_refused() {
    let server = Server::start(&[]);
    for (grace, code) in [("15", 0), ("16", 64), ("29", 64)] {
        let lock = ["lock", "k", "--lease", "30", "--keep", "1h", "--grace", grace, "--", "true"];
        let run = ticketing(&server).run_with(lock).expect(code);
        assert_eq!(run.stderr.contains("--grace"), code == 64, "{run:?}");
    }
}
