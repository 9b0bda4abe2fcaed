//! Client-side deadlines.

use std::time::Duration;

use crate::broker::{Phase, Shared};

impl Shared {
    /// Completes after `duration`. Unlike a pause, it does not end early when the client shuts down, so the
    /// operation that it limits reports the close.
    pub(crate) async fn elapsed(&self, duration: Duration) {
        self.pause(duration).await;
        if self.directory.route().phase == Phase::Done {
            std::future::pending::<()>().await;
        }
    }

    /// Runs `future`, and cancels it after `limit`.
    pub(crate) async fn within<F: Future>(&self, limit: Option<Duration>, future: F) -> Option<F::Output> {
        tokio::select! {
            biased;
            () = self.elapsed(limit.unwrap_or_default()), if limit.is_some() => None,
            output = future => Some(output),
        }
    }
}
