//! Completion notification through a file descriptor, for Ruby.
//!
//! Ruby runs one thread at a time under its global VM lock (GVL). A blocking call would stall all other
//! Ruby threads, and a callback from the I/O thread, which futures require, would block all connections
//! on the GVL. Instead, each request has a pipe that receives one byte on completion. Ruby waits on it as
//! on any socket, so other threads, timeouts, signals and fiber schedulers keep working.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use ticketing::embed::{Embedded, Submission};

use crate::acquire::{Acquire, Place};
use crate::acquire_all::AcquireAll;
use crate::acquire_task::AcquireTask;
use crate::broker::TicketBroker;
use crate::error::{Failure, TicketError};
use crate::held::Held;
use crate::kept::Kept;
use crate::process::ForkGuard;
use crate::ticket::Ticket;
use crate::tickets::Tickets;
use crate::waker::PipeWaker;

/// A pending request that signals its completion through a file descriptor.
#[derive(Debug, uniffi::Object)]
pub struct Pending(ForkGuard<Call>);

#[derive(Debug)]
pub(crate) struct Call {
    /// `None` once closed. This is the only lasting strong reference, so the descriptors are closed
    /// without waiting for garbage collection.
    waker: Mutex<Option<Arc<PipeWaker>>>,
    answer: Arc<Mutex<Option<Result<Answer, TicketError>>>>,
    /// Set for a wait-only request, which `close` cancels.
    watch: OnceLock<Submission>,
}

/// The result of a request.
#[derive(Clone, Debug, uniffi::Enum)]
pub enum Answer {
    /// The request succeeded.
    Done,
    /// The result of a queue position query.
    Placed {
        /// The queue position.
        place: Place,
    },
    /// The result of verifying an acquire.
    Verified {
        /// Whether the lock is held.
        held: bool,
    },
    /// An auto-renewed lock was released or lost.
    Ended {
        /// Whether the lock was lost rather than released.
        lost: bool,
    },
    /// A multi-lock renewal or release failed for more than one lock.
    Failed {
        /// One error per failed lock, the most important first.
        errors: Vec<TicketError>,
    },
}

#[uniffi::export]
impl Pending {
    /// Returns a file descriptor that becomes readable when the request completes.
    ///
    /// It is valid until this object is closed. Do not read from it or close it directly.
    pub fn descriptor(&self) -> Result<i32, TicketError> {
        let waker = lock(&self.0.get()?.waker);
        let closed = || TicketError::invalid("this request is closed");
        Ok(waker.as_ref().ok_or_else(closed)?.descriptor())
    }

    /// Returns the result of the completed request.
    pub fn answer(&self) -> Result<Answer, TicketError> {
        let answer = lock(&self.0.get()?.answer).clone();
        answer.unwrap_or_else(|| Err(TicketError::invalid("the request is still pending")))
    }

    /// Closes the file descriptor. The request continues in the background.
    pub fn close(&self) -> Result<(), TicketError> {
        let call = self.0.get()?;
        drop(lock(&call.waker).take());
        if let Some(watch) = call.watch.get() {
            watch.cancel();
        }
        Ok(())
    }
}

impl Pending {
    /// Also returns the waker to notify once the result is available.
    fn new(answer: Option<Result<Answer, TicketError>>, waker: PipeWaker) -> (Arc<Self>, Weak<PipeWaker>) {
        let waker = Arc::new(waker);
        let weak = Arc::downgrade(&waker);
        let call = Call {
            waker: Mutex::new(Some(waker)),
            answer: Arc::new(Mutex::new(answer)),
            watch: OnceLock::new(),
        };
        (Arc::new(Self(ForkGuard::new(call))), weak)
    }

    fn begin<F>(embedded: &Embedded, future: F) -> Result<Arc<Self>, TicketError>
    where
        F: Future<Output = Result<Answer, TicketError>> + Send + 'static,
    {
        Self::begin_or(embedded, future, Err)
    }

    /// `otherwise` produces the result if the client shut down before the request started.
    fn begin_or<F, O>(embedded: &Embedded, future: F, otherwise: O) -> Result<Arc<Self>, TicketError>
    where
        F: Future<Output = Result<Answer, TicketError>> + Send + 'static,
        O: FnOnce(TicketError) -> Result<Answer, TicketError> + Send + 'static,
    {
        Self::submit(embedded, future, otherwise).map(|(pending, _)| pending)
    }

    /// Starts a wait-only request, which is cancelled when this object is closed.
    fn watch<F, O>(embedded: &Embedded, future: F, otherwise: O) -> Result<Arc<Self>, TicketError>
    where
        F: Future<Output = Result<Answer, TicketError>> + Send + 'static,
        O: FnOnce(TicketError) -> Result<Answer, TicketError> + Send + 'static,
    {
        let (pending, submission) = Self::submit(embedded, future, otherwise)?;
        // Cannot fail: the cell was just created.
        let _ = pending.0.get()?.watch.set(submission);
        Ok(pending)
    }

    fn submit<F, O>(
        embedded: &Embedded,
        future: F,
        otherwise: O,
    ) -> Result<(Arc<Self>, Submission), TicketError>
    where
        F: Future<Output = Result<Answer, TicketError>> + Send + 'static,
        O: FnOnce(TicketError) -> Result<Answer, TicketError> + Send + 'static,
    {
        let (pending, waker) = Self::new(None, PipeWaker::new()?);
        let slot = Arc::clone(&pending.0.get()?.answer);
        let submission = embedded.submit(future, move |answer| {
            *lock(&slot) = Some(answer.unwrap_or_else(|| otherwise(TicketError::no_result())));
            PipeWaker::wake(&waker);
        });
        Ok((pending, submission))
    }
}

