//! The client-side deadline of an acquire.
//!
//! On an overloaded key, the head of the queue is always the call that is closest to its deadline, so its grant would
//! arrive too late. A call therefore leaves the queue early, and accepts a grant in flight until the deadline.

use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use tokio::sync::oneshot;

use super::{Acquire, Step};
use crate::broker::{Phase, Shared};
use crate::connection::{Caller, Command, Response};
use crate::operation::error::Cause;
use crate::session::{Kind, Request};

/// How long before its deadline a call leaves the queue, or a tenth of the deadline if that is shorter.
const MAX_ADVANCE: Duration = Duration::from_millis(100);

/// A shorter deadline can pass before a missed keep-alive reveals an unresponsive server.
pub(super) const SHORT_DEADLINE: Duration = Duration::from_secs(3);

/// Both timers start on their first poll.
pub(super) struct Deadline {
    timer: BoxFuture<'static, ()>,
    /// `None` once it has fired.
    withdrawal: Option<BoxFuture<'static, ()>>,
    /// The queue position of a `hold` with a short deadline, which distinguishes a held key from an outage.
    position: Option<oneshot::Receiver<Response>>,
}

impl Deadline {
    pub(super) fn new(shared: &Arc<Shared>, after: Duration) -> Box<Self> {
        let timer = |after| {
            let shared = Arc::clone(shared);
            async move { shared.elapsed(after).await }.boxed()
        };
        let withdrawal = Some(timer(after.saturating_sub((after / 10).min(MAX_ADVANCE))));
        Box::new(Self { timer: timer(after), withdrawal, position: None })
    }

    pub(super) fn has_passed(&mut self, cx: &mut Context<'_>) -> bool {
        self.timer.poll_unpin(cx).is_ready()
    }
}

impl Acquire {
    /// Sends the position query and the withdrawal of a pending acquire when they are due.
    pub(super) fn prepare_for_deadline(&mut self, cx: &mut Context<'_>) {
        let Some(deadline) = self.deadline.as_mut().filter(|_| self.params.wait_secs > 0) else { return };
        let withdraws = deadline.withdrawal.take_if(|timer| timer.poll_unpin(cx).is_ready()).is_some();
        let (Step::Sent(_), Some(handle), owner) = (&self.step, &self.handle, self.owner) else { return };
        // If the session has closed, the response to the acquire reports that.
        if self.params.is_hold && self.needs_position && deadline.position.is_none() {
            let (caller, response) = Caller::without_permit();
            let query = Request::new(Arc::clone(&self.key), Kind::Place { owner }, self.until);
            let _ = handle.send(Command::Submit(query, caller));
            deadline.position = Some(response);
        }
        if withdraws {
            let _ = handle.send(Command::Withdraw { owner, key: Arc::clone(&self.key) });
        }
    }

    /// Consumes the position query, and returns whether there was one that did not confirm a queue entry.
    pub(super) fn settle_position(&mut self) -> bool {
        let Some(mut query) = self.deadline.as_mut().and_then(|it| it.position.take()) else { return false };
        self.needs_position = !matches!(query.try_recv(), Ok(Response::Place { place: 1.., .. }));
        self.needs_position
    }

    /// Continues a multi-lock acquire. The queue of an earlier key can leave too little time for another query.
    pub(crate) fn following(mut self, previous: Option<&Self>) -> Self {
        self.needs_position &= previous.is_none_or(|previous| previous.needs_position);
        self
    }

    /// The error of a multi-lock acquire whose deadline passes after this, its last grant.
    pub(crate) fn deadline_after_grant(&self) -> Cause {
        let is_contended = self.params.is_hold && self.params.wait_secs > 0 && !self.needs_position;
        let is_healthy = self.handle.as_ref().is_some_and(|handle| handle.is_healthy());
        if is_contended && is_healthy { Cause::Deadline } else { Cause::DeadlineUnanswered }
    }

    /// A server confirms a withdrawal with `B`, which is also how a deposed leader rejects an acquire of a free key.
    pub(super) fn after_withdrawal(&mut self, cause: Cause) -> Cause {
        match (self.settle_position(), cause) {
            (true, Cause::Deadline) => Cause::DeadlineUnanswered,
            (true, Cause::Timeout) => Cause::WaitUnanswered,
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
            closed.map_or(Cause::Timeout, |()| Cause::Closed)
        }));
    }

    /// A `Timeout` means that the key is held, so it must not hide an outage.
    pub(super) fn cancel_at_deadline(&mut self) -> Cause {
        if matches!(self.step, Step::Withdrawn(_)) {
            return self.after_withdrawal(Cause::Deadline);
        }
        if matches!(self.step, Step::Begin) && self.params.wait_secs == 0 {
            return Cause::DeadlineUnsent;
        }
        let is_unsent = self.leave_backlog();
        let is_unanswered = self.params.wait_secs == 0
            || matches!(self.step, Step::Wait(_) | Step::Verify(..))
            || self.handle.as_ref().is_some_and(|handle| handle.is_stalled())
            || self.settle_position();
        self.cancel();
        if is_unsent {
            Cause::NotConnected(self.broker_ref.0.directory.route().error.clone())
        } else if is_unanswered {
            Cause::DeadlineUnanswered
        } else {
            Cause::Deadline
        }
    }
}
