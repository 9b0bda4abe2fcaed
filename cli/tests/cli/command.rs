//! `ticketing hold`: the command's environment, exit code and lock lifetime.

use std::fs;
use std::io::Write as _;
use std::process::Stdio;

use ticketing_test_support::{Server, Signal, TIMEOUT, wait_until};

use crate::common::{
    self, CommandRunExt as _, Fault, at, bare, faulty_server, first_line, shell, state, ticketing,
    unused_addr, wait_gone, write_program,
};

#[test]
fn concurrent_scripts_exclude_each_other() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("count"), "0\n").unwrap();
    // A non-atomic read-modify-write: it loses updates without mutual exclusion.
    let script = r#"
        for turn in 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15; do
            "$TICKETING" hold seat:12 -- sh -c '
                count=$(cat count); sleep 0.01; echo $((count + 1)) > count
                echo "$TICKETING_TOKEN" >> tokens' || exit
        done"#;
    let scripts: Vec<_> = (0..2).map(|_| shell(&server, script).current_dir(dir.path()).start()).collect();
    for script in scripts {
        script.finish().expect(0);
    }
    assert_eq!(fs::read_to_string(dir.path().join("count")).unwrap(), "30\n");
    let tokens: Vec<u64> = fs::read_to_string(dir.path().join("tokens"))
        .unwrap()
        .lines()
        .map(|line| line.parse().unwrap())
        .collect();
    assert_eq!(tokens.len(), 30);
    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}

#[test]
fn command_receives_key_token_and_domain() {
    let server = Server::start(&[]);
    let print = "echo $TICKETING_KEY $TICKETING_TOKEN $TICKETING_DOMAIN";
    let run = ticketing(&server).run_with(["hold", "seat:12", "--", "sh", "-c", print]).expect(0);
    let words: Vec<&str> = run.stdout.split_whitespace().collect();
    let [key, token, domain] = words[..] else { panic!("{run:?}") };
    assert_eq!((key, domain), ("seat:12", "00000000000000000000000000000000"));
    assert!(token.parse::<u64>().unwrap() > 0);
}

#[test]
fn nested_lock_exports_its_own_key() {
    let server = Server::start(&[]);
    let script = r#""$TICKETING" hold outer -- "$TICKETING" hold inner -- printenv TICKETING_KEY"#;
    assert_eq!(shell(&server, script).run().expect(0).stdout, "inner\n");
}

#[test]
fn unknown_domain_is_not_inherited() {
    // This server reports no fencing domain.
    let addr = faulty_server(Fault::GrantToAll);
    let mut command = at(addr);
    command.env("TICKETING_DOMAIN", "of another lock");
    command
        .run_with(["hold", "--keep=0", "k", "--lease", "60", "--", "printenv", "TICKETING_DOMAIN"])
        .expect(1);
}

#[test]
fn returns_the_commands_exit_code() {
    let server = Server::start(&[]);
    for (script, code) in
        [("exit 0", 0), ("exit 7", 7), ("exit 255", 255), ("kill -KILL $$", 137), ("kill -TERM $$", 143)]
    {
        let run = ticketing(&server).run_with(["hold", "k", "--", "sh", "-c", script]).expect(code);
        assert_eq!((&*run.stdout, &*run.stderr), ("", ""), "{script}");
    }
    // A real-time signal, which has no name.
    ticketing(&server).run_with(["hold", "k", "--", "sh", "-c", "kill -40 $$"]).expect(168);
}

#[test]
fn command_inherits_the_standard_streams() {
    let server = Server::start(&[]);
    let mut command = ticketing(&server);
    command.args(["--json", "hold", "k", "--", "sh", "-c", "cat; echo oops >&2"]).stdin(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"through\n").unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!((&*output.stdout, &*output.stderr), (&b"through\n"[..], &b"oops\n"[..]));
}

#[test]
fn arguments_are_passed_unchanged() {
    let server = Server::start(&[]);
    let run = ticketing(&server)
        .run_with(["hold", "k", "--", "printf", "[%s]", "two words", "--json", "$HOME", "", "--"])
        .expect(0);
    assert_eq!(run.stdout, "[two words][--json][$HOME][][--]");
}

