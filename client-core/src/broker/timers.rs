//! Timers that any executor can poll, even while the client's runtime shuts down.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{PoisonError, RwLock};
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until};

/// Longer than any wait, but small enough not to overflow `Instant`.
const MAX_SLEEP: Duration = Duration::from_secs(86_400 * 365);

/// Polling a tokio timer panics once its runtime has shut down. A runtime drops its tasks first, so a task
/// that calls [`Timers::stop`] on drop prevents the panic.
#[derive(Debug)]
pub(super) struct Timers {
    runtime: Handle,
    /// Read-locked during each poll, so that the runtime cannot shut down between the check and the poll.
    is_stopped: RwLock<bool>,
}

impl Timers {
    pub(super) fn new(runtime: Handle) -> Self {
        Self { runtime, is_stopped: RwLock::new(false) }
    }

    /// The time after `duration` on the runtime's clock. The current runtime may have a paused one.
    pub(super) fn after(&self, duration: Duration) -> Instant {
        let _runtime = self.runtime.enter();
        Instant::now() + duration
    }

    /// Sleeps for `duration`. Never completes after [`Timers::stop`].
    pub(super) async fn sleep(&self, duration: Duration) {
        let mut sleep = pin!({
            let _runtime = self.runtime.enter();
            sleep_until(Instant::now() + duration.min(MAX_SLEEP))
        });
        poll_fn(|context| {
            let is_stopped = self.is_stopped.read().unwrap_or_else(PoisonError::into_inner);
            if *is_stopped { Poll::Pending } else { sleep.as_mut().poll(context) }
        })
        .await;
    }

    /// Waits for polls in progress, and prevents later ones.
    pub(super) fn stop(&self) {
        *self.is_stopped.write().unwrap_or_else(PoisonError::into_inner) = true;
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_stopped_timer_can_be_polled_after_runtime_shutdown() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
        let timers = Timers::new(runtime.handle().clone());
        let context = &mut Context::from_waker(Waker::noop());
        let mut started = pin!(timers.sleep(Duration::MAX));
        assert!(started.as_mut().poll(context).is_pending());
        timers.stop();
        drop(runtime);
        assert!(started.poll(context).is_pending());
        assert!(pin!(timers.sleep(Duration::ZERO)).poll(context).is_pending());
    }
}
