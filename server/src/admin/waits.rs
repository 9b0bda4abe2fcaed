//! Reads the waiters in bounded steps: the oldest one, and those of one client. An index would cost memory and
//! time for every waiter.

use std::cmp::Reverse;
use std::time::Duration;

use ticketing_engine::{Holding, KeyWait};
use tokio::time::{Instant, sleep};

use crate::admin::caller::Caller;
use crate::admin::reads::{PAUSE, ReadError, STEP, read_stale};
use crate::admin::state::Admin;
use crate::admin::symptoms::Wait;
use crate::policy::Right;

/// The maximum number of keys that are listed for one client.
const MAX_KEYS: usize = 20;

/// The time between two searches for the oldest waiter or hold. It grows with each step, which limits their share of the
/// driver's time to a fraction of a percent.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
pub(super) const INTERVAL_PER_STEP: Duration = Duration::from_millis(40);

/// The keys that a holder's client waits for and that the caller may observe, longest wait first.
pub(crate) async fn of_holder(
    admin: &Admin,
    holder: &Holding,
    caller: Caller,
) -> Result<Vec<Wait>, ReadError> {
    let connections = admin.shared.addresses.connections_of(holder.connection, holder.owner);
    read_stale(admin, move |now, engine| {
        let waits = connections.into_iter().flat_map(|id| engine.waits_of(now, id)).take(STEP as usize);
        let mut waits: Vec<_> = waits.filter(|wait| caller.may(Right::Observe, wait.key)).collect();
        waits.sort_by_key(|wait| Reverse(wait.waited_ms));
        let mut listed: Vec<KeyWait<'_>> = Vec::new();
        for wait in waits {
            if listed.len() < MAX_KEYS && listed.iter().all(|it| it.key != wait.key) {
                listed.push(wait);
            }
        }
        listed.into_iter().map(Wait::of).collect()
    })
    .await
}

/// Samples the oldest waiter until the task is dropped, so that a scrape does not depend on a responsive driver.
pub(crate) async fn sample_oldest(admin: Admin) {
    let mut previous = Instant::now();
    loop {
        let (start, mut interval) = (Instant::now(), INTERVAL);
        let found = find_oldest(&admin, &mut interval).await;
        if found != Err(ReadError::Timeout) {
            admin.symptoms.set_oldest_wait(found.unwrap_or_default(), previous.elapsed());
            previous = start;
        }
        sleep(interval).await;
    }
}

async fn find_oldest(admin: &Admin, interval: &mut Duration) -> Result<Option<Wait>, ReadError> {
    let (mut oldest, mut next) = (None, (admin.published.read().engine.waiters > 0).then_some(0));
    while let Some(from) = next {
        (oldest, next) = read_stale(admin, move |now, engine| {
            let (found, next) = engine.oldest_wait(now, from, STEP);
            (found.map(Wait::of).into_iter().chain(oldest).max_by_key(|wait| wait.waited_seconds), next)
        })
        .await?;
        *interval += INTERVAL_PER_STEP;
        sleep(PAUSE).await;
    }
    Ok(oldest)
}
