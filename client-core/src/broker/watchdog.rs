//! Probes the sessions while a response is overdue, or none is known to be with the current leader.
//!
//! An idle session expects no data, so if it is dead, it would miss its server's election without any timeout.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::backoff::Backoff;
use super::directory::{Phase, Route};
use super::shared::Shared;
use crate::session::Urgency;

/// A leadership transfer completes in less time, and so causes no probe.
const FIRST_PROBE_DELAY: Duration = Duration::from_millis(300);

/// How long a leader that a version 1 server has named may stay unavailable. This covers a connection attempt.
const NOTICE_TIMEOUT: Duration = Duration::from_millis(500);

/// The time between probes while a response is overdue.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// Keeps the sessions probed until it is dropped. One task serves all overdue requests.
pub(crate) struct Probing {
    _request: Arc<()>,
}

impl Probing {
    pub(crate) fn start(shared: &Arc<Shared>) -> Self {
        let mut current = shared.overdue_requests.lock();
        let request = current.upgrade().unwrap_or_else(|| {
            let request = Arc::new(());
            *current = Arc::downgrade(&request);
            let (client, requests) = (Arc::clone(shared), current.clone());
            shared.spawn(async move {
                while requests.strong_count() > 0 && client.directory.route().phase <= Phase::Draining {
                    // The cause may be the caller's runtime.
                    client.reclaim.notify_waiters();
                    client.directory.probe(Urgency::Urgent);
                    client.pause(PROBE_INTERVAL).await;
                }
            });
            request
        });
        Self { _request: request }
    }
}

/// Discards the notices of version 1 servers while they name no usable leader, so that requests continue
/// round-robin. Such a server need not report a new leader. Runs until the client stops.
pub(super) async fn expire_notices(shared: Arc<Shared>) {
    let mut routes = shared.directory.watch();
    let is_stopping = |route: &Route| route.phase >= Phase::Stopping;
    while routes.wait_for(|it| it.is_misled || is_stopping(it)).await.is_ok_and(|it| !is_stopping(&it)) {
        if timeout(NOTICE_TIMEOUT, routes.wait_for(|it| !it.is_misled || is_stopping(it))).await.is_err() {
            shared.directory.discard_plain_notices();
        }
    }
}

/// Runs until the client stops.
pub(super) async fn probe_while_leaderless(shared: Arc<Shared>) {
    let mut routes = shared.directory.watch();
    let is_stopping = |route: &Route| route.phase >= Phase::Stopping;
    let is_led = |route: &Route| route.leads && !route.is_disputed;
    let needs_no_probe = |route: &Route| is_led(route) || is_stopping(route);
    while routes
        .wait_for(|route| !is_led(route) || is_stopping(route))
        .await
        .is_ok_and(|it| !is_stopping(&it))
    {
        if timeout(FIRST_PROBE_DELAY, routes.wait_for(needs_no_probe)).await.is_ok() {
            continue;
        }
        let mut backoff = Backoff::new(shared.config.environment.random);
        loop {
            shared.directory.probe(Urgency::Routine);
            tokio::select! {
                biased;
                _ = routes.wait_for(needs_no_probe) => break,
                () = backoff.next().wait(&shared) => {}
            }
        }
    }
}
