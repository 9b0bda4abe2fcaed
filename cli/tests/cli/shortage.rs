//! Supervision without free descriptors, which also prevents `ticketing` from starting a process.
// Only Linux can change the limits of another process.
#![cfg(target_os = "linux")]

use std::fs;

use rustix::process::{Resource, Rlimit, getrlimit, prlimit};
use ticketing_test_support::{Server, Signal};

use crate::common::{CommandRunExt as _, guard_of, ticketing, wait_gone};
use crate::service::{Service, send};

fn set_shortage(service: &Service, is_short: bool) {
    let normal = getrlimit(Resource::Nofile);
    let limit = if is_short { Rlimit { current: Some(0), ..normal } } else { normal };
    prlimit(Some(service.running.pid()), Resource::Nofile, limit).unwrap();
}

#[test]
fn command_continues_until_its_guard_can_be_replaced() {
    let server = Server::start(&[]);
    let script = "trap 'echo > forwarded' USR1; echo $$ > wrapper; while [ -e wrapper ]; do sleep 0.1; done";
    let service = Service::start(&server, "hold --keep 0 k --lease 250", script);
    let command = service.line("wrapper");
    set_shortage(&service, true);
    send(&guard_of(&service.running), Signal::KILL);
    service.wait_log("cannot restart the guard process: Too many open files");
    set_shortage(&service, false);
    guard_of(&service.running);
    service.running.signal(Signal::USR1);
    service.line("forwarded");
    service.running.signal(Signal::KILL);
    wait_gone(&command);
}

#[test]
fn other_groups_are_stopped_without_descriptors() {
    let server = Server::start(&[]);
    let script = "timeout 1h sh -c 'echo > ready; while [ -e ready ]; do sleep 0.1; done'; :";
    let service = Service::start(&server, "hold --keep 0 k --lease 250", script);
    service.line("ready");
    set_shortage(&service, true);
    service.running.signal(Signal::TERM);
    service.running.finish().expect(143);
    ticketing(&server).run_with(["acquire", "k", "--wait", "0"]).expect(0);
}

#[test]
fn restart_outlasts_a_shortage() {
    let server = Server::start(&[]);
    let script = "[ -e stop ] && echo > again; echo > ready; until [ -e stop ]; do sleep 0.01; done";
    let service = Service::start(&server, "elect k --value v --restart", script);
    service.line("ready");
    set_shortage(&service, true);
    fs::write(service.dir.path().join("stop"), "").unwrap();
    service.wait_log("Too many open files");
    set_shortage(&service, false);
    service.line("again");
}
