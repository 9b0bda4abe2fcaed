//! The client's own threads. They never receive the program's signals, and a failure to start one is an error.

use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::{future, io, mem, process};

use tokio::runtime::{Handle, Runtime};
use tokio::sync::oneshot;

use super::descriptors::{above_standard, check_free};
use super::threads::without_signals;

/// Starts a thread.
pub(crate) fn spawn(main: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    without_signals(|| thread::Builder::new().name("ticketing".to_owned()).spawn(main))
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

/// The runtime that all async clients of this process share. Its thread never exits.
pub(crate) fn shared_runtime() -> io::Result<Handle> {
    static SHARED: Mutex<Option<(u32, Handle)>> = Mutex::new(None);
    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((_, handle)) = shared.as_ref().filter(|(owner, _)| *owner == process::id()) {
        return Ok(handle.clone());
    }
    let runtime = ThreadRuntime::new()?;
    let handle = runtime.handle();
    spawn(|| runtime.run(future::pending()))?;
    // Any previous runtime belongs to the parent process.
    mem::forget(shared.replace((process::id(), handle.clone())));
    Ok(handle)
}
