//! The worker and the host events, which both clients share.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::fd::IntoRawFd as _;
use std::process::Command;
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{env, thread};

const STEP: Duration = Duration::from_millis(50);

static REPORT: LazyLock<File> =
    LazyLock::new(|| File::options().create(true).append(true).open(var("REPORT")).unwrap());

pub(crate) fn var(name: &str) -> String {
    env::var(name).unwrap()
}

pub(crate) fn is_case(cases: &[&str]) -> bool {
    cases.contains(&var("CASE").as_str())
}

pub(crate) fn lease() -> Duration {
    Duration::from_secs(var("LEASE").parse().unwrap())
}

pub(crate) fn report(event: &str) {
    report_at(SystemTime::now(), event);
}

fn report_at(time: SystemTime, event: &str) {
    let line = format!("{} {event}\n", time.duration_since(UNIX_EPOCH).unwrap().as_millis());
    (&*REPORT).write_all(line.as_bytes()).unwrap();
}

pub(crate) fn report_outcome(event: &str, outcome: Result<(), impl std::fmt::Display>) {
    report(&outcome.map_or_else(|error| format!("{event} error {error}"), |()| format!("{event} ok")));
}

fn may_end() -> bool {
    fs::exists(var("REPORT") + ".go").unwrap_or(false)
}

pub(crate) fn wait_for_test() {
    while !may_end() {
        thread::sleep(STEP);
    }
}

pub(crate) fn work(should_stop: impl Fn() -> bool, is_lost: impl Fn() -> bool) {
    let mut signalled = None;
    loop {
        let time = SystemTime::now();
        let (is_stopping, is_lost) = (should_stop(), is_lost());
        report_at(
            time,
            ["step held", "step stop", "step lost"]
                [usize::from(is_stopping || is_lost) + usize::from(is_lost)],
        );
        signalled = signalled.or(is_stopping.then(Instant::now));
        let is_done = match var("CASE").as_str() {
            "hang" => false,
            _ if is_lost => true,
            "failure" | "exit" | "subtask" => is_stopping,
            "cancel" | "sigterm" => signalled.is_some_and(|at| at.elapsed() > Duration::from_secs(1)),
            _ => may_end(),
        };
        if is_done {
            return report("done");
        }
        if is_case(&["fork"]) {
            start_child();
        }
        if is_case(&["busy"]) {
            while time.elapsed().is_ok_and(|elapsed| elapsed < STEP) {}
        } else {
            thread::sleep(STEP);
        }
    }
}

fn start_child() {
    report("fork");
    let is_ok = Command::new("sleep").arg("0.5").status().is_ok_and(|status| status.success());
    report(if is_ok { "child ok" } else { "child error" });
}

pub(crate) fn before_client() {
    LazyLock::force(&REPORT);
    if is_case(&["stdio"]) {
        // SAFETY: no other thread exists, and nothing owns these descriptors.
        (0..=2).for_each(|descriptor| _ = unsafe { libc::close(descriptor) });
    }
}

pub(crate) fn enter_block() {
    if is_case(&["stdio"]) {
        let null = File::options().read(true).write(true).open("/dev/null").unwrap().into_raw_fd();
        // SAFETY: nothing may own these descriptors.
        (0..=2).for_each(|descriptor| _ = unsafe { libc::dup2(null, descriptor) });
        println!("redirected");
    } else if is_case(&["privileges"]) {
        // SAFETY: the call has no preconditions.
        assert_eq!(unsafe { libc::setuid(65534) }, 0);
    }
    report("start");
}
