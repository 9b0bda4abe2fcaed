//! The block of a [`hold`](crate::TicketBroker::hold) in Rust.

use std::future::poll_fn;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use crate::config::options::HoldOptions;
use crate::lease::monitor::Kept;
use crate::lock::locks::Locks;
use crate::lock::ticket::Ticket;
use crate::operation::error::{Cause, TicketError};
use crate::state::lifecycle::EndKind;

/// The locks of a running [`hold`](crate::TicketBroker::hold).
///
/// Cheap to clone. The locks stay held and auto-renewed while any clone exists, so give one to each task or thread
/// that does protected work. If the call returns or is cancelled first, those clones get a stop request.
#[derive(Clone, Debug)]
pub struct Block(Arc<Locks>);

impl Block {
    /// The fencing token. For several locks, use [`tickets`](Self::tickets).
    #[must_use]
    pub fn token(&self) -> u64 {
        self.ticket().token()
    }

    /// The underlying lock, or the first of several.
    pub fn ticket(&self) -> &Ticket {
        self.0.first()
    }

    /// The underlying locks, in bytewise key order.
    pub fn tickets(&self) -> &[Ticket] {
        self.0.tickets()
    }

    /// Returns a handle with which other tasks can wait for a stop request or a loss.
    #[must_use]
    pub fn monitor(&self) -> Kept {
        self.0.holder().monitor()
    }

    /// Whether a stop was requested or the lock is lost. Work on a thread checks this between steps.
    #[must_use]
    pub fn should_stop(&self) -> bool {
        self.monitor().should_stop()
    }
}

/// A [`hold`](crate::TicketBroker::hold) without a closure. See [`hold_guard`](crate::TicketBroker::hold_guard).
///
/// It dereferences to its [`Block`], which has the token and the signals. Dropping it, as a cancellation or a panic
/// does, requests a stop and releases the locks in the background. Only [`exit`](Self::exit) and
/// [`release`](Self::release) report a loss.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock immediately"]
pub struct HoldGuard {
    /// Declared first, so that the signal precedes the release.
    stop: StopOnDrop,
    block: Block,
}

impl Deref for HoldGuard {
    type Target = Block;

    fn deref(&self) -> &Block {
        &self.block
    }
}

#[derive(Debug)]
struct StopOnDrop(Kept);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.request_stop();
    }
}

impl HoldGuard {
    /// Starts the block of acquired locks.
    pub(crate) async fn enter(locks: Locks, options: HoldOptions) -> Result<Self, TicketError> {
        let monitor = locks.start(options.keep.map(Into::into), options.hold_at_least).await?;
        Ok(Self { stop: StopOnDrop(monitor), block: Block(Arc::new(locks)) })
    }

    /// Runs the work until it completes or is signalled, and ends the block.
    pub(crate) async fn run<F: Future>(
        self,
        work: impl FnOnce(Block) -> F,
    ) -> Result<F::Output, TicketError> {
        let monitor = &self.stop.0;
        let output = {
            let (mut work, mut signal) = (pin!(work(self.block.clone())), pin!(monitor.lost()));
            poll_fn(|cx| {
                // The clock comes first, because the process may have been paused.
                if monitor.should_stop() {
                    return Poll::Ready(None);
                }
                match work.as_mut().poll(cx) {
                    Poll::Ready(output) => Poll::Ready(Some(output)),
                    Poll::Pending => signal.as_mut().poll(cx).map(|_| None),
                }
            })
            .await
        };
        let output = output.ok_or_else(|| self.block.ticket().lease.error(Cause::Stopped));
        self.exit().await.and(output)
    }

    /// Ends the hold as the end of a block does, and releases its locks. If clones of the [`Block`] exist, they get a
    /// stop request, and the last of them releases the locks. If the future is dropped, the release continues in the
    /// background.
    ///
    /// # Errors
    /// `NotHeld`, with a [reason](TicketError::loss_reason), if a lock was lost. A release that fails for another
    /// reason is logged as a warning.
    pub async fn exit(self) -> Result<(), TicketError> {
        self.end(EndKind::Exit).await
    }

    /// Like [`exit`](Self::exit), but succeeds only if the server has confirmed the release.
    ///
    /// # Errors
    /// - `NotHeld`, with a [reason](TicketError::loss_reason): a lock was lost.
    /// - `ReleaseUnconfirmed`: there was no success response within 5 s, or a clone of the [`Block`] still holds the
    ///   locks. The work ran within its lease, so do not repeat it.
    /// - The other errors of [`Ticket::release`].
    pub async fn release(self) -> Result<(), TicketError> {
        self.end(EndKind::Release).await
    }

    async fn end(self, kind: EndKind) -> Result<(), TicketError> {
        let Self { stop, block } = self;
        let block = match Arc::try_unwrap(block.0) {
            Ok(locks) => return locks.first().end(kind).await,
            Err(shared) => Block(shared),
        };
        drop(stop);
        Box::pin(block.0.holder().clone().confirm()).await?;
        if kind == EndKind::Exit { Ok(()) } else { Err(block.ticket().lease.error(Cause::BlockInUse)) }
    }
}
