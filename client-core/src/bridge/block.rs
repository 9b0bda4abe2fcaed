//! A block: its start, its signals and its outcome.

use std::ops::Deref;
use std::sync::{Arc, OnceLock, Weak};

use futures_util::FutureExt as _;

use super::error::ErrorInfo;
use super::handle::{Handle, Monitor, affected};
use super::lock_info::describe;
use super::queue::{self, Queue};
use super::request::{Operation, Request};
use crate::lease::holder::Holder;
use crate::lock::ticket::start_error;
use crate::state::lifecycle::{EndKind, Lifecycle, Loss, NotEnded, Signal, Watcher};
use crate::types::message::Message;
use crate::{ErrorKind, Kept, LossReason};

/// The locks of a [`Handle`], as the user's code that holds them sees them. A binding needs no other object for a
/// ticket: the signals also work before [`begin`](Self::begin), and stay readable after [`end`](Self::end).
#[derive(Debug)]
pub struct Block {
    handle: Handle,
    /// Created on first use, so that methods can return references. They are views, without state of their own.
    block_signal: OnceLock<Monitor>,
    /// Supersedes the other, because auto-renewal can start after a loss of the unrenewed lease.
    keep_signal: OnceLock<Monitor>,
}

/// How the user's code has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ending {
    /// It returned normally.
    Returned,
    /// It raised an error, which takes precedence over the outcome.
    Failed,
    /// The block's own signal interrupted it, so the outcome is always an error.
    Cancelled,
}

impl From<Handle> for Block {
    fn from(handle: Handle) -> Self {
        Self { handle, block_signal: OnceLock::new(), keep_signal: OnceLock::new() }
    }
}

impl Deref for Block {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.handle
    }
}

impl Block {
    /// Starts the block, or a nested one, like [`Handle::enter`]. With `keep`, it [auto-renews](Self::auto_renew). With
    /// `signals`, it [subscribes](Monitor::subscribe) a queue under a tag. From then on, a `hold` cannot be detached.
    ///
    /// # Errors
    /// Those of `enter`, and those of `auto_renew`, after which the caller must [end](Self::end) the block or
    /// [undo the acquire](Handle::abandon).
    pub fn begin(&self, keep: Option<f64>, signals: Option<(&Queue, u64)>) -> Result<(), ErrorInfo> {
        self.unless_expired(Handle::enter)?;
        keep.map(|up_to| self.auto_renew(up_to)).transpose()?;
        if let Some((queue, tag)) = signals {
            self.signal()?.subscribe(queue, tag);
        }
        Ok(())
    }

    /// Like [`Handle::check`], but any unexpired lease passes, and so do locks that were released normally.
    ///
    /// # Errors
    /// `InsufficientLease` or `Closed`.
    pub fn check_expiry(&self) -> Result<(), ErrorInfo> {
        self.unless_expired(|it| if it.is_owned() && it.remaining() <= 0.0 { it.check() } else { Ok(()) })
    }

    /// Like [`Handle::keep`]. The monitor becomes the [signal](Self::signal).
    ///
    /// # Errors
    /// Those of that method.
    pub fn auto_renew(&self, up_to: f64) -> Result<&Monitor, ErrorInfo> {
        self.keep(up_to).map(|monitor| self.keep_signal.get_or_init(|| monitor))
    }

    /// Whether auto-renewal has started, even if it has ended since.
    #[must_use]
    pub fn is_auto_renewed(&self) -> bool {
        self.keep_signal.get().is_some() || self.needs_outcome() || self.is_elected()
    }