#[test]
fn lock_is_held_during_the_command_and_released_afterwards() {
    let server = Server::start(&[]);
    for script in ["exit 0", "exit 3", "kill -KILL $$"] {
        let script = format!("\"$TICKETING\" hold k --wait 0 -- true; echo $?; {script}");
        let mut command = ticketing(&server);
        command.env("TICKETING", common::TICKETING);
        assert_eq!(command.run_with(["hold", "k", "--", "sh", "-c", &script]).stdout, "102\n");
        ticketing(&server).run_with(["hold", "k", "--wait", "0", "--", "true"]).expect(0);
    }
}

#[test]
fn background_processes_are_terminated_before_the_release() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    // Two background processes, one of which ignores SIGTERM. The parent exits once the trap is set.
    let script =
        "sleep 1000 & echo $!; sh -c 'trap \"\" TERM; echo $$; : > trapped; while :; do sleep 1; done' &
        until [ -e trapped ]; do sleep 0.01; done";
    let run = ticketing(&server)
        .current_dir(dir.path())
        .run_with(["hold", "k", "--grace", "0.5", "--", "sh", "-c", &format!("{{ {script}; }} 2>&-")])
        .expect(114);
    let pids: Vec<&str> = run.stdout.split_whitespace().collect();
    assert_eq!(pids.len(), 2, "{run:?}");
    for pid in pids {
        assert_eq!(state(pid), None, "{run:?}");
    }
}

#[test]
fn background_process_finishes_under_the_renewed_lock() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    // Like a `tee` after a script: it writes its last output after the script has exited.
    let script = "{ cat > /dev/null; sleep 4; $0 leader k; } > log 2>&1 <<end &
end
        exec true";
    let args = ["hold", "k", "--lease", "3", "--", "sh", "-c", script, common::TICKETING];
    assert_eq!(ticketing(&server).current_dir(dir.path()).run_with(args).expect(0).stderr, "");
    assert!(fs::read_to_string(dir.path().join("log")).unwrap().contains(r#""holders":1"#));
}

#[test]
#[ignore = "requires setsid"]
fn daemon_outside_the_group_outlives_the_lock() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    let script = "setsid true || exit; setsid sh -c 'echo $$ > pid; exec sleep 1000' > log 2>&1 < /dev/null &
        until [ -s pid ]; do sleep 0.01; done";
    ticketing(&server).current_dir(dir.path()).run_with(["hold", "k", "--", "sh", "-c", script]).expect(0);
    let pid = first_line(&dir.path().join("pid"));
    wait_until("the daemon sleeps", TIMEOUT, || state(&pid) == Some('S'));
    let daemon = rustix::process::Pid::from_raw(pid.parse().unwrap()).unwrap();
    rustix::process::kill_process(daemon, Signal::KILL).unwrap();
    wait_gone(&pid);
}

#[test]
fn missing_command_is_reported_before_waiting() {
    let dir = tempfile::tempdir().unwrap();
    let plain = dir.path().join("plain");
    fs::write(&plain, "not a program").unwrap();
    // No server is running: the lookup must fail before any request.
    let mut command = at(unused_addr());
    let run = command.run_with(["hold", "k", "--", "no-such-command"]).expect(127);
    assert_eq!(run.stderr, "ticketing: no-such-command: command not found; nothing was locked\n");
    at(unused_addr()).run_with(["hold", "k", "--", "./no/such/command"]).expect(127);
    at(unused_addr()).run_with(["hold".as_ref(), "k".as_ref(), "--".as_ref(), plain.as_os_str()]).expect(126);
    at(unused_addr()).run_with(["hold", "k", "--", "/"]).expect(127);
}

#[test]
fn a_long_wait_warns_if_no_server_is_reachable() {
    let dir = tempfile::tempdir().unwrap();
    let commands = [
        "hold k -- true",
        "acquire k",
        "acquire k --wait 1h",
        "hold k --wait 1h -- true",
        "hold k --key l --wait 1h -- true",
        "elect k --value v --wait 1h -- true",
        "elect k --value v -- true",
    ];
    let waiting = commands.map(|line| {
        let stderr = dir.path().join(line);
        (at(unused_addr()).args(line.split(' ')).stderr(fs::File::create(&stderr).unwrap()).start(), stderr)
    });
    for (mut running, stderr) in waiting {
        let warning = first_line(&stderr);
        assert!(warning.contains("cannot connect") && warning.ends_with("still trying"), "{warning}");
        assert!(running.is_running());
    }
}

