//! The signals of a [`Handle`], and the end of its block.

use std::sync::{Arc, Weak};

use futures_util::FutureExt as _;

use super::error::ErrorInfo;
use super::handle::{Handle, Monitor, affected};
use super::lock_info::describe;
use super::queue::{self, Event, Queue};
use super::request::{Operation, Request};
use crate::lease::holder::Holder;
use crate::state::lifecycle::{EndKind, Lifecycle, Loss, NotEnded, Signal};
use crate::types::message::Message;
use crate::{ErrorKind, Kept, LossReason};

/// How the user's code has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// It returned normally.
    Returned,
    /// It raised an error, which takes precedence over the outcome. Its threads get a stop request.
    Failed,
    /// The block's own signal interrupted it, so the outcome is always an error.
    Cancelled,
}

impl Handle {
    /// Reports a stop request and a loss to `queue`, each as an [`Event::Signal`] under `tag`.
    /// A release reports nothing, so there is nothing to withdraw.
    ///
    /// # Errors
    /// Those of [`signal`](Self::signal).
    pub fn subscribe(&self, queue: &Queue, tag: u64) -> Result<(), ErrorInfo> {
        self.subscribe_weakly(Arc::downgrade(&queue.0), tag)
    }

    pub(super) fn subscribe_weakly(&self, queue: Weak<queue::Inner>, tag: u64) -> Result<(), ErrorInfo> {
        let holder = self.watched()?;
        let subscriber =
            Subscriber { loss: Kept { is_loss_only: true, ..Kept::new(holder.clone()) }, queue, tag };
        holder.before_signal(Box::new(move || {
            if !subscriber.loss.is_lost_or_released() {
                Arc::clone(&subscriber.loss.holder.shared).spawn(subscriber.run());
            }
        }));
        Ok(())
    }

    /// The [loss](Monitor::loss) that the [signal](Self::signal) reports, or the error of its first use.
    #[must_use]
    pub fn loss(&self, is_loss_only: bool) -> Option<ErrorInfo> {
        // Most checks find no signal, and need no monitor.
        if self.watched().is_ok_and(|holder| holder.observe(|it| it.signal(is_loss_only)).is_none()) {
            return None;
        }
        self.signal().map_or_else(Some, |it| if is_loss_only { it.loss_only().loss() } else { it.loss() })
    }

    /// [Waits](Monitor::lost) for the [signal](Self::signal).
    pub fn lost(&self, is_loss_only: bool) -> Request {
        self.signal()
            .map_or_else(Request::from, |it| if is_loss_only { it.loss_only().lost() } else { it.lost() })
    }

    /// Whether there was a stop request, a loss or the release.
    #[must_use]
    pub fn should_stop(&self) -> bool {
        self.signal().ok().is_none_or(Monitor::should_stop)
    }

    /// A loss that the signal has missed, because only the release has revealed it.
    #[must_use]
    pub fn revealed_loss(&self) -> Option<LossReason> {
        Some(self.read(Lifecycle::revealed_loss)??.reason)
    }

