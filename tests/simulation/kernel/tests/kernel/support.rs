//! Runs each simulation in its own OS process.

use std::net::Ipv4Addr;
use std::process::{self, Command};
use std::sync::mpsc;
use std::time::Duration;
use std::{env, panic, thread};

use ticketing_kernel::{self as kernel, Host};

pub(crate) const SECOND: u64 = 1_000_000_000;
/// An address of `host(1)`.
pub(crate) const SERVER: &str = "127.77.0.1:7000";
const SEED_VARIABLE: &str = "KERNEL_TEST_SEED";

/// Runs the current test again in a child process, where this call runs `controller`.
/// Returns the digest or the error output.
pub(crate) fn try_simulate(seed: u64, controller: fn()) -> Result<String, String> {
    if let Ok(seed) = env::var(SEED_VARIABLE) {
        panic::set_hook(Box::new(|panic| {
            eprintln!("{panic}");
            kernel::finish();
            process::exit(1);
        }));
        kernel::start(seed.parse().unwrap());
        controller();
        eprintln!("{}", kernel::digest());
        kernel::finish();
        process::exit(0);
    }
    let output = Command::new(env::current_exe().unwrap())
        .args([thread::current().name().unwrap(), "--exact", "--nocapture"])
        .env(SEED_VARIABLE, seed.to_string())
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    if output.status.success() && !text.is_empty() { Ok(text) } else { Err(text) }
}

pub(crate) fn simulate(controller: fn()) {
    for seed in 0..3 {
        try_simulate(seed, controller).unwrap();
    }
}

pub(crate) fn host(number: u8) -> Host {
    Host::new(Ipv4Addr::new(127, 77, 0, number), 100 * SECOND, 0)
}

pub(crate) fn sleep(seconds: u64) {
    thread::sleep(Duration::from_secs(seconds));
}

/// Runs `main` in a new process, which stays alive so that its descriptors remain open.
pub(crate) fn on<T: Send + 'static>(host: Host, main: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, receiver) = mpsc::channel();
    host.spawn(move || {
        sender.send(main()).unwrap();
        loop {
            thread::park();
        }
    });
    receiver.recv().unwrap()
}
