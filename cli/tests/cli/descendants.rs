//! Every descendant in the session is supervised, and no other process is. `timeout` creates a process group.

use std::time::Duration;
use std::{fs, thread};

use ticketing_test_support::{Raw, Server, Signal, TIMEOUT, wait_for_queue, wait_until};

use crate::common::{CommandRunExt as _, first_line, guard_of, shell, state, ticketing, wait_gone};
use crate::service::{Service, revoke, send};

/// Defines `step NAME`, which runs in its own group until SIGKILL, and writes its PID to the file `NAME`.
const STEP: &str = r#"step() {
    exec env -i timeout 1h sh -c 'trap "" TERM; echo $$ > $0; while [ -e $0 ]; do sleep 0.1; done' $1
}"#;

#[test]
fn every_ending_kills_steps_and_orphans_in_other_groups() {
    let server = Server::builder().admin().start();
    let script = format!(
        "{STEP}; (step orphan &); step child &
        echo $$ > wrapper; while [ -e wrapper ]; do sleep 0.01; done; exit 3"
    );
    for (ending, code) in [("failure", 3), ("revoked", 106), ("killed", 137), ("paused", 106)] {
        let service = Service::start(&server, &format!("lock {ending} --grace 0.2"), &script);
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
fn stop_and_loss_signals_reach_other_groups() {
    let server = Server::start(&[]);
    let script = r#"timeout 1h sh -c 'trap "trap \"\" TERM; sleep 1; echo > drained; exit" TERM
        echo > ready; while [ -e ready ]; do sleep 0.1; done'; :"#;
    let stopped = Service::start(&server, "lock stopped", script);
    let expiring = Service::start(&server, "lock expiring --lease 250 --grace 246", script);
    stopped.line("ready");
    stopped.running.signal(Signal::TERM);
    ticketing(&server).run_with(["lock", "stopped", "--", "true"]).expect(0);
    assert!(stopped.dir.path().join("drained").exists());
    stopped.running.finish().expect(143);
    expiring.line("drained");
    expiring.running.finish().expect(106);
}

#[test]
fn groups_that_are_created_during_a_signal_do_not_survive() {
    let server = Server::start(&[]);
    let script =
        "for n in $(seq 200); do (timeout 100 sleep 100 &); [ $n = 10 ] && echo > busy; done; exec sleep 100";
    for (key, signal, code) in [("a", Signal::TERM, 143), ("b", Signal::KILL, 137)] {
        let service = Service::start(&server, &format!("lock {key} --lease 250"), script);
        service.line("busy");
        service.running.signal(signal);
        service.running.finish().expect(code);
    }
}

/// They become children of `ticketing`, in its session, but are not the command's.
#[test]
fn processes_of_the_calling_shell_are_not_signalled() {
    let server = Server::start(&[]);
    let script = format!(
        r#"{STEP}; (step sibling & until [ -e ready ]; do sleep 0.01; done) > log 2>&1 & echo $! > parent
        exec "$TICKETING" lock $0 -- sh -c 'echo > ready; exec sleep 600'"#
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
fn nested_command_receives_one_stop_request() {
    let server = Server::start(&[]);
    let script = r#""$TICKETING" lock inner -- sh -c 'trap "echo >> got" TERM
        echo $PPID > inner; while [ -e inner ]; do sleep 0.01; done'; :"#;
    let service = Service::start(&server, "lock outer", &format!("echo $$ > wrapper; {script}"));
    let inner = service.line("inner");
    send(&inner, Signal::STOP);
    wait_until("the inner ticketing stops", TIMEOUT, || state(&inner) == Some('T'));
    service.running.signal(Signal::TERM);
    wait_gone(&service.line("wrapper"));
    // Time for a direct signal to take effect. The only one must come from the inner `ticketing`.
    thread::sleep(Duration::from_millis(300));
    assert!(!service.dir.path().join("got").exists());
    send(&inner, Signal::CONT);
    service.line("got");
    fs::remove_file(service.dir.path().join("inner")).unwrap();
    service.running.finish().expect(143);
}

#[test]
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

#[track_caller]
fn wait_reaped(pid: &str) {
    wait_until("the orphan is reaped", TIMEOUT, || !fs::exists(format!("/proc/{pid}")).unwrap());
}
