//! The client thread, on which [`bridge`](crate::bridge) and [`blocking`](crate::blocking) are built.

mod batch;
mod intake;

use std::future::Future;
use std::marker::PhantomData;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, mpsc};
use std::thread::{self, JoinHandle, ThreadId};

use futures_util::FutureExt as _;
use tokio::task::AbortHandle;

pub use self::batch::after_batch;
use self::intake::Intake;
pub(crate) use self::intake::WakePolicy;
use crate::broker::{Phase, Shared};
use crate::builder::Builder;
use crate::client::TicketBroker;
use crate::lock::ticket::Ticket;
use crate::operation::error::TicketError;
use crate::operation::input::Invalid;
use crate::system::threads::without_signals;
use crate::types::connection_error::chain;

/// A client whose connections and submissions run on a dedicated thread.
///
/// Clones are cheap and share one client. The thread exits on [`close`](Embedded::close), or within
/// seconds after the last clone, ticket and submission is dropped. It never receives the program's
/// signals.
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
    /// The number of in-flight submissions.
    in_flight: Arc<AtomicUsize>,
    intake: Arc<Intake<Job>>,
}

/// A job to run on the client thread.
type Job = Box<dyn FnOnce(&Here) + Send>;

/// The context passed to a [job](Embedded::run) that runs on the client thread.
#[derive(Debug)]
pub struct Here {
    in_flight: Arc<AtomicUsize>,
}

/// A handle to a future that a job started.
#[derive(Clone, Debug)]
pub struct Begun(AbortHandle);

/// A handle to a submitted future.
#[derive(Clone, Debug)]
pub struct Submission {
    thread: Arc<BrokerThread>,
    /// Set once the task has started.
    task: Arc<OnceLock<AbortHandle>>,
}

/// The startup result that the thread reports.
type Started = Result<TicketBroker, TicketError>;

impl Builder {
    /// Like [`build`](Self::build), but runs the client's tasks on a dedicated thread, so that renewal continues
    /// while the caller's runtime is blocked.
    ///
    /// # Errors
    /// See [`Embedded::start`].
    pub fn build_dedicated(self) -> Result<TicketBroker, TicketError> {
        Embedded::start(self).map(|embedded| embedded.broker)
    }
}

impl Embedded {
    /// Starts the client thread. Returns immediately and connects in the background.
    ///
    /// # Errors
    /// The errors of [`Builder::build`], or `InvalidInput` if the thread cannot be started.
    pub fn start(builder: Builder) -> Result<Self, TicketError> {
        let (report, started) = mpsc::channel();
        let in_flight = Arc::new(AtomicUsize::new(0));
        let intake = Arc::new(Intake::new());
        let (submissions, jobs) = (Arc::clone(&in_flight), Arc::clone(&intake));
        let main = move || run(builder, &report, &Here { in_flight: submissions }, &jobs);
        let thread = thread::Builder::new().name("ticketing".to_owned());
        let thread = without_signals(|| thread.spawn(main)).map_err(Invalid::NoThread)?;
        // The thread reports its startup result before doing anything else.
        let gone = |_| Invalid::NoThread(std::io::ErrorKind::BrokenPipe.into());
        let broker = started.recv().map_err(gone)??;
        let id = thread.thread().id();
        let (thread, process) = (Mutex::new(Some(thread)), std::process::id());
        let thread = BrokerThread { id, thread, process, in_flight, intake };
        Ok(Self { broker, thread: Arc::new(thread) })
    }

    /// The client. Its futures may be polled on any thread; the client thread performs their IO.
    #[must_use]
    pub fn broker(&self) -> &TicketBroker {
        &self.broker
    }

