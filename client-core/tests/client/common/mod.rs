//! Test servers and helpers: a server that is scripted frame by frame, the real lock server, and a
//! simulated network.

pub(crate) mod lock_server;
pub(crate) mod proxy;
pub(crate) mod scripted;
pub(crate) mod simulated;

use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::Instant;

/// Timeout for events that should be immediate. It is generous because test machines are often loaded.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

pub(crate) const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Waits until `condition` holds; `what` describes it in the failure message.
#[track_caller]
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) -> impl Future<Output = ()> {
    let location = std::panic::Location::caller();
    let what = what.to_owned();
    async move {
        let start = Instant::now();
        while !condition() {
            assert!(start.elapsed() < TIMEOUT, "{location}: not within {TIMEOUT:?}: {what}");
            tokio::time::sleep(millis(5)).await;
        }
    }
}

/// Polls a future once with a no-op waker.
pub(crate) fn poll_once<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    Pin::new(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Awaits a future, and panics if it does not complete within [`TIMEOUT`].
pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(TIMEOUT, future).await {
        Ok(output) => output,
        Err(_) => panic!("not within {TIMEOUT:?}: {what}"),
    }
}
