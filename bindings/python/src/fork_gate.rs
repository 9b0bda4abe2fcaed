//! Keeps the log and telemetry threads from holding the GIL during a fork from C.
//!
//! uWSGI releases the GIL before it forks its workers. If another thread takes it at that moment, it stays
//! locked in the worker, where that thread does not exist, and the worker never starts.

use std::io;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::Duration;

use pyo3::prelude::*;
use ticketing::bridge::{self, ForkGuard};

const POLL_INTERVAL: Duration = Duration::from_micros(100);

/// The number of threads that hold the GIL or are about to request it.
static IN_PYTHON: AtomicUsize = AtomicUsize::new(0);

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
    #[cfg(unix)]
    handlers::install()?;
    Ok(())
}

#[pyfunction]
pub(crate) fn set_python_forking(is_forking: bool) {
    PYTHON_FORKING.store(is_forking, SeqCst);
}

/// Whether one thread is counted in [`IN_PYTHON`].
pub(crate) struct Gate(ForkGuard<AtomicBool>);

impl Gate {
    pub(crate) fn new() -> Self {
        Self(ForkGuard::new(AtomicBool::new(false)))
    }

    /// Waits until no fork is in progress, and delays later forks until [`leave`](Self::leave).
    pub(crate) fn enter(&self) {
        loop {
            if self.0.get().is_some_and(|is_counted| !is_counted.swap(true, SeqCst)) {
                IN_PYTHON.fetch_add(1, SeqCst);
            }
            if !C_FORKING.load(SeqCst) {
                return;
            }
            self.leave();
            thread::sleep(POLL_INTERVAL);
        }
    }

    pub(crate) fn leave(&self) {
        if self.0.get().is_some_and(|is_counted| is_counted.swap(false, SeqCst)) {
            IN_PYTHON.fetch_sub(1, SeqCst);
        }
    }

    /// Calls `block` without the GIL, and permits forks meanwhile.
    pub(crate) fn wait(&self, py: Python<'_>, block: impl FnOnce() + Send) {
        py.detach(|| {
            self.leave();
            block();
            self.enter();
        });
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(unix)]
mod handlers {
    use std::sync::OnceLock;
    use std::time::{Duration, Instant};
    use std::{io, thread};

    use super::{C_FORKING, IN_PYTHON, POLL_INTERVAL, PYTHON_FORKING, SeqCst, fork_generation};

    /// How long a fork waits for a thread, which may be running a slow handler.
    const MAX_FORK_DELAY: Duration = Duration::from_millis(100);

    pub(super) fn install() -> io::Result<()> {
        static STATUS: OnceLock<i32> = OnceLock::new();
        // The last handler installed runs first. Ours must, because the core's would block a log handler that
        // uses a client.
        fork_generation();
        // SAFETY: the handlers only access atomics and sleep, and the module is never unloaded.
        let register = || unsafe { libc::pthread_atfork(Some(prepare), Some(parent), Some(child)) };
        match *STATUS.get_or_init(register) {
            0 => Ok(()),
            code => Err(io::Error::from_raw_os_error(code)),
        }
    }

    extern "C" fn prepare() {
        if !PYTHON_FORKING.load(SeqCst) {
            C_FORKING.store(true, SeqCst);
            let start = Instant::now();
            while IN_PYTHON.load(SeqCst) > 0 && start.elapsed() < MAX_FORK_DELAY {
                thread::sleep(POLL_INTERVAL);
            }
        }
    }

    extern "C" fn parent() {
        C_FORKING.store(false, SeqCst);
    }

    extern "C" fn child() {
        IN_PYTHON.store(0, SeqCst);
        [&C_FORKING, &PYTHON_FORKING].into_iter().for_each(|flag| flag.store(false, SeqCst));
    }
}
