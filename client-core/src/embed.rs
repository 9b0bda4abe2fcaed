//! A broker with a thread of its own: what the clients of other languages, and
//! [`blocking`](crate::blocking), are built on.
//!
//! A language that has no Rust runtime starts an [`Embedded`] broker, submits
//! futures of its [`broker`](Embedded::broker), and is called back.
//!
//! ```
//! # let server = ticketing_test_support::Server::start(&[]);
//! # let address = server.addr().to_string();
//! use std::sync::mpsc;
//! use std::time::Duration;
//! use ticketing::TicketBroker;
//! use ticketing::embed::Embedded;
//!
//! let embedded = Embedded::start(TicketBroker::builder().address(address))?;
//! let second = Duration::from_secs(1);
//! let (told, outcome) = mpsc::channel();
//! embedded.submit(embedded.broker().acquire("seat:12", second, second), move |outcome| {
//!     let _ = told.send(outcome);
//! });
//! let ticket = outcome.recv()?.ok_or("the broker was closed")??;
//! assert_eq!(ticket.key(), "seat:12");
//! embedded.close();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod batch;
mod intake;
mod locks;

use std::future::Future;
use std::marker::PhantomData;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, mpsc};
use std::thread::{self, JoinHandle, ThreadId};

use futures_util::FutureExt as _;
use tokio::task::AbortHandle;

pub use self::batch::after_batch;
use self::intake::{Intake, WakePolicy};
pub use self::locks::Locks;
use crate::broker::{Phase, Shared};
use crate::connection_error::chain;
use crate::input::Invalid;
pub use crate::input::MULTI_LOCK_KEYS;
pub use crate::threads::{block_on, without_signals};
use crate::{Builder, Ticket, TicketBroker, TicketError};

/// A broker whose connections and submissions live on one thread of its own.
///
/// Cheap to clone; all clones are one. The thread ends with
/// [`close`](Embedded::close), or within seconds when the last clone, ticket
/// and submission is gone. No signal of the program reaches it.
#[derive(Clone, Debug)]
pub struct Embedded {
    broker: TicketBroker,
    thread: Arc<BrokerThread>,
}

#[derive(Debug)]
struct BrokerThread {
    id: ThreadId,
    thread: Mutex<Option<JoinHandle<()>>>,
    process: u32,
    /// How many submissions are under way.
    under_way: Arc<AtomicUsize>,
    intake: Arc<Intake<Job>>,
}

/// What is to be run on the broker's thread.
type Job = Box<dyn FnOnce(&Here) + Send>;

/// The broker's own thread, for a [job](Embedded::run) that runs there.
#[derive(Debug)]
pub struct Here {
    under_way: Arc<AtomicUsize>,
}

/// A future that was begun by a job.
#[derive(Clone, Debug)]
pub struct Begun(AbortHandle);

/// A future that was submitted.
#[derive(Clone, Debug)]
pub struct Submission {
    thread: Arc<BrokerThread>,
    /// Set when it has begun.
    task: Arc<OnceLock<AbortHandle>>,
}

/// What the thread tells when it has started.
type Started = Result<TicketBroker, TicketError>;

impl Embedded {
    /// Starts the thread. Returns at once and connects in the background.
    ///
    /// # Errors
    /// As [`Builder::build`]; and `InvalidInput` if the thread cannot be started.
    pub fn start(builder: Builder) -> Result<Self, TicketError> {
        let (answer, started) = mpsc::channel();
        let under_way = Arc::new(AtomicUsize::new(0));
        let intake = Arc::new(Intake::new());
        let (submissions, jobs) = (Arc::clone(&under_way), Arc::clone(&intake));
        let life = move || run(builder, &answer, &Here { under_way: submissions }, &jobs);
        let thread = thread::Builder::new().name("ticketing".to_owned());
        let thread = without_signals(|| thread.spawn(life)).map_err(Invalid::NoThread)?;
        // The thread answers first of all.
        let gone = |_| Invalid::NoThread(std::io::ErrorKind::BrokenPipe.into());
        let broker = started.recv().map_err(gone)??;
        let id = thread.thread().id();
        let (thread, process) = (Mutex::new(Some(thread)), std::process::id());
        let thread = BrokerThread { id, thread, process, under_way, intake };
        Ok(Self { broker, thread: Arc::new(thread) })
    }

    /// The broker. Its futures may be polled on any thread; this one's does their IO.
    #[must_use]
    pub fn broker(&self) -> &TicketBroker {
        &self.broker
    }

