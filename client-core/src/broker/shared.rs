//! State shared between the client's tasks and its callers.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tokio::time::{Instant, Sleep};

use super::directory::{Directory, Phase, Route};
use super::rotation::Rotation;
use crate::connection::{Config, SessionHandle};
use crate::connection_error::{At, ConnectionError};
use crate::held_locks::HeldLocks;
use crate::quota::Quotas;

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) directory: Directory,
    pub(crate) config: Config,
    pub(crate) held: HeldLocks,
    /// Provides timers regardless of which executor polls a caller's future.
    runtime: Handle,
    pub(crate) quotas: Arc<Quotas>,
    next_owner: AtomicU64,
    is_closing: AtomicBool,
    pub(super) rotation: Rotation,
}

/// Why no session is available.
#[derive(Debug)]
pub(crate) enum NoSession {
    /// The client is closed.
    Closed,
    /// Every connection fails with a configuration error.
    Refused(Arc<At<ConnectionError>>),
    /// No session opened before the deadline.
    Timeout(Option<Arc<At<ConnectionError>>>),
}

impl Shared {
    pub(crate) fn new(runtime: Handle, config: Config, directory: Directory, quotas: Quotas) -> Self {
        Self {
            next_owner: AtomicU64::new(config.first_owner),
            is_closing: AtomicBool::new(false),
            directory,
            config,
            held: HeldLocks::default(),
            runtime,
            quotas: Arc::new(quotas),
            rotation: Rotation::default(),
        }
    }

    /// The current time on the clock used for all deadlines.
    pub(crate) fn now(&self) -> u64 {
        (self.config.environment.now)()
    }

    /// The time remaining until `until`.
    pub(crate) fn left(&self, until: u64) -> Duration {
        Duration::from_nanos(until.saturating_sub(self.now()))
    }

    /// Stops new work under the client's locks. This can precede the shutdown itself, which a binding orders
    /// after the requests that it has already submitted.
    pub(crate) fn announce_close(&self) {
        self.is_closing.store(true, Ordering::Release);
    }

    /// Whether a close was announced, or the tasks have exited.
    pub(crate) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Acquire)
    }

    /// Starts the shutdown, or records that it has reached `phase`.
    pub(crate) fn close(&self, phase: Phase) {
        self.announce_close();
        self.directory.advance(phase);
    }

    pub(crate) fn next_owner(&self) -> u64 {
        self.next_owner.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn next_batch(&self, route: &Route) -> usize {
        self.rotation.next(route.leads)
    }

    /// Picks an eligible session, round-robin.
    pub(crate) fn pick(&self) -> Option<Arc<SessionHandle>> {
        let route = self.directory.route();
        route.pick(self.next_batch(&route)).cloned()
    }

    /// Waits until `choose` returns a session.
    ///
    /// # Errors
    /// `until` has passed, the client is past `last_phase`, or every connection is misconfigured.
    pub(crate) async fn session(
        self: Arc<Self>,
        until: u64,
        last_phase: Phase,
        mut choose: impl FnMut(&Route) -> Option<Arc<SessionHandle>>,
    ) -> Result<Arc<SessionHandle>, NoSession> {
        let mut routes = self.directory.watch();
        let mut timer = std::pin::pin!(self.sleep_until(until));
        loop {
            {
                let route = routes.borrow_and_update();
                if route.phase > last_phase {
                    return Err(NoSession::Closed);
                }
                if let Some(handle) = choose(&route) {
                    return Ok(handle);
                }
                if let Some(refusal) = &route.refusal {
                    return Err(NoSession::Refused(Arc::clone(refusal)));
                }
            }
            tokio::select! {
                // Runtime shutdown appears as a phase change, and timers must not be polled after it.
                biased;
                _ = routes.changed() => {}
                () = &mut timer => return Err(NoSession::Timeout(routes.borrow().error.clone())),
            }
        }
    }

    /// Spawns a background task on the client's runtime.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.runtime.spawn((self.config.environment.task)(Box::pin(task))).abort_handle()
    }

    /// Waits until the client has reached `phase`.
    pub(crate) async fn reached(&self, phase: Phase) {
        // The sender lives as long as `self`.
        let _ = self.directory.watch().wait_for(|route| route.phase >= phase).await;
    }

    /// Sleeps for `pause`, or until the client has shut down.
    pub(crate) async fn pause(&self, pause: Duration) {
        if !pause.is_zero() {
            tokio::select! {
                biased;
                () = self.reached(Phase::Done) => {}
                () = self.sleep(pause) => {}
            }
        }
    }

    fn sleep_until(&self, at: u64) -> Sleep {
        self.sleep(self.left(at))
    }

    fn sleep(&self, pause: Duration) -> Sleep {
        let _runtime = self.runtime.enter();
        // Longer than any wait, but small enough not to overflow `Instant`.
        const MAX_SLEEP: Duration = Duration::from_secs(86_400 * 365);
        tokio::time::sleep_until(Instant::now() + pause.min(MAX_SLEEP))
    }
}

/// Keeps the background tasks alive. Every client handle, ticket and acquire holds it.
#[derive(Debug)]
pub(crate) struct BrokerRef(pub(crate) Arc<Shared>);

impl Drop for BrokerRef {
    fn drop(&mut self) {
        // Queued background releases are still sent.
        self.0.close(Phase::Draining);
    }
}
