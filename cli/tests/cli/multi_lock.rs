//! `ticketing hold` with multiple keys: all or nothing.

use std::fs;

use ticketing_test_support::Server;

use crate::common::{CommandRunExt as _, first_line, shell, ticketing};

/// Prints the key and token variables in the command's environment, sorted.
const PRINT: &str = "env | grep -E '^TICKETING_(KEY|TOKEN)' | LC_ALL=C sort";

#[test]
fn variables_are_numbered_in_command_line_order() {
    let server = Server::start(&[]);
    let args = ["hold", "--keep=0", "b", "--key", "a", "--lease", "9", "--", "sh", "-c", PRINT];
    let run = ticketing(&server).run_with(args).expect(0);
    let lines: Vec<_> = run.stdout.lines().map(|line| line.split_once('=').unwrap()).collect();
    let [("TICKETING_KEY_1", "b"), ("TICKETING_KEY_2", "a"), one, two] = lines[..] else { panic!("{run:?}") };
    assert_eq!((one.0, two.0), ("TICKETING_TOKEN_1", "TICKETING_TOKEN_2"));
    // Locks are acquired in key order, so `a` has the lower token.
    assert!(one.1.parse::<u64>().unwrap() > two.1.parse::<u64>().unwrap(), "{run:?}");
    assert_eq!(run.stderr, "");
}

#[test]
fn repeated_key_is_locked_once_and_keeps_its_numbers() {
    let server = Server::start(&[]);
    let many = "--key b ".repeat(40);
    for (keys, condition) in [
        ("a", "$TICKETING_KEY_1 = a -a $TICKETING_TOKEN_1 = $TICKETING_TOKEN"),
        ("a --key a", "$TICKETING_KEY_2 = a -a $TICKETING_TOKEN_2 = $TICKETING_TOKEN"),
        (
            "a --key b --key a",
            "$TICKETING_TOKEN_1 = $TICKETING_TOKEN_3 -a $TICKETING_TOKEN_1 != $TICKETING_TOKEN_2",
        ),
        (&format!("a {many}"), "$TICKETING_TOKEN_2 = $TICKETING_TOKEN_41"),
    ] {
        let script = format!(r#""$TICKETING" hold {keys} --wait 0 -- sh -uc 'test {condition}'"#);
        assert_eq!(shell(&server, &script).run().expect(0).stderr, "");
    }
}

#[test]
fn variables_of_enclosing_locks_are_removed() {
    let server = Server::start(&[]);
    for (inner, names) in [
        ("d", &["KEY=", "KEY_1=", "TOKEN=", "TOKEN_1="][..]),
        ("d --key e", &["KEY_1=", "KEY_2=", "TOKEN_1=", "TOKEN_2="]),
    ] {
        let script =
            format!(r#""$TICKETING" hold a --key b --key c -- "$TICKETING" hold {inner} -- sh -c "{PRINT}""#);
        let run = shell(&server, &script).run().expect(0);
        assert_eq!(run.stdout.lines().count(), names.len(), "{run:?}");
        for (line, name) in run.stdout.lines().zip(names) {
            assert!(line.starts_with(&format!("TICKETING_{name}")), "{run:?}");
        }
        assert_eq!(run.stderr, "");
    }
}

#[test]
fn different_key_orders_do_not_deadlock() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("count"), "0\n").unwrap();
    let script = |keys: &str| {
        let add = "count=$(cat count); sleep 0.01; echo $((count + 1)) > count";
        let rounds = "1 2 3 4 5 6 7 8 9 10";
        let script =
            format!(r#"for round in {rounds}; do "$TICKETING" hold {keys} -- sh -c '{add}' || exit; done"#);
        shell(&server, &script).current_dir(dir.path()).start()
    };
    let scripts = ["a --key b --key c", "c --key b", "b --key a"].map(script);
    for script in scripts {
        script.finish().expect(0);
    }
    assert_eq!(fs::read_to_string(dir.path().join("count")).unwrap(), "30\n");
}

#[test]
fn partial_acquire_runs_nothing_and_releases_everything() {
    let server = Server::start(&[]);
    let taken = ticketing(&server).run_with(["acquire", "b", "--lease", "200"]).expect(0).json();
    let args = [
        "hold", "--keep=0", "a", "--key=b", "--key=c", "--wait", "1", "--lease", "200", "--json", "--",
        "echo", "it runs",
    ];
    let run = ticketing(&server).run_with(args).expect(102);
    let error: serde_json::Value = serde_json::from_str(&run.stderr).unwrap();
    assert_eq!((&*run.stdout, &error["error"], &error["key"]), ("", &"timeout".into(), &"b".into()));
    // A leaked lock would stay held for 200 s and make this wait time out.
    ticketing(&server).run_with(["hold", "a", "--key=c", "--wait", "20", "--", "true"]).expect(0);
    ticketing(&server).run_with(["release", "b", "--token", taken["token"].as_str().unwrap()]).expect(0);
}

#[test]
fn invalid_key_sets_are_usage_errors() {
    let server = Server::start(&[]);
    for (keys, expected) in [(&["a", "--key", ""][..], "key 2"), (&["", "--key", "b"], "key 1")] {
        let args = ["hold"].iter().chain(keys).chain(&["--", "echo", "it runs"]);
        let run = ticketing(&server).run_with(args).expect(64);
        assert!(run.stdout.is_empty() && run.stderr.contains(expected), "{run:?}");
    }
}

#[test]
fn locks_are_renewed_and_lost_together() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let mut command = ticketing(&server);
    command.current_dir(&dir).args(["hold", "a", "--key=b", "--keep", "1h", "--lease", "3", "--"]);
    command.args(["sh", "-c", "echo $TICKETING_TOKEN_2 > token; sleep 600"]);
    let running = command.start();
    let token = first_line(&dir.path().join("token"));
    // The wait outlasts the lease, so it times out only if the lock is renewed.
    ticketing(&server).run_with(["hold", "b", "--wait", "5", "--", "true"]).expect(102);
    // Losing one lock terminates the command, and the other one expires.
    ticketing(&server).run_with(["release", "b", "--token", &token]).expect(0);
    let run = running.finish().expect(106);
    assert!(run.stderr.contains(r#"lost "b";"#) && run.stderr.contains("no longer held"), "{run:?}");
    assert!(!run.stderr.contains(r#""a""#), "{run:?}");
    ticketing(&server).run_with(["hold", "a", "--key=b", "--wait", "20", "--", "true"]).expect(0);
}

#[test]
fn messages_abbreviate_a_large_set() {
    let server = Server::start(&[]);
    let script = r#""$TICKETING" hold 1 $(seq -f --key=%g 2 20) --keep 1s -- sleep 600"#;
    let run = shell(&server, script).start().finish().expect(106);
    assert!(run.stderr.contains("and 15 more") && !run.stderr.contains(r#""9""#), "{run:?}");
}

#[test]
fn a_single_attempt_does_not_suggest_a_longer_wait() {
    let server = Server::start(&[]);
    ticketing(&server).run_with(["acquire", "b"]).expect(0);
    for line in ["hold a --key b --wait 0 -- true", "hold b --wait 0 -- true", "acquire b --wait 0"] {
        let run = shell(&server, &format!(r#""$TICKETING" {line}"#)).start().finish().expect(102);
        assert!(!run.stderr.contains("increase"), "{run:?}");
    }
}
