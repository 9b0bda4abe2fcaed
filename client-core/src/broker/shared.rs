//! State shared between the client's tasks and its callers.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use super::affinity::{Affinity, Lane};
use super::backlog::Backlog;
use super::directory::{Directory, Phase, Route};
use super::heartbeat::Heartbeat;
use super::loop_loan::Lender;
use super::owners::Owners;
use super::rotation::Rotation;
use super::timers::Timers;
use crate::connection::{Config, SessionHandle};
use crate::state::held_locks::HeldLocks;
use crate::state::lifecycle::Moment;
use crate::state::quota::{QuotaClass, Quotas};
use crate::state::watches::Watches;
use crate::system::background::BackgroundThread;
use crate::system::mutex::Mutex;
use crate::system::padded::Padded;
use crate::telemetry::Subscribers;
use crate::types::connection_error::{At, ConnectionError};

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) directory: Directory,
    pub(crate) config: Config,
    pub(crate) held: Arc<HeldLocks>,
    pub(crate) subscribers: Arc<Subscribers>,
    pub(crate) affinity: Affinity,
    pub(crate) backlog: Backlog,
    pub(crate) recovery: Recovery,
    pub(crate) watches: Watches,
    /// Has a strong reference for each request that keeps the sessions probed.
    pub(super) overdue_requests: Mutex<Weak<()>>,
    runtime: Handle,
    /// The application's runtime, to which sessions are [lent](super::loan), and the thread that lends them.
    pub(super) caller: Option<(Handle, Arc<BackgroundThread>)>,
    /// Takes the sessions back from that runtime.
    pub(super) reclaim: Notify,
    pub(super) heartbeat: Arc<Heartbeat>,
    pub(crate) lender: Lender,
    pub(super) timers: Padded<Timers>,
    pub(crate) quotas: Arc<Quotas>,
    owners: Padded<Owners>,
    is_closing: AtomicBool,
    /// Whether a task will look for [deferred jobs](crate::lease::deferral).
    pub(crate) is_sweeping: AtomicBool,
    pub(super) rotation: Padded<Rotation>,
}