/// Ignores poisoning: a panic cannot leave this state inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[uniffi::export]
impl TicketBroker {
    /// Starts `release` without waiting for it.
    pub fn begin_release(self: Arc<Self>, key: String, token: u64) -> Result<Arc<Pending>, TicketError> {
        let broker = Arc::clone(&self);
        Pending::begin(
            self.embedded()?,
            async move { broker.release(key, token).await.map(|()| Answer::Done) },
        )
    }

    /// Starts `wait_ready` without waiting for it.
    pub fn begin_wait_ready(self: Arc<Self>, timeout: f64) -> Result<Arc<Pending>, TicketError> {
        let broker = Arc::clone(&self);
        Pending::begin(
            self.embedded()?,
            async move { broker.wait_ready(timeout).await.map(|()| Answer::Done) },
        )
    }

    /// Starts `shutdown` without waiting for it.
    pub fn begin_shutdown(self: Arc<Self>) -> Result<Arc<Pending>, TicketError> {
        let broker = Arc::clone(&self);
        let closing = async move { broker.shutdown().await.map(|()| Answer::Done) };
        Pending::begin_or(self.embedded()?, closing, |error| {
            // A client that is already closed counts as success.
            if matches!(error, TicketError::Closed { .. }) { Ok(Answer::Done) } else { Err(error) }
        })
    }
}

#[uniffi::export]
impl Acquire {
    /// Starts `join` without waiting for it.
    pub fn begin_join(&self) -> Result<Arc<Pending>, TicketError> {
        self.task()?.begin_join()
    }

    /// Starts `place` without waiting for it.
    pub fn begin_place(self: Arc<Self>) -> Result<Arc<Pending>, TicketError> {
        let acquire = Arc::clone(&self);
        Pending::begin(&self.task()?.embedded, async move {
            acquire.place().await.map(|place| Answer::Placed { place })
        })
    }

    /// Starts `verify` without waiting for it.
    pub fn begin_verify(&self, timeout: f64) -> Result<Arc<Pending>, TicketError> {
        self.task()?.begin_verify(timeout)
    }
}

#[uniffi::export]
impl AcquireAll {
    /// Starts `join` without waiting for it.
    pub fn begin_join(&self) -> Result<Arc<Pending>, TicketError> {
        self.task()?.begin_join()
    }

    /// Starts `verify` without waiting for it. Verification never results in held locks.
    pub fn begin_verify(&self, timeout: f64) -> Result<Arc<Pending>, TicketError> {
        self.task()?.begin_verify(timeout)
    }
}

impl AcquireTask {
    fn begin_join(&self) -> Result<Arc<Pending>, TicketError> {
        let (pending, waker) = Pending::new(Some(Ok(Answer::Done)), PipeWaker::new()?);
        self.state.wake_on_completion(waker);
        Ok(pending)
    }

    fn begin_verify(&self, timeout: f64) -> Result<Arc<Pending>, TicketError> {
        let state = Arc::clone(&self.state);
        Pending::begin(&self.embedded, async move {
            state.verify(timeout).await.map(|held| Answer::Verified { held })
        })
    }
}

#[uniffi::export]
impl Kept {
    /// Starts `lost` without waiting for it.
    pub fn begin_lost(&self) -> Result<Arc<Pending>, TicketError> {
        let watched = self.watched()?;
        let kept = watched.kept.clone();
        let end = async move { Ok(Answer::Ended { lost: kept.lost().await }) };
        // Renewal stops when the client shuts down, so the lock counts as lost.
        Pending::watch(&watched.embedded, end, |_| Ok(Answer::Ended { lost: true }))
    }
}

#[uniffi::export]
impl Ticket {
    /// Starts `renew` without waiting for it.
    pub fn begin_renew(&self, lease: f64) -> Result<Arc<Pending>, TicketError> {
        self.0.begin_renew(lease)
    }

    /// Starts `release` without waiting for it.
    pub fn begin_release(&self) -> Result<Arc<Pending>, TicketError> {
        self.0.begin_release()
    }
}

#[uniffi::export]
impl Tickets {
    /// Starts `renew` without waiting for it.
    pub fn begin_renew(&self, lease: f64) -> Result<Arc<Pending>, TicketError> {
        self.held.begin_renew(lease)
    }

    /// Starts `release` without waiting for it.
    pub fn begin_release(&self) -> Result<Arc<Pending>, TicketError> {
        self.held.begin_release()
    }
}

impl Held {
    fn begin_renew(self: &Arc<Self>, lease: f64) -> Result<Arc<Pending>, TicketError> {
        let held = Arc::clone(self);
        Pending::begin(self.embedded()?, async move { answer(held.renew(lease).await) })
    }

    fn begin_release(self: &Arc<Self>) -> Result<Arc<Pending>, TicketError> {
        let held = Arc::clone(self);
        Pending::begin(self.embedded()?, async move { answer(held.release().await) })
    }
}

fn answer(outcome: Result<(), Failure>) -> Result<Answer, TicketError> {
    match outcome {
        Ok(()) => Ok(Answer::Done),
        Err(Failure { first, others }) if others.is_empty() => Err(first),
        Err(Failure { first, others }) => {
            Ok(Answer::Failed { errors: std::iter::once(first).chain(others).collect() })
        }
    }
}
