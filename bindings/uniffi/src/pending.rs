//! Waiting for a file descriptor: for Ruby.
//!
//! Ruby runs one thread at a time, and whoever calls into it waits for its lock. A blocking
//! call would stop every other thread of Ruby; a call back from the broker's thread, as futures
//! need it, would make all its connections wait for Ruby. So each request has a pipe: one
//! byte comes when it is over, and Ruby waits for that as it waits for any socket, so that its
//! other threads run, and time-outs, signals and fiber schedulers work.

use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

use ticketing::embed::{Embedded, Submission};

use crate::acquire::{Acquire, Place};
use crate::acquire_all::AcquireAll;
use crate::begun::Begun;
use crate::bell::Bell;
use crate::broker::TicketBroker;
use crate::error::{Failure, TicketError};
use crate::held::Held;
use crate::kept::Kept;
use crate::process::Own;
use crate::ticket::Ticket;
use crate::tickets::Tickets;

/// A request under way, which can be waited for with a file descriptor.
#[derive(Debug, uniffi::Object)]
pub struct Pending(Own<Call>);

#[derive(Debug)]
pub(crate) struct Call {
    /// Until it is closed. Here alone, so that no descriptor waits for a collector.
    bell: Mutex<Option<Arc<Bell>>>,
    answer: Arc<Mutex<Option<Result<Answer, TicketError>>>>,
    /// Of a request that is nothing but waiting: it ends with whoever waits.
    watch: OnceLock<Submission>,
}

/// What a request came to.
#[derive(Clone, Debug, uniffi::Enum)]
pub enum Answer {
    /// It is done.
    Done,
    /// Where the acquire stands in its queue.
    Placed {
        /// The place in the queue.
        place: Place,
    },
    /// How an acquire that was verified stands.
    Verified {
        /// Whether the lock is held after all.
        held: bool,
    },
    /// How a lock ended that was kept.
    Ended {
        /// Whether it was lost, and not given back.
        lost: bool,
    },
    /// Several locks were to be renewed or released, and more than one of them failed.
    Failed {
        /// What went wrong with each; what matters most comes first.
        errors: Vec<TicketError>,
    },
}

#[uniffi::export]
impl Pending {
    /// The file descriptor that can be read as soon as the request is over. It lives until
    /// this object is closed, and is neither to be read from nor to be closed by itself.
    pub fn descriptor(&self) -> Result<i32, TicketError> {
        let bell = lock(&self.0.get()?.bell);
        let closed = || TicketError::invalid("this request is closed");
        Ok(bell.as_ref().ok_or_else(closed)?.descriptor())
    }

    /// What the request came to, once it is over.
    pub fn answer(&self) -> Result<Answer, TicketError> {
        let answer = lock(&self.0.get()?.answer).clone();
        answer.unwrap_or_else(|| Err(TicketError::invalid("the request is still pending")))
    }

    /// Closes the file descriptor. The request goes on.
    pub fn close(&self) -> Result<(), TicketError> {
        let call = self.0.get()?;
        drop(lock(&call.bell).take());
        if let Some(watch) = call.watch.get() {
            watch.cancel();
        }
        Ok(())
    }
}

impl Pending {
    /// Rung by whoever has the answer, or knows that it is there.
    fn new(answer: Option<Result<Answer, TicketError>>, bell: Bell) -> (Arc<Self>, Weak<Bell>) {
        let bell = Arc::new(bell);
        let ring = Arc::downgrade(&bell);
        let call = Call {
            bell: Mutex::new(Some(bell)),
            answer: Arc::new(Mutex::new(answer)),
            watch: OnceLock::new(),
        };
        (Arc::new(Self(Own::new(call))), ring)
    }

    fn begin<F>(embedded: &Embedded, future: F) -> Result<Arc<Self>, TicketError>
    where
        F: Future<Output = Result<Answer, TicketError>> + Send + 'static,
    {
        Self::begin_or(embedded, future, Err)
    }

    /// `otherwise` makes the answer if the broker ended before the request began.
    fn begin_or<F, O>(embedded: &Embedded, future: F, otherwise: O) -> Result<Arc<Self>, TicketError>
    where
        F: Future<Output = Result<Answer, TicketError>> + Send + 'static,
        O: FnOnce(TicketError) -> Result<Answer, TicketError> + Send + 'static,
    {
        Self::submit(embedded, future, otherwise).map(|(pending, _)| pending)
    }

