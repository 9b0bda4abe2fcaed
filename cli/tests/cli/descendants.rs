//! Every descendant except a daemon is supervised, and no other process is. `timeout` creates a process group.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;
use std::{fs, thread};

use ticketing_test_support::{Raw, Server, Signal, TIMEOUT, wait_for_queue, wait_until};

use crate::common::{CommandRunExt as _, first_line, guard_of, shell, state, ticketing, wait_gone};
use crate::service::{Service, revoke, send};
use crate::terminal::Session;

/// Defines `step NAME`, which runs in its own group until SIGKILL, and writes its PID to the file `NAME`.
const STEP: &str = r#"step() {
    exec env -i timeout 1h sh -c 'trap "" TERM; echo $$ > $0; while [ -e $0 ]; do sleep 0.1; done' $1
}"#;

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn every_ending_kills_steps_and_orphans_in_other_groups() {
    ["", "--foreground"].into_iter().for_each(check_every_ending);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn a_zombie_that_a_daemon_never_reaps_is_not_running() {
    let server = Server::start(&[]);
    // The child stays in the command's group, and exits once its parent has become a daemon.
    let daemon = "sh -c 'echo $$ > daemon; exec sleep 60'";
    for child in ["until [ -e daemon ]; do sleep 0.01; done; sleep 0.1", "timeout 0.3 sleep 60"] {
        let script = format!("({{ {child}; }} & exec setsid {daemon}) >/dev/null 2>&1 &");
        let service = Service::start(&server, "hold k", &script);
        let daemon = service.line("daemon");
        let output = service.running.finish();
        assert!(state(&daemon).is_some());
        send(&daemon, Signal::KILL);
        output.expect(0);
        ticketing(&server).run_with(["hold", "k", "--wait", "0", "--", "true"]).expect(0);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn a_process_whose_first_thread_has_exited_is_still_running() {
    let (server, dir) = (Server::start(&[]), tempfile::tempdir().unwrap());
    let (source, program) = (dir.path().join("threads.c"), dir.path().join("threads"));
    let code = r#"#include <pthread.h>
        #include <stdio.h>
        #include <unistd.h>
        static void *work(void *unused) { usleep(700000); fclose(fopen("finished", "w")); return unused; }
        int main(void) { pthread_t thread; pthread_create(&thread, 0, work, 0); pthread_exit(0); }"#;
    fs::write(&source, code).unwrap();
    assert!(
        Command::new("cc").arg(&source).args(["-pthread", "-o"]).arg(&program).status().unwrap().success()
    );
    let daemon = "sh -c 'echo $$ > daemon; exec sleep 60'";
    let script = format!("({} & exec setsid {daemon}) >/dev/null 2>&1 &", program.display());
    let service = Service::start(&server, "hold k", &script);
    let daemon = service.line("daemon");
    let output = service.running.finish();
    let is_finished = service.dir.path().join("finished").exists();
    send(&daemon, Signal::KILL);
    output.expect(0);
    assert!(is_finished);
}

fn check_every_ending(flags: &str) {
    let server = Server::builder().admin().start();
    let script = format!(
        "{STEP}; (step orphan &); step child &
        echo $$ > wrapper; while [ -e wrapper ]; do sleep 0.01; done; exit 3"
    );
    for (ending, code) in [("failure", 3), ("revoked", 106), ("killed", 137), ("paused", 106)] {
        let service = Service::start(&server, &format!("hold {ending} --grace 0.2 {flags}"), &script);
        let steps = ["orphan", "child"].map(|name| service.line(name));
        match ending {
            "failure" => {
                service.line("wrapper");
                fs::remove_file(service.dir.path().join("wrapper")).unwrap();
            }
            "revoked" => revoke(&server, ending),
            "killed" => service.running.signal(Signal::KILL),
            _ => {
                service.pause(Signal::STOP);
                service.fire_guard();
                steps.iter().for_each(|step| wait_gone(step));
                service.running.signal(Signal::CONT);
            }
        }
        // This also waits for every process that shares stdout.
        service.running.finish().expect(code);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn stop_and_loss_signals_reach_other_groups() {
    let server = Server::start(&[]);
    let script = r#"timeout 1h sh -c 'trap "trap \"\" TERM; sleep 1; echo > drained; exit" TERM
        echo > ready; while [ -e ready ]; do sleep 0.1; done'; :"#;
    let stopped = Service::start(&server, "hold stopped", script);
    let expiring = Service::start(&server, "hold --keep 0 expiring --lease 250 --grace 246", script);
    stopped.line("ready");
    stopped.running.signal(Signal::TERM);
    ticketing(&server).run_with(["hold", "stopped", "--", "true"]).expect(0);
    assert!(stopped.dir.path().join("drained").exists());
    stopped.running.finish().expect(143);
    expiring.line("drained");
    expiring.running.finish().expect(106);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn groups_that_are_created_during_a_signal_do_not_survive() {
    let server = Server::start(&[]);
    let script =
        "for n in $(seq 200); do (timeout 100 sleep 100 &); [ $n = 10 ] && echo > busy; done; exec sleep 100";
    for (key, signal, code) in [("a", Signal::TERM, 143), ("b", Signal::KILL, 137)] {
        let service = Service::start(&server, &format!("hold --keep 0 {key} --lease 250"), script);
        service.line("busy");
        service.running.signal(signal);
        service.running.finish().expect(code);
    }
}

/// They become children of `ticketing`, in its session, but are not the command's.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn processes_of_the_calling_shell_are_not_signalled() {
    let server = Server::start(&[]);
    let script = format!(
        r#"{STEP}; (step sibling & until [ -e ready ]; do sleep 0.01; done) > log 2>&1 & echo $! > parent
        exec "$TICKETING" hold $0 -- sh -c 'echo > ready; exec sleep 600'"#
    );
    for (key, signal, code) in [("a", Signal::TERM, 143), ("b", Signal::KILL, 137)] {
        let dir = tempfile::tempdir().unwrap();
        let running = shell(&server, &script).arg(key).current_dir(&dir).start();
        let sibling = first_line(&dir.path().join("sibling"));
        wait_gone(&first_line(&dir.path().join("parent")));
        let guard = guard_of(&running);
        running.signal(signal);
        running.finish().expect(code);
        wait_gone(&guard);
        assert!(matches!(state(&sibling), Some('R' | 'S' | 'D')), "{key}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn nested_command_receives_one_stop_request() {
    let server = Server::start(&[]);
    // The inner `ticketing` ignores the signal, and so does not forward it.
    let script = r#"env --ignore-signal=TERM "$TICKETING" hold inner -- env --default-signal sh -c '
        trap "echo >> got" TERM; echo > inner; while [ -e inner ]; do sleep 0.01; done'; :"#;
    let forwarding = Service::start(&server, "hold outer", &script.replace("--ignore-signal=TERM", ""));
    forwarding.line("inner");
    forwarding.running.signal(Signal::TERM);
    forwarding.line("got");
    fs::remove_file(forwarding.dir.path().join("inner")).unwrap();
    forwarding.running.finish().expect(143);

    let service = Service::start(&server, "hold outer", &format!("echo $$ > wrapper; {script}"));
    service.line("inner");
    service.running.signal(Signal::TERM);
    wait_gone(&service.line("wrapper"));
    // Time for a direct signal to take effect. The only one must come from the inner `ticketing`.
    thread::sleep(Duration::from_millis(300));
    assert!(!service.dir.path().join("got").exists());
    fs::remove_file(service.dir.path().join("inner")).unwrap();
    service.running.finish().expect(143);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn orphans_are_reaped_while_the_command_runs() {
    let server = Server::start(&[]);
    let script = "(true & echo $! > a); (timeout 1h true & echo $! > b); exec sleep 600";
    let service = Service::start(&server, "elect k --value v", script);
    ["a", "b"].iter().for_each(|orphan| wait_reaped(&service.line(orphan)));
}

#[test]
#[ignore = "requires setsid"]
fn standby_reaps_the_daemons_of_earlier_terms() {
    let server = Server::start(&[]);
    let script = "setsid sh -c 'echo $$ > daemon; while [ -e daemon ]; do sleep 0.1; done' &
        until [ -e stop ]; do sleep 0.01; done";
    let service = Service::start(&server, "elect k --value v --restart", script);
    let daemon = service.line("daemon");
    let rival = ticketing(&server).args(["acquire", "k"]).start();
    let mut observer = Raw::open_extended(server.addr());
    wait_for_queue(&mut observer, "k", 1);
    fs::write(service.dir.path().join("stop"), "").unwrap();
    rival.finish().expect(0);
    wait_for_queue(&mut observer, "k", 1);
    send(&daemon, Signal::KILL);
    wait_reaped(&daemon);
}

const SUBCOMMANDS: [&str; 2] = ["hold k", "elect k --value v"];

/// Writes its PID to the file `job`, and runs until that is removed. SIGTERM only creates the file `term`.
const JOB: &str =
    r#"trap "echo > term" TERM; trap "" HUP; echo $$ > job; while [ -e job ]; do sleep 0.1; done"#;

#[test]
#[ignore = "requires root and su"]
fn job_behind_su_ends_before_its_lock() {
    let check = |args, ending| {
        let server = Server::builder().admin().start();
        let script = format!(
            "chmod 777 .; echo '{JOB}' > run; echo $$ > wrapper; exec su nobody -s /bin/sh -c 'sh run; :'"
        );
        let service = Service::start(&server, args, &script);
        let job = service.line("job");
        if ["drained", "killed in a drain"].contains(&ending) {
            service.running.signal(Signal::TERM);
            service.line("term");
            wait_reaped(&service.line("wrapper"));
            ticketing(&server).run_with(["acquire", "k", "--wait", "1"]).expect(102);
        }
        match ending {
            "drained" => fs::remove_file(service.dir.path().join("job")).unwrap(),
            "revoked" => revoke(&server, "k"),
            _ => service.running.signal(Signal::KILL),
        }
        wait_gone(&job);
        service.running.finish();
    };
    for args in SUBCOMMANDS {
        thread::scope(|scope| {
            for ending in ["drained", "revoked", "killed", "killed in a drain"] {
                scope.spawn(move || check(args, ending));
            }
        });
    }
}

/// With a terminal, `sudo` starts a session on a pseudo-terminal.
#[test]
#[ignore = "requires root and sudo"]
fn job_behind_sudo_ends_with_its_lock() {
    let (server, dir) = (Server::builder().admin().start(), tempfile::tempdir().unwrap());
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o777)).unwrap();
    fs::write(dir.path().join("run"), JOB).unwrap();
    let mut session = Session::start(&server);
    session.line(&format!(
        "cd {}; ticketing hold k -- sudo -u nobody sh -c 'timeout 1h sh run; :'",
        dir.path().display()
    ));
    let job = first_line(&dir.path().join("job"));
    revoke(&server, "k");
    session.expect("command terminated");
    assert_eq!(state(&job), None);
}

#[test]
#[ignore = "requires root, su, setsid and setpriv"]
fn daemon_of_another_user_survives() {
    let check = |start, code| {
        let server = Server::builder().admin().start();
        let rest =
            format!("sh -c 'sleep 2; echo > ready; until [ -e stop ]; do sleep 0.05; done; exit {code}'");
        let script = format!("chmod 777 .; echo '{JOB}' > run; {start} {rest}; exit");
        let service = Service::start(&server, "hold k", &script);
        let daemon = service.line("job");
        service.line("ready");
        match code {
            143 => service.running.signal(Signal::TERM),
            106 => revoke(&server, "k"),
            _ => fs::write(service.dir.path().join("stop"), "").unwrap(),
        }
        service.running.finish().expect(code);
        assert!(state(&daemon).is_some() && !service.dir.path().join("term").exists(), "{start} {code}");
    };
    for start in [
        "su nobody -s /bin/sh -c 'sh run > out & sleep 2';",
        "setsid setpriv --reuid nobody env --default-signal sh run > out &",
        "setsid setpriv --reuid nobody sh run > out & exec timeout 100",
    ] {
        thread::scope(|scope| {
            for code in [0, 1, 143, 106] {
                scope.spawn(move || check(start, code));
            }
        });
    }
}

#[test]
#[ignore = "requires root and su"]
fn daemon_survives_the_exit_of_its_su() {
    let server = Server::start(&[]);
    for code in [0, 1] {
        let su = format!("su nobody -s /bin/sh -c 'sh run > out & sleep 2; exit {code}'");
        let service = Service::start(&server, "hold k", &format!("chmod 777 .; echo '{JOB}' > run; {su}"));
        let daemon = service.line("job");
        service.running.finish().expect(code);
        assert!(state(&daemon).is_some());
    }
}

#[test]
#[ignore = "requires setsid"]
fn daemon_survives_and_is_named_after_a_stop_or_a_loss() {
    let server = Server::builder().admin().start();
    let script = format!("setsid sh -c '{JOB}' > out & until [ -e stop ]; do sleep 0.05; done");
    for (args, code) in SUBCOMMANDS.into_iter().flat_map(|args| [0, 143, 106].map(|code| (args, code))) {
        let service = Service::start(&server, args, &script);
        let daemon = service.line("job");
        match code {
            0 => fs::write(service.dir.path().join("stop"), "").unwrap(),
            143 => service.running.signal(Signal::TERM),
            _ => revoke(&server, "k"),
        }
        service.running.finish().expect(code);
        assert!(state(&daemon).is_some() && !service.dir.path().join("term").exists());
        let log = fs::read_to_string(service.dir.path().join("log")).unwrap();
        assert_eq!(log.contains(&format!("without the lock: {daemon} (")), code != 0, "{log}");
    }
}

#[test]
#[ignore = "slow: outlasts the time that background processes get"]
fn terminated_background_process_is_named_and_fails_a_successful_command() {
    let server = Server::start(&[]);
    let cases = [("hold a", 0, 114), ("hold b", 7, 7), ("elect c --value v", 0, 114)];
    // The handler needs the grace period.
    let job = r#"sh -c 'trap "sleep 0.1; echo > tidy; exit" TERM; echo $$ > job; sleep 600 & wait' &"#;
    let services = cases.map(|(args, code, _)| Service::start(&server, args, &format!("{job} exit {code}")));
    for (service, (.., code)) in services.into_iter().zip(cases) {
        let job = service.line("job");
        service.wait_log(&format!("{job} (sh)"));
        service.wait_log("--leave-background");
        service.line("tidy");
        assert!(service.running.finish().expect(code).took >= Duration::from_secs(10));
    }
    ticketing(&server).run_with("hold a --key b --key c --wait 0 -- true".split(' ')).expect(0);
}

#[test]
fn background_process_is_terminated_before_a_time_limit() {
    let server = Server::start(&[]);
    for args in ["hold k --lease 4 --keep 0 --grace 1", "hold k --keep 3"] {
        let service = Service::start(&server, args, "sleep 600 &");
        service.wait_log("--leave-background");
        service.running.finish().expect(114);
        ticketing(&server).run_with("hold k --wait 0 -- true".split(' ')).expect(0);
    }
}

#[test]
fn stop_or_loss_while_only_background_processes_remain_fails_a_successful_command() {
    let server = Server::builder().admin().start();
    let script = "(while kill -0 $$ 2>&-; do sleep 0.01; done; echo > alone; exec sleep 600) &";
    for code in [114, 106] {
        let service = Service::start(&server, "hold k", script);
        service.line("alone");
        if code == 114 {
            service.running.signal(Signal::TERM);
        } else {
            revoke(&server, "k");
        }
        service.running.finish().expect(code);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn background_processes_are_left_on_request_only_after_the_command_finishes() {
    let server = Server::builder().admin().start();
    let script = "job='echo $$ > $0; while [ -e $0 ]; do sleep 0.05; done'
        sh -c \"$job\" child > out & (timeout 1h sh -c \"$job\" orphan > out &); sh -c \"$job\" wrapper
        [ -e killed ] && kill -ALRM $$; exit 255";
    for (args, code) in [
        ("hold k", 255),
        ("hold k --foreground", 255),
        ("elect k --value v", 255),
        ("hold k", 143),
        ("hold k", 106),
        ("hold k", 142),
        ("hold k", 137),
    ] {
        let service = Service::start(&server, &format!("{args} --wait 0 --leave-background"), script);
        let [jobs @ .., _] = ["child", "orphan", "wrapper"].map(|name| service.line(name));
        let guard = guard_of(&service.running);
        match code {
            143 => service.running.signal(Signal::TERM),
            137 => service.running.signal(Signal::KILL),
            106 => revoke(&server, "k"),
            142 => fs::rename(service.dir.path().join("wrapper"), service.dir.path().join("killed")).unwrap(),
            _ => fs::remove_file(service.dir.path().join("wrapper")).unwrap(),
        }
        service.running.finish().expect(code);
        wait_gone(&guard);
        if code == 255 {
            assert!(jobs.iter().all(|job| matches!(state(job), Some('R' | 'S' | 'D'))), "{args}");
        } else {
            jobs.iter().for_each(|job| wait_gone(job));
        }
    }
}

#[test]
fn stopped_processes_handle_a_stop_request() {
    let server = Server::start(&[]);
    let stop = r#"trap "exit 7" TERM; echo $$ > job; kill -STOP $$"#;
    for args in SUBCOMMANDS.into_iter().chain(["hold k --foreground"]) {
        for (script, code) in [(stop.to_owned(), 7), (format!("sh -c '{stop}' & wait"), 143)] {
            let service = Service::start(&server, args, &script);
            let job = service.line("job");
            wait_until("the job stops", TIMEOUT, || state(&job) == Some('T'));
            service.running.signal(Signal::TERM);
            service.running.finish().expect(code);
        }
    }
}

#[test]
fn full_stderr_does_not_delay_the_kill() {
    let server = Server::builder().admin().start();
    for args in SUBCOMMANDS.into_iter().chain(["hold k -vv"]) {
        let dir = tempfile::tempdir().unwrap();
        // Nothing reads stderr before `finish`.
        let line = format!(r#"exec "$TICKETING" {args} --lease 250 -- sh -c 'echo $$ > job; exec yes >&2'"#);
        let running = shell(&server, &line).current_dir(&dir).start();
        let job = first_line(&dir.path().join("job"));
        wait_until("the pipe is full", TIMEOUT, || state(&job) == Some('S'));
        revoke(&server, "k");
        wait_gone(&job);
        assert!(running.finish().expect(106).stderr.contains("terminating the command"));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn kill_by_name_does_not_match_the_guard() {
    let server = Server::start(&[]);
    let service = Service::start(&server, "hold k", "exec sleep 100");
    let guard = guard_of(&service.running);
    let matches = |file| fs::read_to_string(format!("/proc/{guard}/{file}")).unwrap().contains("ticketing");
    wait_until("the guard has its own name", TIMEOUT, || !matches("comm") && !matches("cmdline"));
}

#[track_caller]
fn wait_reaped(pid: &str) {
    wait_until("the orphan is reaped", TIMEOUT, || !fs::exists(format!("/proc/{pid}")).unwrap());
}
