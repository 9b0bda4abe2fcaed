//! A block: its start, its signals and its outcome.

use std::sync::{Arc, Weak};

use futures_util::FutureExt as _;

use super::error::ErrorInfo;
use super::handle::{Handle, Monitor};
use super::queue::{self, Queue};
use super::request::{Operation, Request};
use crate::operation::error::Cause;
use crate::{Kept, TicketError};

/// A scope of the user's code that holds the locks of a [`Handle`]. See [`Handle::begin`].
#[derive(Debug)]
pub struct Block {
    handle: Handle,
    monitor: Option<Monitor>,
}

impl Handle {
    /// Starts a block, like [`enter`](Self::enter). With `keep`, it [auto-renews](Self::keep) for that many seconds.
    /// With `signals`, it [subscribes](Monitor::subscribe) a queue under a tag. From then on, a `hold` cannot be detached.
    ///
    /// # Errors
    /// Those of `enter`, and those of `keep`, after which the caller must [exit](Self::exit) or
    /// [undo the acquire](Self::abandon).
    pub fn begin(&self, keep: Option<f64>, signals: Option<(&Queue, u64)>) -> Result<Block, ErrorInfo> {
        self.enter()?;
        self.require_outcome();
        let monitor = match keep {
            Some(up_to) => Some(self.keep(up_to)?),
            // Without a monitor, a block that ends just before its expiry still releases the lock.
            None => (self.is_hold() || signals.is_some()).then(|| self.monitor()).transpose()?,
        };
        if let (Some(monitor), Some((queue, tag))) = (&monitor, signals) {
            monitor.subscribe(queue, tag);
        }
        Ok(Block { handle: self.clone(), monitor })
    }
}

impl Block {
    /// The locks.
    #[must_use]
    pub const fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The monitor of a `hold`, or of a block with `keep` or `signals`. Its checks read the clock.
    #[must_use]
    pub const fn monitor(&self) -> Option<&Monitor> {
        self.monitor.as_ref()
    }

    /// Ends the block, like [`Handle::exit`]. Call it once, also if the block has released its locks itself: a
    /// `hold` then reports the outcome of that release, which can be the only sign of a loss.
    pub fn end(&self) -> Request {
        self.unless_released(self.handle.exit())
    }

    /// Returns the outcome of a `hold` whose call returns before its [end](Self::end); see [`Handle::confirm`].
    pub fn confirm(&self) -> Request {
        self.unless_released(self.handle.confirm())
    }

    fn unless_released(&self, request: Request) -> Request {
        let error = match request.validate() {
            Ok(request) => return request,
            Err(error) => error,
        };
        let kept = self.monitor.as_ref().filter(|_| self.handle.is_hold()).and_then(|it| it.kept.get());
        let Some(kept) = kept.filter(|_| error.is_released()).map(Kept::loss_only) else {
            return error.into();
        };
        let (release, lock) = (self.handle.early_release(), self.handle.first().clone());
        let mut outcome = Box::pin(async move {
            let revealed = if let Some(release) = release { *release.wait().await } else { None };
            let lost = |reason| Cause::Lost(reason).for_token(&lock.key, lock.token);
            revealed.or_else(|| kept.loss_reason()).map(lost).map_or(Ok::<_, TicketError>(()), Err)
        });
        // A known outcome must not depend on the client thread, which may have exited since.
        match (&mut outcome).now_or_never() {
            Some(Ok(())) => Request::done(),
            Some(Err(error)) => ErrorInfo::from(error).into(),
            None => Request::new(|| Ok((Arc::clone(self.handle.core()), Operation::Confirm(outcome)))),
        }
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
            if !stop.has_ended() {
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
        if !self.loss.has_ended() || self.loss.is_lost() {
            self.signal();
        }
    }
}
