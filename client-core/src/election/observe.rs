//! Linearizable reads of a key's state, and long polls for a change of its leader.

use std::sync::Arc;
use std::time::Duration;

use ticketing_protocol::{Extensions, RejectCode};

use crate::broker::{BrokerRef, Phase, Route, Shared};
use crate::connection::{Caller, Command, Response, SessionHandle, Unanswered};
use crate::operation::error::{Cause, TicketError};
use crate::operation::input::check_key;
use crate::session::{Kind, Request, UnansweredReason};
use crate::state::quota::QuotaClass;
use crate::system::clock::SECOND;
use crate::types::key_status::{KeyStatus, Leader};

/// Total timeout of a query, including retries but not the wait of a long poll.
const QUERY_TIMEOUT: u64 = 5 * SECOND;

/// How long the server holds a long poll.
const POLL_SECS: u8 = 60;

/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Delay between the polls of an admitted watch while its tenant is at its quota. A poll reports a change even then.
const QUOTA_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Follows the leader of an election. Created by [`TicketBroker::watch`](crate::TicketBroker::watch).
#[derive(Debug)]
#[must_use = "a watch does nothing until `next` is called"]
pub struct Watch {
    broker_ref: Arc<BrokerRef>,
    name: String,
    /// The leader token of the last result.
    seen: Option<u64>,
}

impl Watch {
    pub(crate) const fn new(broker_ref: Arc<BrokerRef>, name: String) -> Self {
        Self { broker_ref, name, seen: None }
    }

    /// Returns the current leader on the first call. Every later call waits until the leader differs from the
    /// previous result. `None` means that there is no leader.
    ///
    /// A leader that is replaced between two calls is skipped. The future can be dropped without losing a
    /// change, and the watch stays usable after an error.
    ///
    /// # Errors
    /// See [`TicketBroker::status`](crate::TicketBroker::status). Only the first result can fail with
    /// `NotConnected`: afterwards the watch waits until the servers are reachable again. A tenant's quota can reject
    /// only the first wait for a change.
    pub async fn next(&mut self) -> Result<Option<Leader>, TicketError> {
        let status = observe(&self.broker_ref.0, &self.name, self.seen).await?;
        self.seen = Some(status.leader_token());
        Ok(status.leader)
    }
}

/// Reads the state of a key. With `seen`, first waits until its leader token differs from that.
pub(crate) async fn observe(
    shared: &Arc<Shared>,
    key: &str,
    seen: Option<u64>,
) -> Result<KeyStatus, TicketError> {
    check_key(key)?;
    let key = key.into();
    match seen {
        Some(seen) => next_change(shared, &key, seen).await,
        None => query(shared, &key, 0, 0, &mut false).await,
    }
    .map_err(|cause| cause.for_key(&key))
}

async fn next_change(shared: &Arc<Shared>, key: &Arc<str>, seen: u64) -> Result<KeyStatus, Cause> {
    let mut step = shared.watches.step(key);
    loop {
        match query(shared, key, POLL_SECS, seen, &mut step.is_admitted).await {
            Ok(status) if seen == status.leader_token() => {}
            Err(Cause::NotConnected(_) | Cause::QueryUnanswered(_)) => {}
            Err(Cause::QuotaExceeded) if step.is_admitted => shared.pause(QUOTA_RETRY_DELAY).await,
            result => return result,
        }
    }
}

/// The request changes nothing, so it is retried until a leader responds. `B` is that leader's backpressure,
/// which only the caller may retry. Sets `is_admitted` once a request was sent and not rejected at a limit.
async fn query(
    shared: &Arc<Shared>,
    key: &Arc<str>,
    wait_secs: u8,
    seen: u64,
    is_admitted: &mut bool,
) -> Result<KeyStatus, Cause> {
    let until = shared.now().saturating_add(QUERY_TIMEOUT);
    let mut was_sent = false;
    loop {
        let choose = |route: &Route| route.pick(shared.next_batch(route)).cloned();
        let handle =
            shared.session(until, Phase::Open, choose).await.map_err(|it| Cause::of_query(it, was_sent))?;
        was_sent = true;
        Cause::require(&handle, Extensions::ELECTIONS)?;
        // Before the permit, with which the client no longer counts as idle.
        let id = shared.next_owner();
        let (caller, response) = Caller::new(shared.admit(QuotaClass::Acquire)?);
        let overdue_at = until.saturating_add(u64::from(wait_secs) * SECOND);
        let request = Request::new(Arc::clone(key), Kind::Observe { id, wait_secs, seen }, overdue_at);
        // If the session has closed, this drops the caller, which fails the receiver.
        drop(handle.send(Command::Submit(request, caller)));
        let mut guard = CancelGuard {
            handle: &handle,
            cancel: Some(Command::Abandon { owner: id, key: Arc::clone(key) }),
        };
        // Set in advance, because the caller may cancel a poll that the server holds.
        let was_admitted = std::mem::replace(is_admitted, true);
        let response = response.await;
        guard.cancel = None;
        if matches!(response, Ok(Response::Busy | Response::Rejected(RejectCode::QUOTA_EXCEEDED))) {
            *is_admitted = was_admitted;
        }

        let why = match response {
            Ok(Response::Observed(status)) => return Ok(status),
            // Shutdown cancels the poll.
            Ok(Response::Busy) if shared.is_closing() => return Err(Cause::Closed),
            Ok(Response::Busy) => return Err(Cause::Busy),
            Ok(Response::Rejected(code)) if code != RejectCode::NOT_LEADER => return Err(code.into()),
            Ok(Response::Unanswered(Unanswered { why: UnansweredReason::Lost(why), .. })) => Some(why),
            Ok(_) | Err(_) => None,
        };
        shared.pause(RETRY_DELAY).await;
        if shared.is_closing() {
            return Err(Cause::Closed);
        }
        if shared.now() >= until {
            return Err(Cause::QueryUnanswered(why));
        }
    }
}

/// Cancels a long poll whose caller has gone, so that it stops counting toward the server's limit.
struct CancelGuard<'a> {
    handle: &'a SessionHandle,
    cancel: Option<Command>,
}

impl Drop for CancelGuard<'_> {
    fn drop(&mut self) {
        if let Some(cancel) = self.cancel.take() {
            // If the session is closed, there is nothing to cancel.
            drop(self.handle.send(cancel));
        }
    }
}