    /// Begins what does nothing but wait, and ends when this object is closed.
    fn watch<F, O>(embedded: &Embedded, future: F, otherwise: O) -> Result<Arc<Self>, TicketError>
    where
        F: Future<Output = Result<Answer, TicketError>> + Send + 'static,
        O: FnOnce(TicketError) -> Result<Answer, TicketError> + Send + 'static,
    {
        let (pending, submission) = Self::submit(embedded, future, otherwise)?;
        // It is the first one.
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
        let (pending, bell) = Self::new(None, Bell::new()?);
        let told = Arc::clone(&pending.0.get()?.answer);
        let submission = embedded.submit(future, move |answer| {
            *lock(&told) = Some(answer.unwrap_or_else(|| otherwise(TicketError::of_nothing())));
            Bell::ring(&bell);
        });
        Ok((pending, submission))
    }
}

/// Nothing here is left half done by a panic.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[uniffi::export]
impl TicketBroker {
    /// Begins what `release` does.
    pub fn begin_release(self: Arc<Self>, key: String, token: u64) -> Result<Arc<Pending>, TicketError> {
        let broker = Arc::clone(&self);
        Pending::begin(
            self.embedded()?,
            async move { broker.release(key, token).await.map(|()| Answer::Done) },
        )
    }

    /// Begins what `wait_ready` does.
    pub fn begin_wait_ready(self: Arc<Self>, timeout: f64) -> Result<Arc<Pending>, TicketError> {
        let broker = Arc::clone(&self);
        Pending::begin(
            self.embedded()?,
            async move { broker.wait_ready(timeout).await.map(|()| Answer::Done) },
        )
    }

    /// Begins what `shutdown` does.
    pub fn begin_shutdown(self: Arc<Self>) -> Result<Arc<Pending>, TicketError> {
        let broker = Arc::clone(&self);
        let closing = async move { broker.shutdown().await.map(|()| Answer::Done) };
        Pending::begin_or(self.embedded()?, closing, |error| {
            // Then it is done.
            if matches!(error, TicketError::Closed { .. }) { Ok(Answer::Done) } else { Err(error) }
        })
    }
}

#[uniffi::export]
impl Acquire {
    /// Begins what `join` does.
    pub fn begin_join(&self) -> Result<Arc<Pending>, TicketError> {
        self.begun()?.begin_join()
    }

    /// Begins what `place` does.
    pub fn begin_place(self: Arc<Self>) -> Result<Arc<Pending>, TicketError> {
        let acquire = Arc::clone(&self);
        Pending::begin(&self.begun()?.embedded, async move {
            acquire.place().await.map(|place| Answer::Placed { place })
        })
    }

    /// Begins what `verify` does.
    pub fn begin_verify(&self, timeout: f64) -> Result<Arc<Pending>, TicketError> {
        self.begun()?.begin_verify(timeout)
    }
}

#[uniffi::export]
impl AcquireAll {
    /// Begins what `join` does.
    pub fn begin_join(&self) -> Result<Arc<Pending>, TicketError> {
        self.begun()?.begin_join()
    }

    /// Begins what `verify` does. None of the locks is ever held after it.
    pub fn begin_verify(&self, timeout: f64) -> Result<Arc<Pending>, TicketError> {
        self.begun()?.begin_verify(timeout)
    }
}

impl Begun {
    fn begin_join(&self) -> Result<Arc<Pending>, TicketError> {
        let (pending, bell) = Pending::new(Some(Ok(Answer::Done)), Bell::new()?);
        self.course.ring_at_end(bell);
        Ok(pending)
    }

    fn begin_verify(&self, timeout: f64) -> Result<Arc<Pending>, TicketError> {
        let course = Arc::clone(&self.course);
        Pending::begin(&self.embedded, async move {
            course.verify(timeout).await.map(|held| Answer::Verified { held })
        })
    }
}

#[uniffi::export]
impl Kept {
    /// Begins what `lost` does.
    pub fn begin_lost(&self) -> Result<Arc<Pending>, TicketError> {
        let watched = self.watched()?;
        let kept = watched.kept.clone();
        let end = async move { Ok(Answer::Ended { lost: kept.lost().await }) };
        // Nobody renews a lease any more when the broker has ended.
        Pending::watch(&watched.embedded, end, |_| Ok(Answer::Ended { lost: true }))
    }
}

#[uniffi::export]
impl Ticket {
    /// Begins what `renew` does.
    pub fn begin_renew(&self, lease: f64) -> Result<Arc<Pending>, TicketError> {
        self.0.begin_renew(lease)
    }

    /// Begins what `release` does.
    pub fn begin_release(&self) -> Result<Arc<Pending>, TicketError> {
        self.0.begin_release()
    }
}

#[uniffi::export]
impl Tickets {
    /// Begins what `renew` does.
    pub fn begin_renew(&self, lease: f64) -> Result<Arc<Pending>, TicketError> {
        self.held.begin_renew(lease)
    }

    /// Begins what `release` does.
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
