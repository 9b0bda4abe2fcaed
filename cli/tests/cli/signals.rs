//! `ticketing hold` forwards signals to its command, and a signal cancels its wait.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use ticketing_test_support::{Raw, Server, Signal, TIMEOUT, wait_for_queue, wait_until};

use crate::common::{CommandRunExt as _, TICKETING, clean, first_line, shell, state, ticketing, wait_gone};
use crate::service::Service;

#[test]
fn signals_reach_the_whole_process_group() {
    let server = Server::start(&[]);
    for (signal, name) in [(Signal::TERM, "TERM"), (Signal::WINCH, "WINCH")] {
        let both = "sh -c \"$1\" inner & sh -c \"$1\" outer; code=$?; wait; exit $code";
        expect_forwarded(&server, signal, name, both, &["inner", "outer"]);
    }
    // A shell starts background jobs with these two signals ignored.
    for (signal, name) in [(Signal::INT, "INT"), (Signal::QUIT, "QUIT")] {
        expect_forwarded(&server, signal, name, "sh -c \"$1\" outer; exit $?", &["outer"]);
    }
}

#[test]
fn reload_signals_reach_only_the_service() {
    let server = Server::start(&[]);
    let service = r#"for name in HUP USR1 USR2; do trap "echo > $name" $name; done
        sh -c 'trap "" TERM; echo > ready; while [ -e ready ]; do sleep 0.01; done' & job=$!
        trap "" TERM; echo $$ > service; while [ -e ready ] || [ ! -e USR2 ]; do sleep 0.01; done
        wait $job; echo $? > code"#;
    for is_wrapped in [false, true] {
        let script =
            if is_wrapped { format!("echo $$ > wrapper; ({service}) & wait") } else { service.into() };
        let service = Service::start(&server, "hold k", &script);
        service.line("ready");
        service.line("service");
        if is_wrapped {
            service.running.signal(Signal::TERM);
            wait_gone(&service.line("wrapper"));
        }
        for (signal, name) in [(Signal::HUP, "HUP"), (Signal::USR1, "USR1"), (Signal::USR2, "USR2")] {
            service.running.signal(signal);
            service.line(name);
        }
        fs::remove_file(service.dir.path().join("ready")).unwrap();
        assert_eq!(service.line("code"), "0");
        service.running.finish().expect(if is_wrapped { 143 } else { 0 });
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn reload_signals_spare_the_jobs_of_a_command_that_has_exited() {
    let server = Server::start(&[]);
    let script =
        "(trap 'echo > finished; exit' CONT; echo $$ > wrapper; while [ -e wrapper ]; do sleep 0.01; done) &";
    let service = Service::start(&server, "hold k", script);
    wait_gone(&service.line("wrapper"));
    for signal in [Signal::HUP, Signal::USR1, Signal::USR2] {
        service.running.signal(signal);
    }
    // SIGCONT is forwarded after the other signals.
    service.running.signal(Signal::CONT);
    service.line("finished");
    service.running.finish().expect(0);
}

/// `ticketing` is stopped meanwhile, so the signal and the wrapper's `SIGCHLD` are pending together.
#[test]
fn reload_signals_skip_a_wrapper_that_is_not_reaped_yet() {
    let server = Server::start(&[]);
    for (signal, name) in [(Signal::HUP, "HUP"), (Signal::USR1, "USR1"), (Signal::USR2, "USR2")] {
        let script = format!(
            "trap 'echo > draining' TERM
            (trap '' TERM; trap 'echo > reloaded; exit' {name}; echo $$ > wrapper
                while [ -e wrapper ]; do sleep 0.01; done) &
            until [ -e stop ]; do sleep 0.01; done; exit 7"
        );
        let service = Service::start(&server, "hold k", &script);
        let wrapper = service.line("wrapper");
        service.running.signal(Signal::TERM);
        service.line("draining");
        service.pause(Signal::STOP);
        fs::write(service.dir.path().join("stop"), "").unwrap();
        wait_gone(&wrapper);
        service.running.signal(signal);
        service.running.signal(Signal::CONT);
        service.line("reloaded");
        service.running.finish().expect(7);
    }
}

/// Each process records the signal and exits with 9.
#[track_caller]
fn expect_forwarded(server: &Server, signal: Signal, name: &str, script: &str, processes: &[&str]) {
    let dir = tempfile::tempdir().unwrap();
    let listen =
        format!("trap 'echo {name} > $0.got; exit 9' {name}; echo > $0.ready; while :; do sleep 0.01; done");
    // The outer shell must survive to return the exit code.
    let script = format!("trap : {name}; {script}");
    let mut command = ticketing(server);
    command.current_dir(dir.path()).args(["hold", "k", "--", "sh", "-c", &script, "sh", &listen]);
    let running = command.start();
    for who in processes {
        first_line(&dir.path().join(format!("{who}.ready")));
    }
    running.signal(signal);
    running.finish().expect(9);
    for who in processes {
        assert_eq!(first_line(&dir.path().join(format!("{who}.got"))), name, "{who}");
    }
}

#[test]
fn death_by_signal_follows_shell_convention() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    // A shell aborts its script only if the command was killed by SIGINT, not if it exited with 130.
    for (signal, code, killed_by) in [
        (Signal::INT, 130, Some(2)),
        (Signal::TERM, 143, None),
        (Signal::USR1, 128 + Signal::USR1.as_raw(), None),
    ] {
        let ready = dir.path().join(format!("ready{code}"));
        let script = format!("echo > {}; exec sleep 1000", ready.display());
        let running = ticketing(&server).args(["hold", "k", "--", "sh", "-c", &script]).start();
        first_line(&ready);
        running.signal(signal);
        assert_eq!(running.finish().expect(code).signal, killed_by, "{code}");
    }
}

#[test]
fn signal_cancels_the_wait_and_leaves_the_queue() {
    let server = Server::start(&["--admin", "127.0.0.1:0"]);
    let mut holder = Raw::open(server.addr());
    let token = holder.take("k", 1, 60);
    for (signal, code) in [
        (Signal::INT, 130),
        (Signal::TERM, 143),
        (Signal::HUP, 129),
        (Signal::QUIT, 131),
        (Signal::USR1, 128 + Signal::USR1.as_raw()),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let ran = dir.path().join("ran");
        let mut command = ticketing(&server);
        command.args(["hold", "k", "--wait", "60", "--", "touch"]).arg(&ran);
        let waiting = command.start();
        wait_for_queue(&mut Raw::open_extended(server.addr()), "k", 1);
        waiting.signal(signal);
        let run = waiting.finish().expect(code);
        assert!(run.stderr.contains("stopping on request"), "{run:?}");
        assert!(run.stderr.contains("the wait for \"k\""), "{run:?}");
        assert!(!ran.exists());
    }
    // No waiter remains that could receive the lock.
    holder.release_held("k", token);
    ticketing(&server).run_with(["hold", "k", "--wait", "0", "--", "true"]).expect(0);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn ignored_signals_stay_ignored() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    // Ignore signals as `nohup` and a background job of a non-interactive shell do.
    let script = r#"trap "" HUP INT
        exec "$TICKETING" hold k -- sh -c 'echo > ready; until [ -e stop ]; do sleep 0.01; done; exit 5'"#;
    let running = shell(&server, script).current_dir(dir.path()).start();
    first_line(&dir.path().join("ready"));
    running.signal(Signal::HUP);
    running.signal(Signal::INT);
    fs::write(dir.path().join("stop"), "").unwrap();
    running.finish().expect(5);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "requires /proc")]
