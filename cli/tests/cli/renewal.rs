//! `ticketing hold --keep`: auto-renewal while the command runs.

use std::thread;
use std::time::Duration;

use ticketing_test_support::{Server, Signal};

use crate::common::{CommandRunExt as _, first_line, ticketing, wait_gone};

#[test]
fn command_can_outlast_its_lease() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let mut command = ticketing(&server);
    command.current_dir(&dir).args(["hold", "k", "--keep", "1h", "--lease", "3", "--"]);
    command.args(["sh", "-c", "echo > started; sleep 5; echo > ended; echo done"]);
    let running = command.start();
    first_line(&dir.path().join("started"));
    let next = ["hold", "k", "--wait", "30", "--", "test", "-e", "ended"];
    let waited = ticketing(&server).current_dir(&dir).run_with(next);
    assert_eq!(waited.code, 0, "the lock was not renewed: {waited:?}");
    let run = running.finish().expect(0);
    assert_eq!((run.stdout.as_str(), run.stderr.as_str()), ("done\n", ""));
}

#[test]
fn command_is_terminated_at_the_keep_limit_and_not_before() {
    let server = Server::start(&[]);
    thread::scope(|scope| {
        for args in ["a --lease 6", "b --lease 6 --grace 3", "c --lease 3 --grace 0.1"] {
            let mut command = ticketing(&server);
            scope.spawn(move || {
                let run =
                    command.run_with(format!("hold {args} --keep 7 -- sleep 60").split(' ')).expect(106);
                assert!(run.took >= Duration::from_secs(7), "{args}: {run:?}");
                assert!(run.stderr.contains("the --keep limit was reached"), "{args}: {run:?}");
            });
        }
    });
}

#[test]
fn keep_beyond_the_maximum_hold_time_warns_at_the_start() {
    let server = Server::start(&[]);
    for hold in ["0", "20"] {
        let lock = |keep: &str| {
            let args = ["hold", &format!("{keep}-{hold}"), "--keep", keep, "--hold-at-least", hold];
            ticketing(&server).args(args).run_with(["--", "sh", "-c", "echo started >&2"]).expect(0).stderr
        };
        assert_eq!(lock("1d"), "started\n");
        let stderr = lock("2d");
        assert!(stderr.contains("--max-hold of 86400 s") && stderr.ends_with("\nstarted\n"), "{stderr}");
    }
}

#[test]
fn rejected_renewal_is_reported_as_the_reason() {
    let server = Server::start(&["--max-hold", "10"]);
    let run = ticketing(&server).run_with("hold k --keep 1h --lease 10 -- sleep 60".split(' ')).expect(106);
    assert!(run.stderr.contains("the server rejected the renewal"), "{run:?}");
}

#[test]
fn guard_enforces_the_renewed_lease_while_ticketing_is_stopped() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let mut command = ticketing(&server);
    command.current_dir(&dir).args(["hold", "k", "--keep", "1h", "--lease", "3", "--"]);
    command.args(["sh", "-c", "sleep 3; echo $$ > pid; sleep 600"]);
    let running = command.start();
    // The command has outlived its first lease, so the lock has been renewed.
    let pid = first_line(&dir.path().join("pid"));
    running.signal(Signal::STOP);
    wait_gone(&pid);
    running.signal(Signal::CONT);
    running.finish().expect(106);
}

#[test]
fn command_is_terminated_when_the_server_dies() {
    for subcommand in ["hold k --keep 1h", "hold k", "elect k --value v"] {
        let server = Server::start(&[]);
        let dir = tempfile::tempdir().unwrap();
        let mut command = ticketing(&server);
        command.current_dir(&dir).args(subcommand.split(' ')).args(["--lease", "3", "--"]);
        command.args(["sh", "-c", "echo > started; sleep 600"]);
        let running = command.start();
        first_line(&dir.path().join("started"));
        let cause = format!("no renewal was confirmed in time; last connection error: {}", server.addr());
        drop(server);
        let run = running.finish().expect(106);
        assert!(run.stderr.contains(&cause), "{run:?}");
    }
}

#[test]
fn invalid_keep_duration_is_rejected() {
    let server = Server::start(&[]);
    for keep in ["-1", "1y"] {
        let mut command = ticketing(&server);
        command.args(["hold", "k", "--lease", "30", &format!("--keep={keep}"), "--", "echo", "started"]);
        let run = command.run().expect(64);
        assert!(run.stdout.is_empty() && run.stderr.contains("duration"), "{run:?}");
    }
}

#[test]
fn grace_longer_than_half_the_lease_is_rejected() {
    let server = Server::start(&[]);
    for (grace, code) in [("15", 0), ("16", 64), ("29", 64)] {
        let lock = ["hold", "k", "--lease", "30", "--keep", "1h", "--grace", grace, "--", "true"];
        let run = ticketing(&server).run_with(lock).expect(code);
        assert_eq!(run.stderr.contains("--grace"), code == 64, "{run:?}");
    }
}