#[test]
fn exec_failure_releases_the_lock() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    for (content, code) in [("#!/no/such/interpreter\n", 127), ("\x7fELF, or so it says", 126)] {
        let path = dir.path().join("command");
        write_program(&path, content);
        ticketing(&server)
            .run_with(["hold".as_ref(), "k".as_ref(), "--".as_ref(), path.as_os_str()])
            .expect(code);
        ticketing(&server).run_with(["hold", "k", "--wait", "0", "--", "true"]).expect(0);
    }
    let path = dir.path().join("script");
    write_program(&path, "echo ran\n");
    let run = ticketing(&server).args(["hold", "k", "--"]).arg(&path).run().expect(126);
    assert!(run.stderr.contains("#!/bin/sh"), "{run:?}");
}

#[test]
fn exit_code_is_preserved_when_the_release_is_unconfirmed() {
    let server = Server::start(&[]);
    let kill = format!("kill -KILL {}", server.pid().as_raw_pid());
    let run = ticketing(&server).run_with(["hold", "k", "--", "sh", "-c", &kill]).expect(0);
    assert!(run.stderr.contains("release not confirmed"), "{run:?}");
}

#[test]
fn invalid_input_is_rejected_before_any_request() {
    let long = "k".repeat(129);
    let marker = tempfile::tempdir().unwrap();
    let touched = marker.path().join("ran");
    for args in [
        &["k", "--lease", "0"][..],
        &["k", "--lease", "250.1"],
        &["k", "--lease", "251"],
        &["k", "--lease", "5m"],
        &["k", "--lease", "-1"],
        &["k", "--lease", "nan"],
        &["k", "--lease", ""],
        &["k", "--wait", "25h"],
        &["k", "--wait", "86400.1"],
        &["k", "--wait", "-1"],
        &["k", "--wait", "1e9"],
        &["k", "--wait", "soon"],
        &[""],
        &["two words"],
        &["line\n"],
        &[&long],
        &["k", "--lease", "10", "--grace", "10"],
        &["k", "--expect-domain", "zero"],
        &["k", "--secret-file", "/no/such/file"],
    ] {
        let mut command = at(unused_addr());
        command.arg("hold").args(args).arg("--").arg("touch").arg(&touched);
        let run = command.run().expect(64);
        assert!(!run.stderr.is_empty() && run.stdout.is_empty(), "{run:?}");
    }
    assert!(!touched.exists());
    at(unused_addr()).run_with(["hold", "k"]).expect(64);
    at(unused_addr()).run_with(["hold", "k", "--"]).expect(64);
    at(unused_addr()).run_with(["hold", "k", "true"]).expect(64);
    at(unused_addr()).run_with(["hold"]).expect(64);
    at(unused_addr()).run_with(["hold", "k", "--token", "secret", "--", "true"]).expect(64);
    bare().run_with(["--server", "no port", "hold", "k", "--", "true"]).expect(64);
    bare().run().expect(64);
}

#[test]
fn boundary_values_are_accepted() {
    let server = Server::start(&[]);
    for args in [["1", "0"], ["250", "255"], ["0.5", "0.1"], ["4m", "4m"], ["250s", "255s"], ["1", "24h"]] {
        let [lease, wait] = args;
        ticketing(&server)
            .run_with(["hold", "--keep=0", "k", "--lease", lease, "--wait", wait, "--", "true"])
            .expect(0);
    }
}

#[test]
fn command_never_runs_without_a_confirmed_grant() {
    let marker = tempfile::tempdir().unwrap();
    let ran = marker.path().join("ran");
    for fault in [Fault::HangUp, Fault::StaySilent, Fault::GrantAnother] {
        let mut command = at(faulty_server(fault));
        command.args(["hold", "--keep=0", "k", "--lease", "60", "--wait", "1", "--", "touch"]).arg(&ran);
        let run = command.run();
        assert_eq!(run.code, 105, "{fault:?}: {run:?}");
        assert!(!ran.exists(), "{fault:?}");
    }
    // Control: the same command runs when the response is a grant.
    let mut command = at(faulty_server(Fault::GrantToAll));
    command.args(["hold", "--keep=0", "k", "--lease", "60", "--wait", "1", "--", "touch"]).arg(&ran);
    command.run().expect(0);
    assert!(ran.exists());
}

#[test]
fn closed_standard_descriptors_are_not_reused() {
    let server = Server::start(&[]);
    let command =
        r#"echo out; echo error >&2; cat; "$TICKETING" hold k --wait 0 -- true; exit $(($? - 100))"#;
    shell(&server, r#"exec "$TICKETING" -v hold k -- sh -c "$0" <&- >&- 2>&-"#).run_with([command]).expect(2);
    ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(0);
}
