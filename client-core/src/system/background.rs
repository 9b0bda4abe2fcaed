//! The client's own threads. They never receive the program's signals, and a failure to start one is an error.

use std::cell::Cell;
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::{io, mem, process};

use tokio::runtime::{Handle, Runtime};
use tokio::sync::oneshot;

use super::descriptors::{above_standard, check_free};
use super::fork::watch_forks;
use super::threads::without_signals;

/// Starts a thread.
pub(crate) fn spawn(main: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    #[cfg(windows)]
    if super::windows::is_exiting() {
        return Err(io::Error::other("the process is exiting"));
    }
    // A fork must not copy a mutex that the new thread holds.
    watch_forks();
    without_signals(|| thread::Builder::new().name("ticketing".to_owned()).spawn(main))
}

/// Waits for the thread to exit, even with a panic.
pub(crate) fn join(thread: JoinHandle<()>) {
    #[cfg(windows)]
    super::windows::join(thread);
    #[cfg(not(windows))]
    let _ = thread.join();
}

/// Runs a blocking call on a new thread. Tokio's `spawn_blocking` would panic at the process limit.
pub(crate) fn offload<T: Send + 'static>(
    call: impl FnOnce() -> T + Send + 'static,
) -> io::Result<oneshot::Receiver<T>> {
    let (sender, receiver) = oneshot::channel();
    spawn(move || _ = sender.send(call())).map(|_| receiver)
}

/// A runtime for one thread. It can be dropped anywhere, also inside another runtime.
pub(crate) struct ThreadRuntime {
    /// `None` only during drop.
    runtime: Option<Runtime>,
    handle: Handle,
}

impl ThreadRuntime {
    pub(crate) fn new() -> io::Result<Self> {
        above_standard(|| {
            // If the program enables tokio's `signal` feature, a failure to open the fourth or fifth is a panic.
            check_free(5)?;
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
        })
    }

    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Runs the tasks until `main` completes, and then drops them.
    pub(crate) fn run(self, main: impl Future<Output = ()>) {
        if let Some(runtime) = &self.runtime {
            runtime.block_on(main);
        }
    }
}

impl Drop for ThreadRuntime {
    fn drop(&mut self) {
        match self.runtime.take() {
            // Tokio panics if the program has closed its descriptors. Their numbers may belong to other files now.
            Some(runtime) if thread::panicking() => mem::forget(runtime),
            Some(runtime) => runtime.shutdown_background(),
            None => {}
        }
    }
}

/// A thread with a runtime, which exits when this is dropped.
#[derive(Debug)]
pub(crate) struct BackgroundThread {
    pub(crate) runtime: Handle,
    process: u32,
    _stop: oneshot::Sender<()>,
}

impl BackgroundThread {
    /// The thread of the async clients that the calling thread creates. One for the whole process would not inherit
    /// each caller's network namespace and priority, and one for each client would not suit a load generator.
    pub(crate) fn of_caller() -> io::Result<Arc<Self>> {
        thread_local! {
            static CURRENT: Cell<Weak<BackgroundThread>> = const { Cell::new(Weak::new()) };
        }
        let current = CURRENT.try_with(Cell::take).unwrap_or_default().upgrade();
        // A forked child has no such thread.
        let thread = current.filter(|it| it.process == process::id()).map_or_else(Self::start, Ok)?;
        let _ = CURRENT.try_with(|current| current.set(Arc::downgrade(&thread)));
        Ok(thread)
    }

    fn start() -> io::Result<Arc<Self>> {
        let (runtime, (stop, stopped)) = (ThreadRuntime::new()?, oneshot::channel());
        let thread = Self { runtime: runtime.handle(), process: process::id(), _stop: stop };
        spawn(|| runtime.run(async { _ = stopped.await })).map(|_| Arc::new(thread))
    }
}
