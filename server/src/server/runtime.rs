//! The runtime of one server, on a thread of its own.
//!
//! Dropping a runtime stops every task on it, including those that axum and openraft spawn. On a separate
//! thread, a write to a hung disk also cannot block the program that embeds the server.

use std::num::NonZeroU16;
use std::sync::{Arc, Mutex, Weak, mpsc};
use std::time::Duration;
use std::{io, thread};

use ticketing_cluster::Cluster;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::shared::StopGuard;

/// How long to wait for the tasks to stop and the data directory to close. Only a slow disk needs it.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs tasks until it is closed or dropped. Dropping it blocks for up to [`CLOSE_TIMEOUT`].
#[derive(Debug)]
pub(super) struct ServerRuntime {
    pub(super) handle: Handle,
    /// Dropped by the thread after all tasks: closing the log can block, and must not keep a port open.
    pub(super) cluster: Option<Cluster>,
    stop: Option<oneshot::Sender<Option<Cluster>>>,
    /// Upgrade it to make a stop also wait for a resource that another thread owns.
    pub(super) guard: Weak<StopGuard>,
    /// Both channels close when the last owner of the guard has released everything. Unlike a join, a wait can time out.
    done: oneshot::Receiver<()>,
    done_blocking: Mutex<mpsc::Receiver<()>>,
}

impl ServerRuntime {
    pub(super) async fn start(name: &str, threads: NonZeroU16) -> io::Result<Self> {
        let (send_handle, handle) = oneshot::channel();
        let (stop, stopped) = oneshot::channel();
        let (is_running, done) = oneshot::channel();
        let (is_running_blocking, done_blocking) = mpsc::channel();
        let until_done = Arc::new((is_running, is_running_blocking));
        let guard = Arc::downgrade(&until_done);
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            let _until_done = until_done;
            let threads = threads.get().into();
            let mut builder =
                if threads == 1 { Builder::new_current_thread() } else { Builder::new_multi_thread() };
            match builder.worker_threads(threads).max_blocking_threads(4).enable_all().build() {
                Ok(runtime) => {
                    // If the start was cancelled, `stopped` completes at once.
                    let _ = send_handle.send(Ok(runtime.handle().clone()));
                    let cluster = runtime.block_on(stopped);
                    drop(runtime);
                    drop(cluster);
                }
                Err(error) => drop(send_handle.send(Err(error))),
            }
        })?;
        let handle = handle.await.map_err(io::Error::other)??;
        Ok(Self {
            handle,
            cluster: None,
            stop: Some(stop),
            guard,
            done,
            done_blocking: Mutex::new(done_blocking),
        })
    }

    pub(super) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.handle.spawn(task)
    }

    /// Stops all tasks and waits until their resources are released, at most until `deadline`.
    pub(super) async fn close(mut self, deadline: Instant) {
        self.request_stop();
        let _ = timeout_at(deadline.min(Instant::now() + CLOSE_TIMEOUT), &mut self.done).await;
    }

    /// Returns false if the stop was requested before.
    fn request_stop(&mut self) -> bool {
        self.stop.take().is_some_and(|stop| stop.send(self.cluster.take()).is_ok())
    }
}

impl Drop for ServerRuntime {
    fn drop(&mut self) {
        if self.request_stop()
            && let Ok(done) = self.done_blocking.get_mut()
        {
            let _ = done.recv_timeout(CLOSE_TIMEOUT);
        }
    }
}
