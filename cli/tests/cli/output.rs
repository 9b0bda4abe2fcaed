//! Logging, and unwritable or discarded output streams.

use std::process::Stdio;
use std::{fs, io};

use ticketing_test_support::Server;

use crate::common::{CommandRunExt as _, shell, ticketing};

/// A caller that discards the token wants the lock held until its lease expires. A closed stdout is
/// indistinguishable from that, because the Rust runtime reopens it as `/dev/null` before `main`.
#[test]
fn discarded_stdout_is_not_a_failure() {
    let server = Server::start(&[]);
    for (key, output) in [("null", "> /dev/null"), ("both", "1<> /dev/null"), ("closed", ">&-")] {
        let script = format!(r#""$TICKETING" acquire {key} --token-only {output}"#);
        shell(&server, &script).run().expect(0);
        ticketing(&server).run_with(["acquire", key, "--wait", "0"]).expect(102);
        for command in ["ping", "man", "--help"] {
            shell(&server, &format!(r#""$TICKETING" {command} {output}"#)).run().expect(0);
        }
    }
}

#[test]
fn unwritable_stdout_is_a_failure() {
    let server = Server::start(&[]);
    for command in ["ping", "bench sequential --cycles 10", "completions bash", "man"] {
        for format in ["--json", "--human"] {
            let script = format!(r#""$TICKETING" {command} {format} > /dev/full"#);
            let run = shell(&server, &script).run().expect(71);
            assert!(run.stderr.contains("No space left"), "{run:?}");
        }
    }
    for command in ["--help", "--version", "help lock"] {
        shell(&server, &format!(r#""$TICKETING" {command} > /dev/full"#)).run().expect(71);
    }
    // The exit code of `release` reports the release itself, even if printing fails.
    let script = r#"token=$("$TICKETING" acquire k --token-only) && "$TICKETING" release k --token "$token" > /dev/full"#;
    shell(&server, script).run().expect(0);
    shell(&server, r#""$TICKETING" release k --token 1 > /dev/full"#).run().expect(108);
}

#[test]
fn unwritable_stderr_is_not_a_failure() {
    let server = Server::start(&[]);
    for (command, code) in [("ping", 0), ("lock k -- true", 0), ("release k --token 1", 108)] {
        let full = fs::File::options().write(true).open("/dev/full").unwrap();
        let (reader, broken_pipe) = io::pipe().unwrap();
        drop(reader);
        for stderr in [Stdio::from(full), Stdio::from(broken_pipe)] {
            let output =
                ticketing(&server).arg("-vv").args(command.split(' ')).stderr(stderr).output().unwrap();
            assert_eq!(output.status.code(), Some(code), "{command}: {output:?}");
        }
    }
}

#[test]
fn client_logs_only_with_verbose() {
    let server = Server::start(&[]);
    assert_eq!(ticketing(&server).run_with(["lock", "k", "--", "true"]).expect(0).stderr, "");
    assert_ne!(ticketing(&server).run_with(["-vv", "lock", "k", "--", "true"]).expect(0).stderr, "");
}
