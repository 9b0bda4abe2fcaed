//! Cleanup after an acquire whose response was lost, and whose caller no longer waits.
//!
//! The server may have granted the lock, and only a verify can obtain the token that releases it.

use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::Extensions;

use crate::broker::{Phase, Route, Shared};
use crate::connection::{Caller, Command, GrantGuard, Response};
use crate::session::{Kind, Request};
use crate::state::quota::Orphan;

/// Delay between verify attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The result of one verify.
pub(super) enum Lookup {
    Granted(GrantGuard),
    /// The owner does not hold the key, and never will.
    NotGranted,
    /// Another attempt may succeed.
    Unanswered,
    /// The time has elapsed, or the client cannot verify.
    Failed,
}

/// Removes a cancelled acquire from its queue, or releases its grant.
pub(crate) async fn resolve(shared: Arc<Shared>, orphan: Orphan) {
    loop {
        match look_up(&shared, &orphan).await {
            // Dropping a grant releases it.
            Lookup::Granted(_) | Lookup::NotGranted => return,
            Lookup::Unanswered => shared.pause(RETRY_DELAY).await,
            Lookup::Failed => return warn_unresolved(&orphan.key, orphan.owner),
        }
    }
}

/// Waits for a leader, and sends it one verify.
pub(super) async fn look_up(shared: &Shared, orphan: &Orphan) -> Lookup {
    let &Orphan { ref key, owner, until, ref permit } = orphan;
    let leader = |route: &Route| route.pick(shared.next_batch(route)).filter(|_| route.leads).cloned();
    let Ok(handle) = shared.session(until, Phase::Draining, leader).await else { return Lookup::Failed };
    if shared.now() >= until || !handle.server_info.extensions.has(Extensions::FIRST) {
        return Lookup::Failed;
    }
    let (caller, response) = Caller::new(shared.quotas.admit_unbounded(permit.class()));
    let request = Request::new(Arc::clone(key), Kind::Verify { owner, lease_secs: 0, sent_at: 0 }, until);
    // If the session has closed, this drops the caller, which fails the receiver.
    drop(handle.send(Command::Submit(request, caller)));
    match response.await {
        Ok(Response::Granted { grant, .. }) => Lookup::Granted(grant),
        Ok(Response::Busy) => Lookup::NotGranted,
        Ok(response) if response.is_denial() => Lookup::Failed,
        Ok(_) | Err(_) => Lookup::Unanswered,
    }
}

pub(super) fn warn_unresolved(key: &str, owner: u64) {
    tracing::warn!(
        key,
        owner,
        "cannot verify an abandoned acquire; if granted, the lock stays held until its lease expires"
    );
}
