//! Checks whether the caller's runtime runs its tasks.
//!
//! A current-thread runtime stops between two calls of `block_on`. Its sessions cannot report that, and would neither
//! send a release nor notice that their server has closed them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The interval between checks, and the timeout of each.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Spawns one task at a time, because a runtime that is not polled frees none.
#[derive(Debug, Default)]
pub(super) struct Heartbeat {
    is_pending: AtomicBool,
    ran: Notify,
}

impl Heartbeat {
    /// Completes once the runtime runs a task after `delay`, and never if it has shut down.
    pub(super) async fn responds(self: &Arc<Self>, runtime: &Handle, delay: Duration) {
        if !delay.is_zero() {
            sleep(delay).await;
        }
        let ran = self.ran.notified();
        if !self.is_pending.swap(true, Ordering::SeqCst) {
            let this = Arc::clone(self);
            runtime.spawn(async move {
                this.is_pending.store(false, Ordering::SeqCst);
                this.ran.notify_waiters();
            });
        }
        ran.await;
    }

    /// Completes once the runtime has stopped running tasks.
    pub(super) async fn stalls(self: &Arc<Self>, runtime: &Handle) {
        while timeout(2 * CHECK_INTERVAL, self.responds(runtime, CHECK_INTERVAL)).await.is_ok() {}
    }
}
