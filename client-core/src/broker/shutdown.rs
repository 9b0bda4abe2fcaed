//! The root task, which owns a client's background tasks and shuts them down gracefully.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::dial::Dialler;
use super::directory::Phase;
use super::hints::Hint;
use super::shared::Shared;
use super::supervise::supervise;
use super::watchdog::{expire_notices, probe_while_leaderless};
use crate::config::address::Address;
use crate::session::Urgency;
use crate::state::acquisition::Acquisition;
use crate::state::lifecycle::ReleaseStep;
use crate::state::quota::QuotaClass;
use crate::types::connection_error::{At, ConnectionError};
use crate::types::loss_reason::LossReason;

/// How long to wait for in-flight releases. This keeps the rest of a close under 5 s, including closing
/// the sessions. A lock whose release is unconfirmed by then expires with its lease.
const RELEASES_DRAIN: Duration = Duration::from_millis(4750);

/// Stop waiting if no release completes for this long, so that a close takes under 2 s when no server
/// responds.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_millis(1750);

/// How long to wait for cancelled waiters to leave their queues.
const ACQUIRES_DRAIN: Duration = Duration::from_secs(1);

/// The connections are probed if a waiter is still pending after this long, which leaves time to replace one.
const PROBE_DELAY: Duration = Duration::from_millis(250);

/// How often a draining client checks for completion.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Runs a client's tasks until it has shut down. `releases` is the task that sends background releases.
pub(crate) fn run_tasks(
    shared: Arc<Shared>,
    addresses: Vec<Address>,
    releases: impl Future<Output = ()> + Send + 'static,
) -> impl Future<Output = ()> {
    // Created outside the future, which the runtime can drop without ever polling it.
    let done = Done(Arc::clone(&shared));
    async move {
        let mut tasks = JoinSet::new();
        let task = shared.config.environment.task;
        let supervised = |connection, address, domain| {
            task(Box::pin(supervise(Dialler { shared: Arc::clone(&shared), connection, address, domain })))
        };
        for (connection, address) in addresses.into_iter().enumerate() {
            tasks.spawn(supervised(connection, address, shared.config.expected_domain));
        }
        tasks.spawn(task(Box::pin(releases)));
        tasks.spawn(task(Box::pin(expire_notices(Arc::clone(&shared)))));
        tasks.spawn(task(Box::pin(probe_while_leaderless(Arc::clone(&shared)))));

        // The leader can move to a hinted address during the drain.
        let mut drained = std::pin::pin!(async {
            shared.reached(Phase::Draining).await;
            release_held_locks(&shared).await;
            drain(&shared).await;
        });
        loop {
            tokio::select! {
                biased;
                () = &mut drained => break,
                Hint { connection, address, domain } = shared.directory.hint() => {
                    tasks.spawn(supervised(connection, address, Some(domain)));
                }
                // Only tasks of forgotten hints exit before the client does.
                Some(_) = tasks.join_next() => {}
            }
        }
        shared.directory.advance(Phase::Stopping);
        while tasks.join_next().await.is_some() {}
        drop(done);
    }
}

/// Releases the locks of idle tickets, and gives running critical sections and adoptions time to release their own.
async fn release_held_locks(shared: &Shared) {
    let (started, now) = (Instant::now(), shared.moment());
    for idle in shared.held.close(now, |acquisition| acquisition.update(|lifecycle| lifecycle.close(now))) {
        for (index, lock) in idle.locks.iter().enumerate() {
            match idle.read(|lifecycle| lifecycle.release_step(index, now.time)) {
                ReleaseStep::Now => shared.quotas.release_unbounded(lock.clone(), None),
                ReleaseStep::At(time) => shared.quotas.release_unbounded(lock.clone(), Some(time)),
                ReleaseStep::Never => {}
            }
        }
    }
    // An adoption can release its locks only once the response has delivered their tokens.
    let is_in_use = || !shared.held.is_empty() || shared.quotas.pending(QuotaClass::Adoption) > 0;
    while is_in_use() && started.elapsed() < shared.config.drain_timeout {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    for lock in stop_waiting(shared).iter().flat_map(|running| &running.locks) {
        tracing::warn!(
            key = &*lock.key,
            token = lock.token,
            reason = LossReason::Closed.as_str(),
            "client closed during a critical section; lock stays held until its lease expires"
        );
    }
}

/// Leaves the remaining leases to expire, and returns the locks whose blocks are still running.
fn stop_waiting(shared: &Shared) -> Vec<Arc<Acquisition>> {
    let now = shared.moment();
    shared.held.close(now, |acquisition: &Acquisition| {
        let is_running = acquisition.update(|lifecycle| lifecycle.drain_timeout(now));
        acquisition
            .recorder
            .get()
            .filter(|_| is_running)
            .inspect(|recorder| recorder.lost(LossReason::Closed));
        is_running
    })
}

/// Waits for in-flight requests to complete.
async fn drain(shared: &Shared) {
    let started = Instant::now();
    let (mut releases, mut changed) = (0, started);
    let mut has_probed = false;
    loop {
        // In this order, because an abandoned acquire can become a release.
        let acquires =
            shared.quotas.pending(QuotaClass::Acquire) + shared.quotas.pending(QuotaClass::Chained);
        let now = shared.pending_releases();
        if releases != now || is_between_leaders(shared) {
            (releases, changed) = (now, Instant::now());
        }
        let for_releases =
            releases > 0 && changed.elapsed() < STALL_TIMEOUT && started.elapsed() < RELEASES_DRAIN;
        let for_acquires = acquires > 0 && started.elapsed() < ACQUIRES_DRAIN;
        if !for_releases && !for_acquires {
            return;
        }
        if for_acquires && !has_probed && started.elapsed() >= PROBE_DELAY {
            shared.directory.probe(Urgency::Urgent);
            has_probed = true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether cluster nodes are reachable but the leader is not. A new leader is expected shortly, and
/// will accept the releases.
fn is_between_leaders(shared: &Shared) -> bool {
    let route = shared.directory.route();
    let elsewhere = |error: &Arc<At<ConnectionError>>| {
        matches!(
            error.what,
            ConnectionError::Elsewhere(..) | ConnectionError::NoLeader | ConnectionError::NotServing
        )
    };
    route.pick(0).is_none() && route.error.as_ref().is_some_and(elsewhere)
}

/// Advances to `Phase::Done` on drop, which also covers the runtime dropping all tasks.
struct Done(Arc<Shared>);

impl Drop for Done {
    fn drop(&mut self) {
        // First, because a holder that still waited for a loss would spin once delays return immediately.
        self.0.announce_close();
        stop_waiting(&self.0);
        self.0.close(Phase::Done);
        self.0.timers.stop();
    }
}
