//! Checks that the caller's runtime runs its tasks, before a session is lent to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::sleep;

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
}