    /// Whether the locks have ended for good, and neither a signal nor a further [`end`](Self::end) has anything to
    /// report. A binding can then drop the handle, although the program still has its ticket.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.read(|it| {
            // A block that has released its locks after a stop request can still end as cancelled.
            let may_be_cancelled = it.is_stop_requested() && it.end_kind() != Some(EndKind::Exit);
            it.has_ended() && it.loss().or(it.outcome()).is_none() && !may_be_cancelled
        }) == Some(true)
    }

    /// Releases the locks; see [`Ticket::release`](crate::Ticket::release). A `hold` reports a loss as its last
    /// [`end`](Self::end) does, but also fails if the release is unconfirmed. The handle stops owning the locks
    /// immediately, and dropping the request releases them in the background.
    pub fn release(&self) -> Request {
        match self.end_locks(EndKind::Release) {
            Ok(end) => self.request(Operation::End(end)),
            Err(why) => self.not_ended(why).into(),
        }
    }

    /// Closes a scope. The last one releases the locks, or leaves them to expire after a loss. The result is `NotHeld`
    /// if, and only if, they were lost; the client logs any other failure.
    ///
    /// Call it also if the block has released or detached its locks, because that release can be the only sign of a loss.
    pub fn end(&self, ending: Ending) -> Request {
        if ending == Ending::Failed && self.scopes() <= 1 {
            self.request_stop();
        }
        let cancellation = (ending == Ending::Cancelled)
            .then(|| self.cancellation(describe(self.locks()), self.final_loss()));
        let request = match self.end_locks(EndKind::Exit) {
            Ok(end) => self.request(Operation::End(end)),
            Err(_) => self.outcome(),
        };
        match cancellation {
            Some(cancellation) => request.map(|outcome| outcome.and(Err(cancellation))),
            None => request,
        }
    }

    /// Returns the outcome of a [cancelled](Ending::Cancelled) block whose threads can delay its [end](Self::end).
    /// After a loss, the leases are left to expire, because those threads may use the rest of them. `name`
    /// starts the message, and quotes the keys as the language does.
    #[must_use]
    pub fn cancel(&self, name: String) -> ErrorInfo {
        self.cancellation(name, self.final_loss().inspect(|_| self.let_expire()))
    }

    /// Returns the outcome of a block whose call returns before its [end](Self::end), because other work still uses the
    /// locks. It fails if, and only if, they were lost.
    pub fn outcome(&self) -> Request {
        match self.owned().map(|locks| locks.holder().clone()) {
            Ok(holder) if self.is_hold() => {
                self.request(Operation::Outcome(holder.clone(), holder.confirm().boxed()))
            }
            Ok(holder) => reported(&holder, holder.update(Lifecycle::block_loss)),
            Err(_) => self.outcome_of_early_release(),
        }
    }

    /// It is `NotHeld` after a stop request too, because `Closed` would mean that the block never ran.
    fn cancellation(&self, name: String, loss: Option<Loss>) -> ErrorInfo {
        let locks = affected(self.locks(), self.holder().ok().zip(loss));
        let reason = loss.map_or(LossReason::Closed, |loss| loss.reason);
        let name = if locks.len() == self.locks().len() { name } else { describe(&locks) };
        let cause = if loss.is_some() { " was lost, and" } else { ":" };
        let message =
            Message::from(name + cause + " its block was cancelled: ").append(&self.explain(reason));
        ErrorInfo::of_ticket(ErrorKind::NotHeld, message, locks.first(), !self.is_set(), Some(reason))
    }

    /// What the loss-only signal reports.
    fn final_loss(&self) -> Option<Loss> {
        let Ok(monitor) = self.signal() else { return self.read(Lifecycle::outcome)? };
        if let Signal::Lost(loss) = monitor.kept.get()?.loss_only().signal()? { Some(loss) } else { None }
    }

    /// The outcome of a block whose locks have already ended.
    fn outcome_of_early_release(&self) -> Request {
        let is_left_to_expire = self.read(Lifecycle::end_kind) == Some(Some(EndKind::LetExpire));
        let Some(holder) = self.holder().ok().filter(|_| !is_left_to_expire) else {
            return self.not_ended(NotEnded::NotOwned).into();
        };
        if !self.needs_outcome() {
            return Request::done();
        }
        if holder.acquisition.read(Lifecycle::has_ended) {
            return reported(holder, holder.acquisition.read(Lifecycle::outcome));
        }
        self.request(Operation::Outcome(holder.clone(), holder.clone().final_outcome().boxed()))
    }
}

/// A known outcome must not depend on the client thread, which may have exited since.
fn reported(holder: &Holder, loss: Option<Loss>) -> Request {
    holder.report(loss).map_or_else(|error| ErrorInfo::from(error).into(), |()| Request::done())
}

/// Reports the loss when it is dropped, so that it also does if the client thread has exited.
struct Subscriber {
    loss: Kept,
    queue: Weak<queue::Inner>,
    tag: u64,
}

impl Subscriber {
    async fn run(self) {
        let stop = Kept::new(self.loss.holder.clone());
        if stop.lost().await && !self.loss.is_lost() {
            self.signal();
        }
        self.loss.lost().await;
    }

    fn signal(&self) {
        if let Some(queue) = self.queue.upgrade() {
            queue.report(Event::Signal { tag: self.tag });
        }
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        if !self.loss.is_lost_or_released() || self.loss.is_lost() {
            self.signal();
        }
    }
}
