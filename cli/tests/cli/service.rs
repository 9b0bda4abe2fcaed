//! Long-running commands: graceful stops, restarts, outages and credential rotation.

use std::{fs, thread};

use rustix::process::{Pid, kill_process};
use tempfile::TempDir;
use ticketing_test_support::{Raw, Server, Signal, TIMEOUT, wait_for_queue, wait_until};

use crate::common::{CommandRunExt as _, Running, first_line, guard_of, shell, state, ticketing, wait_gone};

/// `ticketing` running a shell script in its own directory. Its stderr goes to the file `log`.
pub(crate) struct Service {
    pub(crate) running: Running,
    pub(crate) dir: TempDir,
}

impl Service {
    pub(crate) fn start(server: &Server, args: &str, script: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut command = shell(server, &format!(r#"exec "$TICKETING" {args} -- sh -c "$0" 2> log"#));
        Self { running: command.arg(script).current_dir(&dir).start(), dir }
    }

    pub(crate) fn line(&self, file: &str) -> String {
        first_line(&self.dir.path().join(file))
    }

    #[track_caller]
    pub(crate) fn wait_log(&self, text: &str) {
        let log = || fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
        wait_until(text, TIMEOUT, || log().contains(text));
    }

    pub(crate) fn pause(&self, signal: Signal) {
        self.running.signal(signal);
        let pid = self.running.pid().as_raw_pid().to_string();
        wait_until("ticketing stops", TIMEOUT, || state(&pid) == Some('T'));
    }

    /// Sends the guard a deadline in the past. The script must have written its PID to `wrapper`.
    pub(crate) fn fire_guard(&self) {
        let message = format!("{} 0\n", self.line("wrapper"));
        let pipe = format!("/proc/{}/fd/0", guard_of(&self.running));
        wait_until("the guard exits", TIMEOUT, || fs::write(&pipe, &message).is_err());
    }
}

pub(crate) fn send(pid: &str, signal: Signal) {
    kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), signal).unwrap();
}