    /// Runs a future on the client thread, then calls `done` there exactly once.
    ///
    /// `done` receives the output, or `None` if the future was [cancelled](Submission::cancel) or the
    /// client was already closed. Closing the client lets in-flight futures complete: an acquire fails
    /// with `Closed` or `Indeterminate`, depending on whether it was sent.
    ///
    /// Neither the future nor `done` may block, because that stalls all connections.
    pub fn submit<F, D>(&self, future: F, done: D) -> Submission
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        self.submit_by(future, done, WakePolicy::Now)
    }

    /// Like [`submit`](Embedded::submit), but may defer waking the client thread, which costs a system call.
    ///
    /// Call [`wake`](Embedded::wake) after a batch of submissions. Without that call, the future still
    /// starts within 2 ms.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # use std::sync::mpsc;
    /// # use std::time::Duration;
    /// # use ticketing::{TicketBroker, embed::Embedded};
    /// let embedded = Embedded::start(TicketBroker::builder().address(address))?;
    /// let (sender, outcomes) = mpsc::channel();
    /// for seat in ["seat:12", "seat:13"] {
    ///     let sender = sender.clone();
    ///     let acquire = embedded.broker().acquire(seat, Duration::from_secs(1), Duration::from_secs(1));
    ///     embedded.submit_soon(acquire, move |outcome| drop(sender.send(outcome)));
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

    /// Wakes the client thread to start [deferred](Embedded::submit_soon) submissions.
    pub fn wake(&self) {
        self.thread.intake.wake();
    }

    fn submit_by<F, D>(&self, future: F, done: D, policy: WakePolicy) -> Submission
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        let callback = CallOnce::new(&self.thread.in_flight, done);
        let task = Arc::new(OnceLock::new());
        let begun = Arc::clone(&task);
        self.thread.intake.push(Box::new(move |_| _ = begun.set(spawn(future, callback))), policy);
        Submission { thread: Arc::clone(&self.thread), task }
    }

    /// Runs a job on the client thread, so that many futures can be started with one system call.
    ///
    /// Jobs run in order and must not block. A job submitted after the thread has exited is dropped.
    ///
    /// ```
    /// # let server = ticketing_test_support::Server::start(&[]);
    /// # let address = server.addr().to_string();
    /// # use std::sync::mpsc;
    /// # use std::time::Duration;
    /// # use ticketing::{TicketBroker, embed::Embedded};
    /// let embedded = Embedded::start(TicketBroker::builder().address(address))?;
    /// let broker = embedded.broker().clone();
    /// let (sender, outcomes) = mpsc::channel();
    /// embedded.run(move |here| {
    ///     for seat in ["seat:12", "seat:13"] {
    ///         let sender = sender.clone();
    ///         let acquire = broker.acquire(seat, Duration::from_secs(1), Duration::from_secs(1));
    ///         here.begin(acquire, move |outcome| drop(sender.send(outcome)));
    ///     }
    /// });
    /// assert!(outcomes.iter().all(|outcome| matches!(outcome, Some(Ok(_)))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn run(&self, job: impl FnOnce(&Here) + Send + 'static) {
        self.thread.intake.push(Box::new(job), WakePolicy::Now);
    }

    /// Like [`run`](Self::run), but returns the job if the thread has exited.
    pub(crate) fn try_run(&self, job: Job, policy: WakePolicy) -> Result<(), Job> {
        self.thread.intake.try_push(job, policy)
    }

    /// Whether the current thread is the client thread, on which `done` is called and nothing may block
    /// on the client.
    #[must_use]
    pub fn is_own_thread(&self) -> bool {
        thread::current().id() == self.thread.id
    }

    /// Whether this process is a fork of the one that started the client.
    ///
    /// A fork has neither the client thread nor usable connections, so the client's futures never
    /// complete. Leak such a client and everything obtained from it instead of dropping them.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.thread.is_inherited()
    }

    /// Closes the client gracefully and waits for its thread to exit; see [`TicketBroker::close`].
    ///
    /// On the client thread, this only starts the shutdown. In a [fork](Embedded::is_inherited) it does
    /// nothing, because the locks belong to the parent.
    pub fn close(&self) {
        if self.is_inherited() {
            return;
        }
        self.broker.start_close();
        if self.is_own_thread() {
            return;
        }
        // A second caller blocks on the mutex, and so also waits for the thread to exit. No future is
        // awaited, because this must also work while the calling thread is exiting.
        let mut thread = self.thread.thread.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(thread) = thread.take() {
            // If the thread panicked, it has still exited.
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
    /// A panic affects only that job: the thread continues, and the job's unstarted work is dropped.
    fn run(&self, job: Job) {
        let _ = panic::catch_unwind(AssertUnwindSafe(|| job(self)));
    }

    /// Like [`Embedded::submit`], but starts the future immediately.
    pub fn begin<F, D>(&self, future: F, done: D) -> Begun
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        Begun(spawn(future, CallOnce::new(&self.in_flight, done)))
    }
}