    /// Runs a future to its end on the broker's thread, then calls `done` there,
    /// exactly once: with its outcome, or with `None` if it was
    /// [cancelled](Submission::cancel) or the broker was closed before. A close
    /// lets what is under way come to its own end: whether an acquire was sent
    /// decides between `Closed` and `Indeterminate`.
    ///
    /// Neither may block: all connections wait meanwhile.
    pub fn submit<F, D>(&self, future: F, done: D) -> Submission
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        self.submit_by(future, done, WakePolicy::Now)
    }

    /// As [`submit`](Embedded::submit), for whoever submits more in a moment and calls
    /// [`wake`](Embedded::wake) then: reaching the broker's thread costs a system call. Without that call
    /// it begins all the same, within 2 ms.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # use std::sync::mpsc;
    /// # use std::time::Duration;
    /// # use ticketing::{TicketBroker, embed::Embedded};
    /// let embedded = Embedded::start(TicketBroker::builder().address(address))?;
    /// let (told, outcomes) = mpsc::channel();
    /// for seat in ["seat:12", "seat:13"] {
    ///     let told = told.clone();
    ///     let acquire = embedded.broker().acquire(seat, Duration::from_secs(1), Duration::from_secs(1));
    ///     embedded.submit_soon(acquire, move |outcome| drop(told.send(outcome)));
    /// }
    /// embedded.wake();
    /// assert!(outcomes.iter().take(2).all(|outcome| matches!(outcome, Some(Ok(_)))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn submit_soon<F, D>(&self, future: F, done: D) -> Submission
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        self.submit_by(future, done, WakePolicy::Soon)
    }

    /// Has the broker's thread begin what was [submitted](Embedded::submit_soon) for soon.
    pub fn wake(&self) {
        self.thread.intake.wake();
    }

    fn submit_by<F, D>(&self, future: F, done: D, ring: WakePolicy) -> Submission
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        let told = Told::new(&self.thread.under_way, done);
        let task = Arc::new(OnceLock::new());
        let begun = Arc::clone(&task);
        self.thread.intake.push(Box::new(move |_| _ = begun.set(spawn(future, told))), ring);
        Submission { thread: Arc::clone(&self.thread), task }
    }

    /// Runs a job on the broker's thread: for whoever has much to begin at once, since
    /// reaching that thread costs a system call. Jobs run in their order; one that comes after
    /// the end of the thread is dropped. It may not block either.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # use std::sync::mpsc;
    /// # use std::time::Duration;
    /// # use ticketing::{TicketBroker, embed::Embedded};
    /// let embedded = Embedded::start(TicketBroker::builder().address(address))?;
    /// let broker = embedded.broker().clone();
    /// let (told, outcomes) = mpsc::channel();
    /// embedded.run(move |here| {
    ///     for seat in ["seat:12", "seat:13"] {
    ///         let told = told.clone();
    ///         let acquire = broker.acquire(seat, Duration::from_secs(1), Duration::from_secs(1));
    ///         here.begin(acquire, move |outcome| drop(told.send(outcome)));
    ///     }
    /// });
    /// assert!(outcomes.iter().all(|outcome| matches!(outcome, Some(Ok(_)))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn run(&self, job: impl FnOnce(&Here) + Send + 'static) {
        self.thread.intake.push(Box::new(job), WakePolicy::Now);
    }

    /// Whether this is the broker's own thread, on which `done` is called and
    /// nothing may wait for the broker.
    #[must_use]
    pub fn is_own_thread(&self) -> bool {
        thread::current().id() == self.thread.id
    }

    /// Whether this process is a fork of the one that started the broker: its
    /// thread and its connections are not here, and no future of it will end.
    /// Such a broker, and what came of it, should be forgotten, not dropped.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.thread.is_inherited()
    }

    /// Ends the broker in order, its thread included; see [`TicketBroker::close`].
    /// On the broker's own thread it only begins that. In a [fork](Embedded::is_inherited) it
    /// does nothing: the locks are the parent's.
    pub fn close(&self) {
        if self.is_inherited() {
            return;
        }
        if self.is_own_thread() {
            self.broker.shared().directory.advance(Phase::Draining);
            return;
        }
        self.broker.shared().directory.advance(Phase::Draining);
        // Whoever comes second waits for the lock, and so for the end of the thread, too. No future is
        // waited for here: this must also do when the calling thread is at its end.
        let mut thread = self.thread.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread.take() {
            // If it panicked, that was its last act.
            let _ = thread.join();
        }
    }
}

impl BrokerThread {
    fn is_inherited(&self) -> bool {
        std::process::id() != self.process
    }
}

impl Here {
    /// A job that panics is lost by itself: the thread goes on, and what it has not begun is dropped.
    fn run(&self, job: Job) {
        let _ = panic::catch_unwind(AssertUnwindSafe(|| job(self)));
    }

    /// As [`Embedded::submit`], and at once.
    pub fn begin<F, D>(&self, future: F, done: D) -> Begun
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        Begun(spawn(future, Told::new(&self.under_way, done)))
    }
}

