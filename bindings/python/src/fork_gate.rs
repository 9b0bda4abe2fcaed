//! Keeps the log thread from holding the GIL during a fork from C.
//!
//! uWSGI releases the GIL before it forks its workers. If another thread takes it at that moment, it stays
//! locked in the worker, where that thread does not exist, and the worker never starts.

use std::io;
use std::sync::OnceLock;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::{Duration, Instant};

use pyo3::prelude::*;
use ticketing::bridge;

/// How long a fork waits for the log thread, which may be running a slow handler.
const MAX_FORK_DELAY: Duration = Duration::from_millis(100);

const POLL_INTERVAL: Duration = Duration::from_micros(100);

/// Whether the log thread holds the GIL or is about to request it.
static IN_PYTHON: AtomicBool = AtomicBool::new(false);

/// Whether a fork from C is in progress.
static C_FORKING: AtomicBool = AtomicBool::new(false);

/// Whether a fork from Python is in progress. It holds the GIL, so it needs no gate.
static PYTHON_FORKING: AtomicBool = AtomicBool::new(false);

/// Returns a number that is greater in a forked child than in its parent.
#[pyfunction]
pub(crate) fn fork_generation() -> u64 {
    bridge::fork_generation()
}

#[pyfunction]
pub(crate) fn install_fork_gate() -> io::Result<()> {
    static STATUS: OnceLock<i32> = OnceLock::new();
    // The last handler installed runs first. Ours must, because the core's would block a log handler that
    // uses a client.
    fork_generation();
    // SAFETY: the handlers only access atomics and sleep, and the module is never unloaded.
    match *STATUS.get_or_init(|| unsafe { libc::pthread_atfork(Some(prepare), Some(parent), Some(child)) }) {
        0 => Ok(()),
        code => Err(io::Error::from_raw_os_error(code)),
    }
}

#[pyfunction]
pub(crate) fn set_python_forking(is_forking: bool) {
    PYTHON_FORKING.store(is_forking, SeqCst);
}

/// Waits until no fork is in progress, and delays later forks until [`leave`].
pub(crate) fn enter() {
    IN_PYTHON.store(true, SeqCst);
    while C_FORKING.load(SeqCst) {
        leave();
        thread::sleep(POLL_INTERVAL);
        IN_PYTHON.store(true, SeqCst);
    }
}

pub(crate) fn leave() {
    IN_PYTHON.store(false, SeqCst);
}

extern "C" fn prepare() {
    if !PYTHON_FORKING.load(SeqCst) {
        C_FORKING.store(true, SeqCst);
        let start = Instant::now();
        while IN_PYTHON.load(SeqCst) && start.elapsed() < MAX_FORK_DELAY {
            thread::sleep(POLL_INTERVAL);
        }
    }
}

extern "C" fn parent() {
    C_FORKING.store(false, SeqCst);
}

extern "C" fn child() {
    [&IN_PYTHON, &C_FORKING, &PYTHON_FORKING].into_iter().for_each(|flag| flag.store(false, SeqCst));
}
