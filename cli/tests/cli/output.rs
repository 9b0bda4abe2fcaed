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
#[cfg_attr(not(target_os = "linux"), ignore = "requires /dev/full")]
fn unwritable_stdout_is_a_failure() {
    let server = Server::start(&[]);
    for command in ["ping", "bench sequential --cycles 10", "completions bash", "man"] {
        for format in ["--json", "--human"] {
            let script = format!(r#""$TICKETING" {command} {format} > /dev/full"#);
            let run = shell(&server, &script).run().expect(71);
            assert!(run.stderr.contains("No space left"), "{run:?}");
        }
    }
    for command in ["--help", "--version", "help hold"] {
        shell(&server, &format!(r#""$TICKETING" {command} > /dev/full"#)).run().expect(71);
    }
    // The exit code of `release` reports the release itself, even if printing fails.
    let script = r#"token=$("$TICKETING" acquire k --token-only) && "$TICKETING" release k --token "$token" > /dev/full"#;
    shell(&server, script).run().expect(0);
    shell(&server, r#""$TICKETING" release k --token 1 > /dev/full"#).run().expect(108);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /dev/full")]
fn unwritable_stderr_is_not_a_failure() {
    let server = Server::start(&[]);
    for (command, code) in [("ping", 0), ("hold k -- true", 0), ("release k --token 1", 108)] {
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
    assert_eq!(ticketing(&server).run_with(["hold", "k", "--", "true"]).expect(0).stderr, "");
    assert_ne!(ticketing(&server).run_with(["-vv", "hold", "k", "--", "true"]).expect(0).stderr, "");
}

#[test]
fn a_key_cannot_control_the_terminal_and_its_release_command_works() {
    let server = Server::start(&[]);
    for key in ["file:\u{1b}]0;title\u{7}\u{202e}gnp.txt", "a\u{9b}31m\u{7f}%s\\'", "-1001234", "-\u{200b}1"]
    {
        let run = |format: &str, command: &[&str], code| {
            let run = ticketing(&server).arg(format).args(command).run_with(["--", key]).expect(code);
            let is_control = |c: char| c != '\n' && c != ' ' && ticketing_inputs::is_invisible(c);
            assert!(!run.stdout.contains(is_control) && !run.stderr.contains(is_control), "{run:?}");
            run
        };
        for format in ["--human", "--json"] {
            let grant = run("--json", &["acquire"], 0).json();
            assert_eq!(grant["key"], key);
            let token = grant["token"].as_str().unwrap();
            run(format, &["acquire", "--wait", "0"], 102);
            run(format, &["renew", "--token", token], 0);
            run(format, &["release", "--token", token], 0);
            run(format, &["release", "--token", token], 108);
        }
        let grant = run("--human", &["acquire"], 0).stdout;
        let (_, arguments) = grant.split_once("ticketing release").unwrap();
        shell(&server, &format!(r#""$TICKETING" release{arguments}"#)).run().expect(0);
    }
}

#[test]
fn a_grant_and_the_server_list_are_read_as_windows_and_env_files_deliver_them() {
    let (server, directory) = (Server::start(&[]), tempfile::tempdir().unwrap());
    let grant = ticketing(&server).run_with(["acquire", "k"]).expect(0).stdout;
    let utf16 = format!("\u{feff}{grant}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
    let file = directory.path().join("grant");
    fs::write(&file, utf16).unwrap();
    let mut release = shell(&server, &format!(r#""$TICKETING" release < '{}'"#, file.display()));
    release.env("TICKETING_SERVERS", format!("\"{}\"\r", server.addr())).run().expect(0);
}
