//! Defers the tasks of a lease until they are needed.
//!
//! Most blocks end long before their first renewal. A task and its timers for each would cost more than the acquire
//! and the release together, so one task per client starts them shortly before they are due. A stop request, a
//! revocation, a close and a release start them immediately.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::broker::Shared;
use crate::lease::holder::{CLOCK_CHECK_INTERVAL, Holder};
use crate::state::acquisition::DeferredJob;
use crate::system::clock::SECOND;

/// How long before it is due a job starts: two [intervals](CLOCK_CHECK_INTERVAL) between sweeps.
const ADVANCE: u64 = 2 * SECOND;

/// Runs `job` before the time `due`, or as soon as anything happens to the lease.
pub(crate) fn defer(Holder { shared, acquisition }: &Holder, due: u64, job: DeferredJob) {
    if due <= shared.now().saturating_add(ADVANCE) || shared.is_closing() {
        return job();
    }
    if let Err(job) = acquisition.defer(due, job) {
        return job();
    }
    // A sweep clears the flag before it scans, so either it finds the job or this starts another.
    if !shared.is_sweeping.load(Ordering::SeqCst) && !shared.is_sweeping.swap(true, Ordering::SeqCst) {
        shared.spawn(sweep(Arc::clone(shared)));
    }
}

async fn sweep(shared: Arc<Shared>) {
    loop {
        shared.pause(CLOCK_CHECK_INTERVAL).await;
        shared.is_sweeping.store(false, Ordering::SeqCst);
        let until = if shared.is_closing() { u64::MAX } else { shared.now().saturating_add(ADVANCE) };
        if !shared.held.start_due(until) || shared.is_sweeping.swap(true, Ordering::SeqCst) {
            return;
        }
    }
}
