//! The client-side deadline of an acquire.
//!
//! On an overloaded key, the head of the queue is always the call that is closest to its deadline, so its grant would
//! arrive too late. A call therefore leaves the queue early, and accepts a grant in flight until the deadline.
//!
//! Programs take `Timeout` to mean that the key is held, but the client's own timer cannot show that: a leader that has
//! just lost its quorum still sends keep-alives, while the grant of a free key waits for its commit. A resolved acquire,
//! which includes every `hold` and every adapter, therefore queries its queue position, and reports `Timeout` only if
//! it was queued.

use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use ticketing_protocol::Extensions;
use tokio::sync::oneshot;

use super::{Acquire, Step};
use crate::broker::{Phase, Shared};
use crate::connection::{Caller, Command, Response, SessionHandle};
use crate::operation::error::Cause;
use crate::session::{Kind, Request};

/// How long before its deadline a call leaves the queue, or a tenth of the deadline if that is shorter.
const MAX_ADVANCE: Duration = Duration::from_millis(100);

/// How long a call waits before it queries its position. Most calls are granted sooner, and need no query.
const QUERY_DELAY: Duration = Duration::from_secs(1);

/// A call with a shorter deadline queries its position at once, because a delay could leave no time for the response.
const SHORT_DEADLINE: Duration = Duration::from_secs(3);

/// Each timer starts on its first poll.
pub(super) struct Deadline {
    timer: BoxFuture<'static, ()>,
    /// `None` once it has fired.
    withdrawal: Option<BoxFuture<'static, ()>>,
    /// `None` once the position query is due.
    query_delay: Option<BoxFuture<'static, ()>>,
    /// The response to the position query.
    position: Option<oneshot::Receiver<Response>>,
}

impl Deadline {
    pub(super) fn new(shared: &Arc<Shared>, after: Duration) -> Box<Self> {
        let timer = |after| {
            let shared = Arc::clone(shared);
            async move { shared.elapsed(after).await }.boxed()
        };
        let withdrawal = Some(timer(after.saturating_sub((after / 10).min(MAX_ADVANCE))));
        let query_delay = (after >= SHORT_DEADLINE).then(|| timer(QUERY_DELAY));
        Box::new(Self { timer: timer(after), withdrawal, query_delay, position: None })
    }

    pub(super) fn has_passed(&mut self, cx: &mut Context<'_>) -> bool {
        self.timer.poll_unpin(cx).is_ready()
    }
}

/// Protocol version 1 has no position query, so its servers cannot confirm a queue entry.
fn reports_positions(handle: &SessionHandle) -> bool {
    handle.server_info.extensions.has(Extensions::FIRST)
}

impl Acquire {
    /// Sends the position query and the withdrawal of a pending acquire when they are due.
    pub(super) fn prepare_for_deadline(&mut self, cx: &mut Context<'_>) {
        let Some(deadline) = self.deadline.as_mut().filter(|_| self.params.wait_secs > 0) else { return };
        let withdraws = deadline.withdrawal.take_if(|timer| timer.poll_unpin(cx).is_ready()).is_some();
        let needs_query = self.params.resolve && !self.was_queued && deadline.position.is_none();
        deadline.query_delay.take_if(|timer| needs_query && timer.poll_unpin(cx).is_ready());
        let (Step::Sent(_), Some(handle), owner) = (&self.step, &self.handle, self.owner) else { return };
        // If the session has closed, the response to the acquire reports that.
        if needs_query && deadline.query_delay.is_none() && reports_positions(handle) {
            let (caller, response) = Caller::without_permit();
            let query = Request::new(Arc::clone(&self.key), Kind::Place { owner }, self.until);
            let _ = handle.send(Command::Submit(query, caller));
            deadline.position = Some(response);
        }
        if withdraws {
            let _ = handle.send(Command::Withdraw { owner, key: Arc::clone(&self.key) });
        }
    }

    /// Consumes the position query, and records whether it has confirmed a queue entry.
    pub(super) fn settle_position(&mut self) {
        if let Some(mut query) = self.deadline.as_mut().and_then(|it| it.position.take()) {
            self.was_queued |= matches!(query.try_recv(), Ok(Response::Place { place: 1.., .. }));
        }
    }

