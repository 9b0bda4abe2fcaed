//! A timer for a task that is usually woken before its deadline.
//!
//! Registering the runtime's earliest timer interrupts its next poll for I/O, which costs two system calls. A new timer
//! in every iteration would often do that, so this one stays registered, and is postponed only after it has fired.

use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

#[derive(Debug, Default)]
pub(super) struct LazyTimer(Option<Pin<Box<Sleep>>>);

impl LazyTimer {
    /// Completes after `duration`, or never if that time cannot be represented. It is safe to cancel.
    pub(super) async fn sleep(&mut self, duration: Duration) {
        let Some(deadline) = Instant::now().checked_add(duration) else { return pending().await };
        let timer = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if timer.deadline() < deadline {
            timer.as_mut().await;
        }
        timer.as_mut().reset(deadline);
        timer.await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_sleep_does_not_depend_on_the_previous_one() {
        let secs = Duration::from_secs;
        // The previous sleep completes, or is cancelled with an earlier, the same, a later or no deadline.
        for previous in [secs(1), secs(3), secs(7), secs(9), Duration::MAX] {
            let mut timer = LazyTimer::default();
            assert_eq!(timeout(secs(2), timer.sleep(previous)).await.is_ok(), previous < secs(2));
            let start = Instant::now();
            timer.sleep(secs(5)).await;
            assert_eq!(start.elapsed(), secs(5), "{previous:?}");
        }
    }
}
