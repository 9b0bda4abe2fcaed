//! Probes the sessions while none is known to be with the current leader.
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