    /// Continues a multi-lock acquire. The queue of an earlier key can leave too little time for another query.
    pub(crate) fn following(mut self, previous: Option<&Self>) -> Self {
        self.was_queued = previous.is_some_and(|previous| previous.was_queued);
        self.set_wait_secs = previous.map_or(0, Self::call_wait_secs);
        self
    }

    /// The error of a multi-lock acquire whose deadline passes after this, its last grant.
    pub(crate) fn deadline_after_grant(&self) -> Cause {
        // The call is in no queue, and the slow response may be the one that it awaits.
        let is_healthy = self.handle.as_ref().is_some_and(|handle| handle.is_healthy());
        let is_contended = self.was_queued && self.params.wait_secs > 0 && !self.ends_in_outage();
        if is_contended && is_healthy { Cause::Deadline } else { Cause::DeadlineUnanswered }
    }

    /// Whether the time of a resolved acquire has ended during an outage of its session. The key may have
    /// become free meanwhile, so even the server's own timeout does not show that it is held.
    pub(super) fn ends_in_outage(&self) -> bool {
        let ended_at = || self.broker_ref.0.now().min(self.wait_ends_at());
        let waits = self.params.resolve && self.params.wait_secs > 0;
        waits && self.handle.as_ref().is_some_and(|handle| !handle.availability.lock().includes(ended_at()))
    }

    /// Checks a timeout that the client has decided itself. The `B` that confirms a withdrawal is no evidence of a
    /// queue entry, because it is also how a deposed leader rejects an acquire of a free key.
    pub(super) fn check_timeout(&mut self, cause: Cause) -> Cause {
        self.settle_position();
        let can_confirm = self.params.resolve && self.handle.as_deref().is_none_or(reports_positions);
        match (can_confirm && !self.was_queued || self.ends_in_outage(), cause) {
            (true, Cause::Deadline) => Cause::DeadlineUnanswered,
            (true, Cause::Timeout(_)) => Cause::WaitUnanswered,
            (_, cause) => cause,
        }
    }

    /// Whether the acquire may have left the queue before the end of its wait.
    pub(super) fn is_withdrawn(&self) -> bool {
        self.deadline.as_ref().is_some_and(|deadline| deadline.withdrawal.is_none()) && !self.wait_elapsed()
    }

    /// Waits for the deadline, the end of the wait or a close, because a timeout is never early.
    pub(super) fn await_timeout(&mut self) {
        let (shared, left) = (Arc::clone(&self.broker_ref.0), self.broker_ref.0.left(self.wait_ends_at()));
        self.lost = None;
        self.step = Step::Withdrawn(Box::pin(async move {
            let closed = shared.within(Some(left), shared.reached(Phase::Draining)).await;
            closed.map_or_else(Cause::timeout, |()| Cause::Closed)
        }));
    }

    /// A `Timeout` means that the key is held, so it must not hide an outage.
    pub(super) fn cancel_at_deadline(&mut self) -> Cause {
        if matches!(self.step, Step::Withdrawn(_)) {
            return self.check_timeout(Cause::Deadline);
        }
        let must_be_sent = self.params.wait_secs == 0 || self.params.resolve && !self.was_queued;
        if matches!(self.step, Step::Begin) && must_be_sent {
            return Cause::DeadlineUnsent;
        }
        let is_unsent = self.leave_backlog();
        self.settle_position();
        // Without a confirmed queue entry, even a slow response suggests that the acquire has not been served.
        let is_unanswered = self.params.wait_secs == 0
            || matches!(self.step, Step::Wait(_) | Step::Verify(..))
            || !self.was_queued && self.handle.as_ref().is_some_and(|handle| handle.is_stalled());
        self.cancel();
        if is_unsent {
            Cause::NotConnected(self.broker_ref.0.directory.route().error.clone())
        } else if is_unanswered {
            Cause::DeadlineUnanswered
        } else {
            self.check_timeout(Cause::Deadline)
        }
    }
}