impl Begun {
    /// As [`Submission::cancel`].
    pub fn cancel(&self) {
        self.0.abort();
    }
}

fn spawn<F, D>(future: F, mut told: Told<F::Output, D>) -> AbortHandle
where
    F: Future<Output: Send> + Send + 'static,
    D: FnOnce(Option<F::Output>) + Send + 'static,
{
    // An async block would have room for the future twice, and all of it is copied several times.
    tokio::spawn(future.map(move |outcome| told.tell(Some(outcome)))).abort_handle()
}

impl Submission {
    /// Drops the future, as the caller of an async function does who loses interest: what
    /// was not sent never is, a waiter leaves its queue, a late grant is given back.
    /// It comes before whatever is submitted after it. Harmless when it is over, and in a
    /// [fork](Embedded::is_inherited).
    pub fn cancel(&self) {
        if self.thread.is_inherited() || self.task.get().is_some_and(AbortHandle::is_finished) {
            return;
        }
        let task = Arc::clone(&self.task);
        // On the broker's thread, where it has begun by then.
        let abort = move |_: &Here| {
            if let Some(task) = task.get() {
                task.abort();
            }
        };
        self.thread.intake.push(Box::new(abort), WakePolicy::Now);
    }
}

/// Looks once more whether as much of the lease is left as the acquire asked for.
///
/// The broker's thread has looked when the grant came. But the event loop of another
/// language may have been busy since then, so a binding asks again at the last moment
/// before its caller gets the ticket, and drops one that fails: that gives the lock back.
///
/// ```
/// # let server = ticketing_test_support::Server::start(&[]);
/// # let address = server.addr().to_string();
/// # use std::time::Duration;
/// # use ticketing::embed::{self, Embedded};
/// # use ticketing::{TicketBroker, TicketError};
/// let embedded = Embedded::start(TicketBroker::builder().address(address))?;
/// let second = Duration::from_secs(1);
/// let ticket = embed::block_on(embedded.broker().acquire("seat:12", second, second))?;
/// assert!(embed::check_lease(&ticket).is_ok());
///
/// std::thread::sleep(second);
/// assert!(embed::check_lease(&ticket).is_err_and(|error| error.is_insufficient_lease()));
/// # Ok::<(), TicketError>(())
/// ```
///
/// # Errors
/// `InsufficientLease`; and `Closed` if the broker was closed since the grant.
pub fn check_lease(ticket: &Ticket) -> Result<(), TicketError> {
    ticket.check_lease()
}

/// What went wrong, with all its causes, in one line: the message of an error in any language.
#[must_use]
pub fn message(error: &TicketError) -> String {
    chain(error)
}

/// How often what is under way is polled once the broker is done. All of it is
/// awake by then and ends at its first poll, unless it is not the broker's.
const LAST_POLLS: usize = 64;

/// The whole life of a broker's thread.
fn run(builder: Builder, answer: &mpsc::Sender<Started>, here: &Here, intake: &Intake<Job>) {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = answer.send(Err(Invalid::NoThread(error).into()));
            return;
        }
    };
    runtime.block_on(async {
        let built = builder.build();
        let shared: Option<Arc<Shared>> = built.as_ref().ok().map(TicketBroker::shared);
        // Whoever asked may have gone: then the broker ends by being dropped.
        let _ = answer.send(built);
        if let Some(shared) = shared {
            tokio::select! {
                () = shared.reached(Phase::Done) => {}
                () = intake.serve(|job| here.run(job)) => {}
            }
        }
        intake.close(|job| here.run(job));
        for _ in 0..LAST_POLLS {
            if here.under_way.load(Ordering::Acquire) == 0 {
                break;
            }
            tokio::task::yield_now().await;
        }
    });
    // A name that is still being resolved must not hold the thread.
    runtime.shutdown_background();
}

/// Calls back once, whatever becomes of its task.
struct Told<T, D: FnOnce(Option<T>)> {
    done: Option<D>,
    outcome: PhantomData<fn(T)>,
    /// Ends after the call.
    _under_way: UnderWay,
}

/// Counts a submission as long as it lives.
struct UnderWay(Arc<AtomicUsize>);

impl UnderWay {
    fn begin(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(count))
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl<T, D: FnOnce(Option<T>)> Told<T, D> {
    fn new(under_way: &Arc<AtomicUsize>, done: D) -> Self {
        Self { done: Some(done), outcome: PhantomData, _under_way: UnderWay::begin(under_way) }
    }

    fn tell(&mut self, outcome: Option<T>) {
        if let Some(done) = self.done.take() {
            done(outcome);
        }
    }
}

impl<T, D: FnOnce(Option<T>)> Drop for Told<T, D> {
    fn drop(&mut self) {
        self.tell(None);
    }
}