/// Counts the acquires that are reattaching or verifying. Each holds a clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recovery(Arc<()>);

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
    pub(crate) fn new(
        runtime: Handle,
        caller: Option<(Handle, Arc<BackgroundThread>)>,
        config: Config,
        directory: Directory,
        quotas: Quotas,
    ) -> Self {
        Self {
            owners: Padded(Owners::new(config.first_owner)),
            is_closing: AtomicBool::new(false),
            is_sweeping: AtomicBool::new(false),
            held: Arc::clone(&directory.held),
            subscribers: Subscribers::new(config.environment.now),
            affinity: Affinity::new(),
            backlog: Backlog::default(),
            recovery: Recovery::default(),
            watches: Watches::default(),
            overdue_requests: Mutex::default(),
            directory,
            config,
            timers: Padded(Timers::new(runtime.clone())),
            runtime,
            caller,
            reclaim: Notify::new(),
            heartbeat: Arc::default(),
            lender: Lender::default(),
            quotas: Arc::new(quotas),
            rotation: Padded::default(),
        }
    }

    /// The current time on the clock used for all deadlines.
    pub(crate) fn now(&self) -> u64 {
        (self.config.environment.now)()
    }

    /// The input for an event of a held lock.
    pub(crate) fn moment(&self) -> Moment {
        let is_credential_rejected = self.directory.is_credential_rejected.load(Ordering::Relaxed);
        Moment { time: self.now(), is_closing: self.is_closing(), is_credential_rejected }
    }

    /// Why the client has no session for its requests. `None` if it has one, because any error is then unrelated.
    pub(crate) fn connection_error(&self) -> Option<Arc<At<ConnectionError>>> {
        let route = self.directory.route();
        route.error.clone().filter(|_| route.handles.is_empty())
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
        // A busy client must not be cloned anyway, so it saves the system call.
        let is_idle = self.quotas.pending(QuotaClass::Acquire) == 0;
        self.owners.allocate(is_idle.then(self.config.environment.random))
    }

    pub(crate) fn next_batch(&self, route: &Route) -> usize {
        self.rotation.next(route.leads)
    }

    /// Picks an eligible session, round-robin.
    pub(crate) fn pick(&self) -> Option<Arc<SessionHandle>> {
        let route = self.directory.route();
        route.pick(self.next_batch(&route)).cloned()
    }

    /// Picks a session for an acquire, behind the earlier acquires of its key.
    pub(crate) fn pick_in_lane(&self, route: &Route, lane: Option<Lane>) -> Option<Arc<SessionHandle>> {
        let next = route.pick(self.next_batch(route))?;
        let lane = lane.filter(|_| route.leads);
        let handle = lane.map_or(next, |lane| self.affinity.pick(lane, route, next));
        if !Arc::ptr_eq(handle, next) {
            self.rotation.follow(self.quotas.pending(QuotaClass::Acquire));
        }
        Some(Arc::clone(handle))
    }

    /// The number of releases that have not completed.
    pub(super) fn pending_releases(&self) -> usize {
        // A release can move to a later class during the count, which must not miss it.
        [QuotaClass::Ending, QuotaClass::Late, QuotaClass::Dropped, QuotaClass::Release]
            .map(|it| self.quotas.pending(it))
            .iter()
            .sum()
    }

    /// Whether a renewal, adoption, release or reattach is pending without a responsive leader.
    pub(super) fn is_at_risk(&self) -> bool {
        let is_pending = self.quotas.pending(QuotaClass::Renewal)
            + self.quotas.pending(QuotaClass::Adoption)
            + self.pending_releases()
            > 0;
        (is_pending || Arc::strong_count(&self.recovery.0) > 1) && !self.has_leader()
    }

    /// Whether the backoff must be short. An idle holder counts, because the server may have lost its lock.
    pub(super) fn needs_prompt_reconnect(&self) -> bool {
        self.quotas.pending(QuotaClass::Acquire) > 0
            || self.is_at_risk()
            || !self.has_leader() && self.held.has_lease(self.now())
    }

    fn has_leader(&self) -> bool {
        let route = self.directory.route();
        route.leads && route.handles.iter().any(|handle| !handle.is_stalled())
    }

    /// Waits until `choose` returns a session.
    ///
    /// # Errors
    /// `until` has passed, the client is past `last_phase`, or every connection is misconfigured.
    pub(crate) async fn session(
        &self,
        until: u64,
        last_phase: Phase,
        mut choose: impl FnMut(&Route) -> Option<Arc<SessionHandle>>,
    ) -> Result<Arc<SessionHandle>, NoSession> {
        let session = self.directory.wait_for(|route| {
            if route.phase > last_phase {
                return Some(Err(NoSession::Closed));
            }
            choose(route).map(Ok).or_else(|| route.refusal.clone().map(NoSession::Refused).map(Err))
        });
        tokio::select! {
            biased;
            session = session => session,
            () = self.timers.sleep(self.left(until)) => Err(NoSession::Timeout(self.directory.route().error.clone())),
        }
    }

    /// Spawns a background task on the client's runtime.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        self.runtime.spawn((self.config.environment.task)(Box::pin(task))).abort_handle()
    }

    /// Waits until the client has reached `phase`.
    pub(crate) async fn reached(&self, phase: Phase) {
        self.directory.wait_for(|route| (route.phase >= phase).then_some(())).await;
    }

    /// Sleeps for `pause`, or until the client has shut down.
    pub(crate) async fn pause(&self, pause: Duration) {
        if !pause.is_zero() {
            tokio::select! {
                biased;
                () = self.reached(Phase::Done) => {}
                () = self.timers.sleep(pause) => {}
            }
        }
    }
}

/// Keeps the background tasks alive. Every client handle, ticket and acquire holds it.
#[derive(Debug)]
// Apart from its reference count, which every request writes.
#[repr(align(128))]
pub(crate) struct BrokerRef(pub(crate) Arc<Shared>);

impl Drop for BrokerRef {
    fn drop(&mut self) {
        // Queued background releases are still sent.
        self.0.close(Phase::Draining);
    }
}
