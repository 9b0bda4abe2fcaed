//! Finds the oldest running hold in bounded steps. An index would cost memory and time for every grant.

use std::time::Duration;

use ticketing_engine::{Holding, SECOND};
use tokio::time::sleep;

use crate::admin::reads::{PAUSE, ReadError, STEP, read_stale};
use crate::admin::state::Admin;
use crate::admin::symptoms::Hold;
use crate::admin::waits::{INTERVAL, INTERVAL_PER_STEP};

/// Samples the oldest hold until the task is dropped, so that a scrape does not depend on a responsive driver.
pub(crate) async fn sample_oldest(admin: Admin) {
    loop {
        let mut interval = INTERVAL;
        let found = find_oldest(&admin, &mut interval).await;
        if found != Err(ReadError::Timeout) {
            admin.symptoms.set_oldest_hold(found.unwrap_or_default());
        }
        sleep(interval).await;
    }
}

async fn find_oldest(admin: &Admin, interval: &mut Duration) -> Result<Option<Hold>, ReadError> {
    let (mut oldest, mut next) = (None, (admin.published.read().engine.holders > 0).then_some(0));
    while let Some(from) = next {
        (oldest, next) = read_stale(admin, move |now, engine| {
            let (found, next) = engine.oldest_hold(now, from, STEP);
            // Ages from different steps are not comparable, and the alert needs the same result from every scan.
            let found = found.map(|(key, holding)| {
                let start_secs = i128::from(now / SECOND) - i128::from(holding.held_secs);
                ((start_secs, holding.token), String::from_utf8_lossy(key).into_owned(), holding)
            });
            (found.into_iter().chain(oldest).min_by_key(|(start, ..)| *start), next)
        })
        .await?;
        *interval += INTERVAL_PER_STEP;
        sleep(PAUSE).await;
    }
    Ok(oldest.map(|(_, key, Holding { connection, owner, held_secs, .. })| {
        let (client, client_name) = admin.client(connection, owner);
        Hold { key, held_seconds: held_secs.into(), client, client_name }
    }))
}