pub(crate) fn revoke(server: &Server, key: &str) {
    let mut operator = ticketing(server);
    operator.env("TICKETING_ADMIN", server.admin_addr().to_string());
    operator.run_with(["release", key, "--force", "--reason", "a test"]).expect(0);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn command_drains_for_longer_than_its_lease() {
    const DRAIN: &str = r#"trap 'trap "" TERM; sleep 7; "$TICKETING" leader k > status; exit 7' TERM
        echo > ready; while :; do sleep 0.1; done"#;
    let stop = |args, is_wrapped| {
        let server = Server::start(&[]);
        let script = if is_wrapped { format!("({DRAIN}) & wait") } else { DRAIN.to_owned() };
        let service = Service::start(&server, args, &script);
        service.line("ready");
        if !is_wrapped {
            // As systemd does, signal the guard and the command too.
            let pid = service.running.pid().as_raw_pid();
            let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap();
            for child in children.split_whitespace() {
                send(child, Signal::TERM);
            }
        }
        service.running.signal(Signal::TERM);
        service.running.finish().expect(if is_wrapped { 143 } else { 7 });
        let status = fs::read_to_string(service.dir.path().join("status")).expect("the drain completed");
        assert!(status.contains(r#""holders":1"#), "{status}");
        ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(0);
    };
    thread::scope(|scope| {
        for args in ["hold k --lease 6 --keep 1h", "elect k --lease 6 --value v"] {
            for is_wrapped in [false, true] {
                scope.spawn(move || stop(args, is_wrapped));
            }
        }
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires GNU tools")]
fn service_behind_a_wrapper_drains_for_every_stop_signal() {
    let server = Server::start(&[]);
    // The background job ignores SIGINT and SIGQUIT, and must not prolong the drain.
    let script = r#"ulimit -c 0; sleep 600 & env --default-signal sh -c '
        trap "trap \"\" INT QUIT HUP; sleep 1; echo > drained; exit" INT QUIT HUP
        echo > ready; while [ -e ready ]; do sleep 0.1; done' & wait"#;
    let stops = [(Signal::INT, 130), (Signal::QUIT, 131), (Signal::HUP, 129)].map(|(signal, code)| {
        let service = Service::start(&server, &format!("elect k{code} --value v --restart"), script);
        service.line("ready");
        service.running.signal(signal);
        (service, code)
    });
    for (service, code) in stops {
        service.running.finish().expect(code);
        assert!(service.dir.path().join("drained").exists(), "{code}");
    }
}

/// A service behind a wrapper, whose drain never completes. Returns once the wrapper has exited.
fn draining(server: &Server, args: &str) -> Service {
    let script = "(trap '' TERM; trap 'echo > lost; exit' USR1; echo $$ > wrapper; while :; do sleep 0.1; done) & wait";
    let service = Service::start(server, args, script);
    let wrapper = service.line("wrapper");
    service.running.signal(Signal::TERM);
    wait_gone(&wrapper);
    service
}

#[test]
fn loss_ends_a_drain() {
    let server = Server::builder().admin().start();
    let revoked = draining(&server, "elect revoked --value v");
    revoke(&server, "revoked");
    revoked.running.finish().expect(106);

    let expiring = draining(&server, "hold --keep 0 k --lease 60 --grace 55 --loss-signal usr1");
    expiring.line("lost");
    expiring.running.finish().expect(106);
}

#[test]
fn guard_outlives_the_wrapper() {
    let server = Server::start(&[]);
    let service = draining(&server, "hold k");
    service.running.signal(Signal::KILL);
    // This also waits for every process that shares stdout.
    service.running.finish().expect(137);
}

/// The guard's deadline can pass while `ticketing` holds a renewal that it has not forwarded yet.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn kill_by_the_guard_is_a_loss_even_if_the_lease_is_valid() {
    let server = Server::start(&[]);
    let plain = |args| Service::start(&server, args, "echo $$ > wrapper; exec sleep 600");
    let services = [
        (plain("hold --keep 0 a --lease 250"), "increase --lease"),
        (plain("elect b --value v --lease 250"), "no renewal was confirmed"),
        (draining(&server, "hold --keep 0 c --lease 250"), "increase --lease"),
    ];
    for (service, reason) in services {
        service.fire_guard();
        service.wait_log(reason);
        service.running.finish().expect(106);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn drain_while_ticketing_is_stopped_is_a_loss_only_if_the_guard_ends_it() {
    let server = Server::start(&[]);
    let drain = |(key, child, is_forwarded)| {
        let script = format!(
            "trap 'echo > draining' TERM; (trap '' TERM; {child} echo $$ > wrapper)
            until [ -e stop ]; do sleep 0.1; done; exit 7"
        );
        let service = Service::start(&server, &format!("hold --keep 0 {key} --lease 250"), &script);
        let wrapper = service.line("wrapper");
        if is_forwarded {
            service.running.signal(Signal::TERM);
            service.line("draining");
        }
        service.pause(Signal::STOP);
        if !is_forwarded {
            service.running.signal(Signal::TERM);
        }
        fs::write(service.dir.path().join("stop"), "").unwrap();
        wait_gone(&wrapper);
        service.fire_guard();
        service.running.signal(Signal::CONT);
        service.running.finish().code
    };
    let cases = [("a", "", true), ("b", "", false), ("c", "sleep 600 &", true), ("d", "sleep 600 &", false)];
    assert_eq!(cases.map(drain), [7, 7, 106, 106]);
}

#[test]
fn killed_guard_is_replaced() {
    let server = Server::builder().admin().start();
    ticketing(&server).run_with(["acquire", "k", "--lease", "250"]).expect(0);
    let script = "trap 'echo > forwarded' USR1; echo $$ > wrapper; while [ -e wrapper ]; do sleep 0.1; done";
    let service = Service::start(&server, "hold --keep 0 k --wait 200 --lease 250", script);
    let kill_guard = || {
        let guard = guard_of(&service.running);
        send(&guard, Signal::KILL);
        wait_gone(&guard);
    };
    // Once in the queue, and once while the command runs.
    kill_guard();
    revoke(&server, "k");
    let command = service.line("wrapper");
    kill_guard();
    guard_of(&service.running);
    // The supervisor arms the new guard before it forwards another signal.
    service.running.signal(Signal::USR1);
    service.line("forwarded");
    service.running.signal(Signal::KILL);
    wait_gone(&command);
}

#[test]
fn delayed_guard_spares_a_command_whose_lease_was_renewed() {
    let server = Server::start(&[]);
    let script = "echo > ready; sleep 9; echo > renewed; until [ -e stop ]; do sleep 0.1; done";
    let service = Service::start(&server, "hold k --lease 5 --keep 1h", script);
    service.line("ready");
    let guard = guard_of(&service.running);
    send(&guard, Signal::STOP);
    // By now, the oldest of the guard's unread deadlines has passed.
    service.line("renewed");
    send(&guard, Signal::CONT);
    wait_until("the guard is idle or gone", TIMEOUT, || matches!(state(&guard), Some('S') | None));
    fs::write(service.dir.path().join("stop"), "").unwrap();
    service.running.finish().expect(0);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn restart_survives_an_upgrade_or_removal_of_the_binary() {
    let server = Server::start(&[]);
    for upgrade in [r#"cp "$TICKETING" new; mv new ticketing"#, "rm ticketing"] {
        let dir = tempfile::tempdir().unwrap();
        let script = format!("if mkdir first; then {upgrade}; else kill -TERM $PPID; exec sleep 600; fi");
        let start =
            r#"cp "$TICKETING" ticketing; exec ./ticketing elect k --value v --restart -- sh -c "$0""#;
        shell(&server, start).current_dir(&dir).run_with([script]).expect(143);
    }
}

#[test]
fn restart_follows_an_exit_and_a_loss_but_not_a_stop() {
    let server = Server::builder().admin().start();
    let script =
        "trap 'exit 5' TERM; echo >> terms; term=$(grep -c ^ terms); echo $TICKETING_TOKEN > token$term
        while [ $term -gt 1 ]; do sleep 0.1; done; exit 3";
    let service = Service::start(&server, "elect k --value v --restart", script);
    let token = |term: u8| service.line(&format!("token{term}")).parse::<u64>().unwrap();
    assert!(token(1) < token(2));
    revoke(&server, "k");
    assert!(token(2) < token(3));
    service.wait_log("exit code 3;");
    service.wait_log("exit code 106;");
    service.running.signal(Signal::TERM);
    service.running.finish().expect(5);
    ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(0);
}

#[test]
fn standby_ignores_reload_signals() {
    let server = Server::start(&[]);
    Raw::open_with(server.addr(), b"", false).take("k", 1, 250);
    let standby = Service::start(&server, "elect k --value v --restart", "true");
    wait_for_queue(&mut Raw::open_with(server.addr(), b"", true), "k", 1);
    standby.running.signal(Signal::USR1);
    standby.running.signal(Signal::USR2);
    if fs::File::open("/dev/tty").is_err() {
        standby.running.signal(Signal::HUP);
    }
    // SIGTSTP is handled after the other signals.
    standby.pause(Signal::TSTP);
    standby.running.signal(Signal::TERM);
    standby.running.signal(Signal::CONT);
    standby.running.finish().expect(143);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn stop_request_during_a_pause_does_not_hide_a_loss() {
    let server = Server::start(&[]);
    let leader = Service::start(&server, "elect k --value v --restart", "echo $$ > wrapper; exec sleep 600");
    let command = leader.line("wrapper");
    leader.pause(Signal::STOP);
    leader.fire_guard();
    wait_gone(&command);
    leader.running.signal(Signal::TERM);
    leader.running.signal(Signal::CONT);
    leader.running.finish().expect(106);
}

#[test]
fn waiters_report_an_outage_and_follow_a_rotated_secret() {
    const OLD: &str = "the old secret of many bytes";
    const NEW: &str = "the new secret of many bytes";
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, OLD).unwrap();
    let server = Server::builder().secret(OLD).start();
    let addr = server.addr();
    Raw::open_with(addr, OLD.as_bytes(), false).take("k", 1, 250);
    let waiters = ["elect k --value v", "elect k --value v --wait 200", "hold k --wait 1h"].map(|args| {
        Service::start(&server, &format!("{args} --secret-file {}", file.path().display()), "true")
    });
    wait_for_queue(&mut Raw::open_with(addr, OLD.as_bytes(), true), "k", 3);

    fs::write(&file, "").unwrap();
    server.kill();
    for waiter in &waiters {
        waiter.wait_log("warning: no server is available");
        waiter.wait_log("cannot reload credential file");
    }
    fs::write(&file, NEW).unwrap();
    let _restarted = Server::builder().secret(NEW).listen(addr).start();
    for waiter in waiters {
        waiter.running.finish().expect(0);
    }
}

#[test]
fn restart_of_an_in_memory_server_terminates_every_holder() {
    let server = Server::start(&[]);
    let holders = ["hold a", "hold b --key c", "hold d --keep 1h", "elect e --value v"]
        .map(|args| Service::start(&server, &format!("{args} --lease 250"), "echo > ready; exec sleep 600"));
    for holder in &holders {
        holder.line("ready");
    }
    let addr = server.addr();
    server.kill();
    let _restarted = Server::builder().listen(addr).start();
    for holder in holders {
        holder.running.finish().expect(106);
    }
}
