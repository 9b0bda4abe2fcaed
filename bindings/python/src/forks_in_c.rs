//! Detects every fork, including those made from C, and keeps the binding's Python thread from taking
//! the GIL during one.
//!
//! uwsgi releases the GIL before it forks its workers. If another thread takes it at that moment, it
//! stays locked in the worker, where that thread does not exist, and the worker never starts. Programs
//! that fork from Python hold the GIL themselves.

use std::io;
use std::os::fd::{BorrowedFd, RawFd};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use pyo3::prelude::*;

use crate::process;

/// How long a fork waits for the thread, which may be running a slow application handler.
const PATIENCE: Duration = Duration::from_millis(100);

/// The polling interval.
const PAUSE: Duration = Duration::from_micros(100);

/// Whether the thread holds the GIL or is about to request it.
static IN_PYTHON: AtomicBool = AtomicBool::new(false);

/// Whether a fork is in progress that the thread must wait for.
static FORKING: AtomicBool = AtomicBool::new(false);

/// Whether the next fork is made by Python, which holds the GIL.
static BY_PYTHON: AtomicBool = AtomicBool::new(false);

/// Registers the fork handlers. Called once, before anything else is created.
#[pyfunction]
pub(crate) fn watch_forks() -> io::Result<()> {
    static HANDLERS: Once = Once::new();
    let mut failure = 0;
    HANDLERS.call_once(|| {
        // SAFETY: The three handlers only access atomics and sleep, which any thread may do around a
        // fork. The module is never unloaded.
        failure = unsafe { libc::pthread_atfork(Some(prepare), Some(resume), Some(begin_anew)) };
    });
    if failure == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(failure)) }
}

/// Called before the thread starts. A fork then waits until the thread is reading.
pub(super) fn expect_reader() {
    IN_PYTHON.store(true, Ordering::SeqCst);
}

/// Called before and after a fork made by Python.
#[pyfunction]
pub(crate) fn python_forks(begins: bool) {
    BY_PYTHON.store(begins, Ordering::SeqCst);
}

/// Blocks until the pipe has data and returns it. The result is empty at EOF.
#[pyfunction]
pub(crate) fn read_log(py: Python<'_>, pipe: RawFd) -> io::Result<Vec<u8>> {
    // SAFETY: The caller obtained the descriptor from `open_log`, and closes it only where this thread
    // is not running.
    let pipe = unsafe { BorrowedFd::borrow_raw(pipe) };
    py.detach(|| {
        let mut chunk = vec![0; 65_536];
        IN_PYTHON.store(false, Ordering::SeqCst);
        let read = rustix::io::retry_on_intr(|| rustix::io::read(pipe, &mut chunk[..]));
        enter_python();
        chunk.truncate(read?);
        Ok(chunk)
    })
}

/// Yields to a waiting fork, between two log lines.
#[pyfunction]
pub(crate) fn yield_to_forks(py: Python<'_>) {
    py.detach(|| {
        IN_PYTHON.store(false, Ordering::SeqCst);
        enter_python();
    });
}

/// Returns once no fork is in progress, and holds back subsequent forks.
fn enter_python() {
    loop {
        IN_PYTHON.store(true, Ordering::SeqCst);
        if !FORKING.load(Ordering::SeqCst) {
            return;
        }
        IN_PYTHON.store(false, Ordering::SeqCst);
        thread::sleep(PAUSE);
    }
}

extern "C" fn prepare() {
    if BY_PYTHON.load(Ordering::SeqCst) {
        return;
    }
    FORKING.store(true, Ordering::SeqCst);
    let start = Instant::now();
    while IN_PYTHON.load(Ordering::SeqCst) && start.elapsed() < PATIENCE {
        thread::sleep(PAUSE);
    }
}

extern "C" fn resume() {
    FORKING.store(false, Ordering::SeqCst);
}

extern "C" fn begin_anew() {
    process::begin_anew();
    IN_PYTHON.store(false, Ordering::SeqCst);
    BY_PYTHON.store(false, Ordering::SeqCst);
    resume();
}