fn command_inherits_the_original_signal_state() {
    let server = Server::start(&[]);
    let print_masks = ["grep", "-E", "^Sig(Blk|Ign)", "/proc/self/status"];
    let directly = clean(Command::new(print_masks[0])).run_with(&print_masks[1..]).expect(0);
    let run = ticketing(&server).args(["hold", "k", "--"]).args(print_masks).run().expect(0);
    assert_eq!(run.stdout, directly.stdout);
}

#[test]
fn stop_and_continue_reach_the_command() {
    let server = Server::start(&[]);
    let dir = tempfile::tempdir().unwrap();
    // A shell that is spawning a program may block instead of stopping, so this script uses only built-ins.
    assert!(Command::new("mkfifo").arg(dir.path().join("stop")).status().unwrap().success());
    let script = "echo $$ > pid; read line < stop; exit 5";
    let running =
        ticketing(&server).current_dir(dir.path()).args(["hold", "k", "--", "sh", "-c", script]).start();
    let pid = first_line(&dir.path().join("pid"));
    running.signal(Signal::TSTP);
    wait_until("the command has stopped", TIMEOUT, || state(&pid) == Some('T'));
    running.signal(Signal::CONT);
    wait_until("the command has resumed", TIMEOUT, || state(&pid) != Some('T'));
    fs::write(dir.path().join("stop"), "\n").unwrap();
    running.finish().expect(5);
}

#[test]
#[ignore = "requires root and Linux"]
fn a_signal_stops_every_command_that_is_pid_1() {
    let commands = [
        "top",
        "ping",
        "ls",
        "show k",
        "status",
        "history k",
        "forced-releases",
        "bench",
        "leader k",
        "leader k --watch",
        "renew k --token 1",
        "release k --token 1",
        "acquire k",
        "hold k -- true",
        "hold k -- true",
    ];
    for (command, signal) in commands.into_iter().flat_map(|it| [(it, Signal::TERM), (it, Signal::INT)]) {
        // It never responds, so the command keeps waiting.
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut unshare = clean(Command::new("unshare"));
        unshare.args(["--pid", "--kill-child", "--mount-proc", TICKETING]).args(command.split(' '));
        let container = unshare.env("TICKETING_SERVERS", &address).env("TICKETING_ADMIN", &address).start();

        let mut connection = None;
        wait_until(command, TIMEOUT, || {
            connection = listener.accept().ok();
            connection.is_some()
        });
        let children = format!("/proc/{0}/task/{0}/children", container.pid().as_raw_nonzero());
        let child = fs::read_to_string(children).unwrap().trim().parse().unwrap();
        rustix::process::kill_process(rustix::process::Pid::from_raw(child).unwrap(), signal).unwrap();
        assert_eq!(container.finish().code, 128 + signal.as_raw(), "{command}, {signal:?}");
    }
}