impl Begun {
    /// See [`Submission::cancel`].
    pub fn cancel(&self) {
        self.0.abort();
    }
}

fn spawn<F, D>(future: F, mut callback: CallOnce<F::Output, D>) -> AbortHandle
where
    F: Future<Output: Send> + Send + 'static,
    D: FnOnce(Option<F::Output>) + Send + 'static,
{
    // An async block would store the future twice, and the whole task is copied several times.
    tokio::spawn(future.map(move |outcome| callback.call(Some(outcome)))).abort_handle()
}

impl Submission {
    /// Cancels the submission by dropping its future.
    ///
    /// An unsent request is never sent, a waiter leaves its queue, and a late grant is released. The
    /// cancellation is ordered before later submissions. It has no effect after completion or in a
    /// [fork](Embedded::is_inherited).
    pub fn cancel(&self) {
        if self.thread.is_inherited() || self.task.get().is_some_and(AbortHandle::is_finished) {
            return;
        }
        let task = Arc::clone(&self.task);
        // Runs on the client thread, where the task has started by then.
        let abort = move |_: &Here| {
            if let Some(task) = task.get() {
                task.abort();
            }
        };
        self.thread.intake.push(Box::new(abort), WakePolicy::Now);
    }
}

/// Rechecks that the lease has the minimum remaining time that the acquire required.
///
/// The client thread checks this when the grant arrives, but the host language's event loop may have
/// been busy since. A binding should check again just before it returns the ticket to its caller, and
/// drop a ticket that fails, which releases the lock.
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
/// `InsufficientLease`, or `Closed` if the client was closed after the grant.
pub fn check_lease(ticket: &Ticket) -> Result<(), TicketError> {
    ticket.check_lease()
}

/// Formats an error and all its causes on one line, for use as the error message in a binding.
#[must_use]
pub fn message(error: &TicketError) -> String {
    chain(error)
}

/// How often in-flight futures are polled after the client has closed. All have been woken by then and
/// complete on the first poll, unless they do not belong to the client.
const LAST_POLLS: usize = 64;

/// The main function of the client thread.
fn run(builder: Builder, report: &mpsc::Sender<Started>, here: &Here, intake: &Intake<Job>) {
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = report.send(Err(Invalid::NoThread(error).into()));
            return;
        }
    };
    runtime.block_on(async {
        let built = builder.build();
        let shared: Option<Arc<Shared>> = built.as_ref().ok().map(TicketBroker::shared);
        // If the caller is gone, the client is dropped, which shuts it down.
        let _ = report.send(built);
        if let Some(shared) = shared {
            tokio::select! {
                () = shared.reached(Phase::Done) => {}
                () = intake.serve(|job| here.run(job)) => {}
            }
        }
        intake.close(|job| here.run(job));
        for _ in 0..LAST_POLLS {
            if here.in_flight.load(Ordering::Acquire) == 0 {
                break;
            }
            tokio::task::yield_now().await;
        }
    });
    // A pending DNS lookup must not keep the thread alive.
    runtime.shutdown_background();
}

/// Invokes the callback exactly once, whether the task completes or is dropped.
struct CallOnce<T, D: FnOnce(Option<T>)> {
    done: Option<D>,
    outcome: PhantomData<fn(T)>,
    /// Dropped after the callback.
    _in_flight: InFlight,
}

/// Counts a submission as in flight until dropped.
struct InFlight(Arc<AtomicUsize>);

impl InFlight {
    fn new(count: &Arc<AtomicUsize>) -> Self {
        count.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(count))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl<T, D: FnOnce(Option<T>)> CallOnce<T, D> {
    fn new(in_flight: &Arc<AtomicUsize>, done: D) -> Self {
        Self { done: Some(done), outcome: PhantomData, _in_flight: InFlight::new(in_flight) }
    }

    fn call(&mut self, outcome: Option<T>) {
        if let Some(done) = self.done.take() {
            done(outcome);
        }
    }
}

impl<T, D: FnOnce(Option<T>)> Drop for CallOnce<T, D> {
    fn drop(&mut self) {
        self.call(None);
    }
}
