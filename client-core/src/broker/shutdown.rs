//! The task that owns all tasks of a broker, and ends them in order.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;

use super::directory::Phase;
use super::hints::Hint;
use super::shared::Shared;
use super::supervise::supervise;
use crate::address::Address;
use crate::connection_error::{At, ConnectionError};
use crate::quota::QuotaClass;

/// For releases under way. With the ends of the sessions a close stays below 5 s;
/// what a server does not confirm by then, its lease ends.
const RELEASES_DRAIN: Duration = Duration::from_millis(4750);

/// Nobody waits for longer while none of them comes to its end, so that a close stays
/// below 2 s where no server answers.
const SILENCE: Duration = Duration::from_millis(1750);

/// For waiters that were told to leave their queues.
const ACQUIRES_DRAIN: Duration = Duration::from_secs(1);

/// How often a draining broker looks whether it is done.
const LOOK: Duration = Duration::from_millis(5);

/// Runs the tasks of a broker from its start to its end; `releases` is that of the releases that
/// nobody waits for.
pub(crate) async fn keep(
    shared: Arc<Shared>,
    addresses: Vec<Address>,
    releases: impl Future<Output = ()> + Send + 'static,
) {
    let done = Done(Arc::clone(&shared));
    let mut tasks = JoinSet::new();
    let task = shared.config.environment.task;
    for (connection, address) in addresses.into_iter().enumerate() {
        let supervised = supervise(Arc::clone(&shared), connection, address, shared.config.expected_domain);
        tasks.spawn(task(Box::pin(supervised)));
    }
    tasks.spawn(task(Box::pin(releases)));

    loop {
        tokio::select! {
            biased;
            () = shared.reached(Phase::Draining) => break,
            Hint { connection, address, domain } = shared.directory.hint() => {
                tasks.spawn(task(Box::pin(supervise(Arc::clone(&shared), connection, address, Some(domain)))));
            }
            // Only those to servers that are of no use any more end before the broker.
            Some(_) = tasks.join_next() => {}
        }
    }
    shared.quotas.release_all(shared.held.take_all());
    drain(&shared).await;
    shared.directory.advance(Phase::Stopping);
    while tasks.join_next().await.is_some() {}
    drop(done);
}

/// Lets what is under way come to its end.
async fn drain(shared: &Shared) {
    let began = Instant::now();
    let (mut releases, mut changed) = (0, began);
    loop {
        let now = [QuotaClass::Late, QuotaClass::Release, QuotaClass::Dropped]
            .map(|class| shared.quotas.pending(class))
            .iter()
            .sum();
        if releases != now || is_between_leaders(shared) {
            (releases, changed) = (now, Instant::now());
        }
        let for_releases = releases > 0 && changed.elapsed() < SILENCE && began.elapsed() < RELEASES_DRAIN;
        let for_acquires = shared.quotas.pending(QuotaClass::Acquire) > 0 && began.elapsed() < ACQUIRES_DRAIN;
        if !for_releases && !for_acquires {
            return;
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Whether the nodes of a cluster are there and none of them leads, as far as they know. One
/// will in a moment, and take the releases.
fn is_between_leaders(shared: &Shared) -> bool {
    let route = shared.directory.route();
    let elsewhere = |error: &Arc<At<ConnectionError>>| {
        matches!(error.what, ConnectionError::Elsewhere(..) | ConnectionError::NoLeader)
    };
    route.pick(0).is_none() && route.error.as_ref().is_some_and(elsewhere)
}

/// Tells everyone that no task is left, also when the runtime drops them all.
struct Done(Arc<Shared>);

impl Drop for Done {
    fn drop(&mut self) {
        self.0.directory.advance(Phase::Done);
    }
}
