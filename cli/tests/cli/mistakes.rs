//! The error for a common mistake names the remedy.

use std::fs;

use ticketing_test_support::Server;

use crate::common::{CommandRunExt as _, at, bare, ticketing, unused_addr, write_program};

#[test]
fn usage_errors_name_the_remedy() {
    const SEPARATOR: &str = "put `--` before the command";
    for (line, remedy) in [
        ("hold k --lease 10m --keep 0 -- true", "--keep 600"),
        ("hold k --lease 1d --keep 0 -- true", "--keep 86400"),
        ("acquire k --lease 10m", "ticketing renew"),
        ("hold k --grace 1m -- true", "--lease (30 s)"),
        ("hold --keep 0 k --lease 5 --grace 4.99 -- true", "--grace (4.99 s)"),
        ("hold k --min-remaining 2m -- true", "--lease (30 s)"),
        ("hold k --wait 100000d -- true", "retry on exit code 102"),
        ("hold k --lease 10m -- true", "auto-renewed"),
        ("hold k --grace 16 -- true", "at most half of --lease (30 s)"),
        ("hold a b -- true", "KEY --key KEY"),
        ("lock k -- true", "unrecognized subcommand"),
        ("try-hold k -- true", "--wait 0"),
        ("hold k ./job.sh", SEPARATOR),
        ("hold k --wait 0 ./job.sh", SEPARATOR),
        ("hold k --leas 5 ./job.sh", "similar argument"),
        ("hold k ls -l", SEPARATOR),
        ("hold -n k ./job.sh", SEPARATOR),
        ("hold -n k ./job.sh", "--wait 0"),
        ("hold -n k -- true", "--wait 0"),
        ("hold k --nonblock -- true", "--wait 0"),
        ("acquire -n k", "--wait 0"),
        ("hold -w 5 k -- true", "--wait DURATION"),
        ("hold --timeout=5 k -- true", "--wait DURATION"),
        ("hold --ttl 5 k -- true", "--lease DURATION"),
        ("hold -xn k -- true", "exclusive by default"),
        ("hold -s a --key b -- true", "multiple locks are always exclusive"),
        ("hold k --limit 0 -- true", "1..=65535"),
        ("hold k --limit 2 --shared -- true", "cannot be used with"),
        ("elect k --value= -- true", "the value is empty"),
        ("elect k --value v --grace 6 -- true", "at most half of --lease (10 s)"),
        ("watch k", "--watch"),
        ("hold -u k", "ticketing release"),
        ("hold -E 0 k -- true", "102"),
        ("hold -o k -- true", "omit this flag"),
        ("hold --close k -- true", "use --leave-background"),
        ("elect k --value v --restart --leave-background -- true", "cannot be used with"),
        ("hold k -c true", "-- sh -c"),
        ("acquire k --keep 1h", "ticketing renew"),
        ("acquire k -- true", "ticketing hold"),
        ("release k 7", "--token TOKEN"),
        ("unlock k", "ticketing release"),
        ("key-for two words", "quote the name"),
    ] {
        let run = at(unused_addr()).run_with(line.split(' ')).expect(64);
        assert!(run.stderr.contains(remedy), "{line}: {run:?}");
    }
    // This flag belongs to `tail`, so the advice for flock's `-n` would mislead.
    let run = at(unused_addr()).run_with("hold k tail -n 1".split(' ')).expect(64);
    assert!(run.stderr.contains(SEPARATOR) && !run.stderr.contains("--wait 0"), "{run:?}");
}

#[test]
fn unusable_command_is_explained_before_any_request() {
    let dir = tempfile::tempdir().unwrap();
    for (name, content) in [
        ("crlf", "#!/bin/sh\r\ntrue\r\n"),
        ("env-crlf", "#!/usr/bin/env sh\r\ntrue\r\n"),
        ("orphan", "#! /no/such/shell -e\n"),
    ] {
        write_program(&dir.path().join(name), content);
    }
    fs::write(dir.path().join("plain"), "").unwrap();
    for (command, code, remedy) in [
        ("./crlf", 127, "CRLF"),
        ("./env-crlf", 127, "CRLF"),
        ("./orphan", 127, r#"interpreter "/no/such/shell""#),
        ("./plain", 126, "chmod +x"),
        ("orphan", 127, "put ./ before"),
        ("cd /tmp && make", 127, "sh -c"),
        ("MODE=fast", 127, "sh -c"),
        ("--wait", 127, "before the `--`"),
    ] {
        let run = at(unused_addr()).current_dir(&dir).run_with(["hold", "k", "--", command]).expect(code);
        assert!(run.stderr.contains(remedy), "{run:?}");
    }
}

#[test]
fn command_without_a_separator_runs_nothing_even_if_it_contains_one() {
    let server = Server::start(&[]);
    for subcommand in ["hold k", "hold k --key j", "elect k --value v"] {
        for words in ["ssh prod", "kubectl exec web", "other"] {
            let line = format!("{subcommand} {words} -- echo started");
            let run = ticketing(&server).run_with(line.split(' ')).expect(64);
            assert!(run.stdout.is_empty() && run.stderr.contains("put `--` before the command"), "{run:?}");
        }
    }
}

#[test]
fn any_name_maps_to_a_usable_key() {
    let server = Server::start(&[]);
    for name in ["seat:12", "Main Hall", "two\nlines", &"é".repeat(100)] {
        let key = ticketing::key_for(name);
        assert_eq!(bare().run_with(["key-for", name]).expect(0).stdout, format!("{key}\n"));
        assert_eq!(bare().run_with(["key-for", name, "--json"]).expect(0).json()["key"], key);
        ticketing(&server).run_with(["hold", &key, "--", "true"]).expect(0);
        if key != name {
            let run = ticketing(&server).run_with(["hold", name, "--", "true"]).expect(64);
            assert!(run.stderr.contains("ticketing key-for"), "{run:?}");
        }
    }
}

#[test]
fn errors_of_the_client_name_the_flag() {
    for (line, flag) in [
        ("elect k --value two\nlines -- true", "invalid --value"),
        ("acquire k --secret-file /dev/null", "--secret-file /dev/null"),
    ] {
        let run = at(unused_addr()).run_with(line.split(' ')).expect(64);
        assert!(run.stderr.contains(flag), "{run:?}");
    }
}

#[test]
fn oversized_grant_input_is_rejected_instead_of_truncated() {
    let server = Server::start(&[]);
    for command in ["release", "renew"] {
        let script =
            format!(r#"{{ echo '[{{'; head -c 1048576 /dev/zero | tr '\0' ' '; }} | "$TICKETING" {command}"#);
        let run = crate::common::shell(&server, &script).run().expect(64);
        assert!(run.stderr.contains("larger than 1 MiB"), "{run:?}");
    }
}