    /// The [warning](Monitor::warning) about the time limit of the auto-renewal.
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.keep_signal.get()?.warning()
    }

    /// The monitor of stop requests and losses. Its checks read the clock.
    ///
    /// # Errors
    /// On first use, those of [`Handle::monitor`].
    pub fn signal(&self) -> Result<&Monitor, ErrorInfo> {
        if let Some(monitor) = self.keep_signal.get().or_else(|| self.block_signal.get()) {
            return Ok(monitor);
        }
        let holder = self.holder()?;
        // A signal that was in use before the end stays readable.
        if !holder.acquisition.update(Lifecycle::watch) {
            return Err(self.not_ended(NotEnded::NotOwned));
        }
        Ok(self.block_signal.get_or_init(|| self.monitor_of(Kept::new(holder.clone(), Watcher::BLOCK))))
    }

    /// The [loss](Monitor::loss) that the [signal](Self::signal) reports, or the error of its first use.
    #[must_use]
    pub fn loss(&self, is_loss_only: bool) -> Option<ErrorInfo> {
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

    /// Like [`Handle::request_stop`], but also for threads that first check the signal after the release.
    pub fn stop(&self) {
        if !self.should_stop() {
            self.request_stop();
        }
    }

    /// A loss that the signal has missed, because only the release has revealed it.
    #[must_use]
    pub fn revealed_loss(&self) -> Option<LossReason> {
        Some(self.read(Lifecycle::revealed_loss)??.reason)
    }

    /// Ends the block, like [`Handle::exit`]. Call it once, also if the block has released its locks itself: a
    /// `hold` then reports the outcome of that release, which can be the only sign of a loss.
    pub fn end(&self, ending: Ending) -> Request {
        let cancellation = (ending == Ending::Cancelled)
            .then(|| self.cancellation(describe(self.locks()), self.final_loss()));
        let request =
            match self.end_locks(if ending == Ending::Returned { EndKind::Exit } else { EndKind::Fail }) {
                Err(NotEnded::NotOwned) => self.outcome_of_early_release(),
                end => self.exit_request(end),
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

    /// Returns the outcome of a `hold` whose call returns before its [end](Self::end); see [`Handle::confirm`].
    pub fn outcome(&self) -> Request {
        if self.is_owned() { self.confirm() } else { self.outcome_of_early_release() }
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

    /// A failed lease check releases the locks, so later ones repeat its error instead of `NotHeld`.
    fn unless_expired(&self, check: fn(&Handle) -> Result<(), ErrorInfo>) -> Result<(), ErrorInfo> {
        let result = check(self);
        let Some(locks) = self.local().ok().filter(|_| !self.is_owned()) else { return result };
        let error = locks.holder().update(|lifecycle, now| lifecycle.expired_unused(now.time));
        error.map_or(result, |error| Err(start_error(locks.tickets(), error).into()))
    }

    /// The outcome of a block whose locks have already ended. Only a `hold` has one.
    fn outcome_of_early_release(&self) -> Request {
        let has_outcome = |it: &Lifecycle| it.needs_outcome() && it.end_kind() != Some(EndKind::LetExpire);
        let Some(holder) = self.holder().ok().filter(|holder| holder.acquisition.read(has_outcome)) else {
            return self.not_ended(NotEnded::NotOwned).into();
        };
        if holder.acquisition.read(Lifecycle::has_ended) {
            // A known outcome must not depend on the client thread, which may have exited since.
            let outcome = holder.report(holder.acquisition.read(Lifecycle::outcome));
            return outcome.map_or_else(|error| ErrorInfo::from(error).into(), |()| Request::done());
        }
        let final_outcome = |it: &Lifecycle| it.has_ended().then(|| it.outcome());
        let wait = |holder: Holder| async move { holder.report(holder.wait_for(final_outcome).await) };
        self.request(Operation::Outcome(holder.clone(), wait(holder.clone()).boxed()))
    }
}

impl Monitor {
    /// Reports a stop request and a loss to `queue`, each as an [`Event::Signal`](super::Event::Signal) under `tag`.
    /// A release reports nothing, so there is nothing to withdraw.
    pub fn subscribe(&self, queue: &Queue, tag: u64) {
        let Some(kept) = self.kept.get() else { return };
        let subscriber = Subscriber { loss: kept.loss_only(), queue: Arc::downgrade(&queue.0), tag };
        let stop = kept.clone();
        kept.before_signal(Box::new(move || {
            if !stop.is_lost_or_released() {
                stop.clone().shared().spawn(subscriber.run(stop));
            }
        }));
    }
}

/// Reports the loss when it is dropped, so that it also does if the client thread has exited.
struct Subscriber {
    loss: Kept,
    queue: Weak<queue::Inner>,
    tag: u64,
}

impl Subscriber {
    async fn run(self, stop: Kept) {
        if stop.lost().await && !self.loss.is_lost() {
            self.signal();
        }
        self.loss.lost().await;
    }

    fn signal(&self) {
        if let Some(queue) = self.queue.upgrade() {
            queue.signal(self.tag);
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
