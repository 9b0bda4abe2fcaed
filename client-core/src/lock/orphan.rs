//! Cleanup after a cancelled acquire whose response was lost.
//!
//! The server may have granted the lock, and only a verify can obtain the token that releases it.

use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::Extensions;

use crate::broker::{Phase, Route, Shared};
use crate::connection::{Caller, Command, Response};
use crate::session::{Kind, Request};
use crate::state::quota::{Orphan, QuotaClass};

/// Delay between verify attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Removes the acquire from its queue, or releases its grant.
pub(crate) async fn resolve(shared: Arc<Shared>, orphan: Orphan) {
    let Orphan { key, owner, until, permit: _permit } = orphan;
    while shared.now() < until {
        let leader = |route: &Route| route.pick(shared.next_batch(route)).filter(|_| route.leads).cloned();
        let Ok(handle) = shared.session(until, Phase::Draining, leader).await else { break };
        if !handle.server_info.extensions.has(Extensions::FIRST) {
            break;
        }
        let (caller, response) = Caller::new(shared.quotas.admit_unbounded(QuotaClass::Late));
        let kind = Kind::Verify { owner, lease_secs: 0, sent_at: 0 };
        let request = Request::new(Arc::clone(&key), kind, until);
        if handle.send(Command::Submit(request, caller)).is_ok() {
            match response.await {
                // Dropping a grant releases it.
                Ok(Response::Granted { .. } | Response::Busy) => return,
                Ok(response) if response.is_denial() => break,
                Ok(_) | Err(_) => {}
            }
        }
        shared.pause(RETRY_DELAY).await;
    }
    tracing::warn!(
        key = &*key,
        owner,
        "cannot verify an abandoned acquire; if granted, the lock stays held until its lease expires"
    );
}
