//! The client thread, on which [`bridge`](crate::bridge) and [`blocking`](crate::blocking) are built.

mod batch;
mod health;
mod intake;
mod tasks;

use std::cell::Cell;
use std::marker::PhantomData;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::JoinHandle;

use futures_util::FutureExt as _;
use tokio::task::AbortHandle;

pub use self::batch::after_batch;
use self::health::Health;
use self::intake::Intake;
pub(crate) use self::intake::WakePolicy;
pub(crate) use self::tasks::TaskId;
use self::tasks::Tasks;
use crate::broker::{Phase, Shared, flush_at_exit};
use crate::builder::Builder;
use crate::client::TicketBroker;
use crate::connection::Sources;
use crate::operation::error::{Cause, TicketError};
use crate::system::background::{self, ThreadRuntime};
use crate::system::mutex::Mutex;
use crate::system::threads::WakeBatch;

/// A client whose connections and submissions run on a dedicated thread.
///
/// Clones are cheap and share one client. The thread exits on [`close`](Embedded::close), or within
/// seconds after the last clone, ticket and submission is dropped. It never receives the program's
/// signals.
#[derive(Clone, Debug)]
pub struct Embedded {
    broker: TicketBroker,
    pub(crate) thread: Arc<BrokerThread>,
}

#[derive(Debug)]
pub(crate) struct BrokerThread {
    thread: Mutex<Option<JoinHandle<()>>>,
    process: u32,
    health: Arc<Health>,
    /// The number of in-flight submissions.
    pub(crate) in_flight: Arc<AtomicUsize>,
    intake: Arc<Intake<Job>>,
}

thread_local! {
    /// The address of a client thread's [`Health`]. Unlike `thread::current`, it is safe to read while a thread exits.
    static CURRENT: Cell<usize> = const { Cell::new(0) };
}

/// A job to run on the client thread.
pub(crate) type Job = Box<dyn FnOnce(&Here) + Send>;

/// The context passed to a [job](Embedded::run) that runs on the client thread.
#[derive(Debug)]
pub struct Here {
    pub(crate) tasks: Arc<Tasks>,
    in_flight: Arc<AtomicUsize>,
}

/// A handle to a future that a job started.
#[derive(Clone, Debug)]
pub struct Begun(AbortHandle);

impl Builder {
    /// Like [`build`](Self::build), but the client has its own thread, which also reads and writes the
    /// connections. It needs no current runtime, and its waiters stay queued while the caller's is blocked.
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
    /// The errors of [`Builder::build`].
    pub fn start(builder: Builder) -> Result<Self, TicketError> {
        Self::start_from(builder, None).inspect(|embedded| flush_at_exit(&embedded.broker.shared()))
    }

    /// Does not wait for the thread, which cannot run while the caller is in a constructor under `dlopen`.
    pub(crate) fn start_from(builder: Builder, parent: Option<&Sources>) -> Result<Self, TicketError> {
        let runtime = ThreadRuntime::new().map_err(Cause::NoThread)?;
        let broker = builder.load(parent)?.start(runtime.handle(), None);
        let (in_flight, intake, health) = (Arc::default(), Arc::new(Intake::new()), Arc::<Health>::default());
        let (shared, submissions, jobs) = (broker.shared(), Arc::clone(&in_flight), Arc::clone(&intake));
        let status = Arc::clone(&health);
        let main = move || {
            CURRENT.set(Arc::as_ptr(&status).addr());
            let here = Here { tasks: Arc::default(), in_flight: submissions };
            if panic::catch_unwind(AssertUnwindSafe(|| runtime.run(run(&shared, &status, &here, &jobs))))
                .is_err()
            {
                status.set_failed();
                shared.announce_close();
                jobs.close(drop);
                here.tasks.clear();
            }
        };
        let thread = background::spawn(main).map_err(Cause::NoThread)?;
        let (thread, process) = (Mutex::new(Some(thread)), std::process::id());
        let thread = BrokerThread { thread, process, health, in_flight, intake };
        Ok(Self { broker, thread: Arc::new(thread) })
    }

    /// Runs the jobs in a task on the client's runtime.
    pub(crate) fn without_thread(broker: TicketBroker) -> Self {
        let (thread, health, in_flight) = Default::default();
        let (process, intake) = (std::process::id(), Arc::new(Intake::new()));
        let thread = Arc::new(BrokerThread { thread, process, health, in_flight, intake });
        thread.health.set_running();
        let (shared, state) = (broker.shared(), Arc::clone(&thread));
        let here = Here { tasks: Arc::default(), in_flight: Arc::clone(&state.in_flight) };
        broker.shared().spawn(async move { run(&shared, &state.health, &here, &state.intake).await });
        Self { broker, thread }
    }

    /// Waits briefly for the thread to start, and fails if it cannot serve a request.
    #[inline]
    pub(crate) fn check_thread(&self) -> Result<(), Cause> {
        self.thread.health.check()
    }

    /// The client. Its futures may be polled on any thread; the client thread performs their IO.
    #[must_use]
    pub fn broker(&self) -> &TicketBroker {
        &self.broker
    }

    /// Wakes the client thread to start deferred jobs.
    pub fn wake(&self) {
        self.thread.intake.wake();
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
        self.thread.push(Box::new(job), WakePolicy::Now);
    }

    /// Like [`run`](Self::run), but returns the job if the thread has exited.
    pub(crate) fn try_run(&self, job: Job, policy: WakePolicy) -> Result<(), Job> {
        self.thread.intake.try_push(job, policy)
    }

    /// Whether the current thread is the client thread, on which `done` is called and nothing may block
    /// on the client.
    #[must_use]
    pub fn is_own_thread(&self) -> bool {
        CURRENT.try_with(Cell::get) == Ok(Arc::as_ptr(&self.thread.health).addr())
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
        let health = self.check_thread();
        if !matches!(health, Err(Cause::ThreadFailed)) {
            self.broker.start_close();
        }
        if health.is_err() || self.is_own_thread() {
            return;
        }
        // A second caller blocks on the mutex, and so also waits for the thread to exit. No future is
        // awaited, because this must also work while the calling thread is exiting.
        let mut thread = self.thread.thread.lock();
        if let Some(thread) = thread.take() {
            background::join(thread);
        }
    }
}

impl BrokerThread {
    /// Drops the job if the thread has exited.
    pub(crate) fn push(&self, job: Job, policy: WakePolicy) {
        // Dropped outside the mutex, because this may invoke a callback that pushes again.
        drop(self.intake.try_push(job, policy));
    }

    pub(crate) fn is_inherited(&self) -> bool {
        std::process::id() != self.process
    }
}

impl Here {
    /// A panic affects only that job: the thread continues, and the job's unstarted work is dropped.
    fn run(&self, job: Job) {
        let _ = panic::catch_unwind(AssertUnwindSafe(|| job(self)));
    }

    /// Starts a future, then calls `done` exactly once: with its output, or with `None` if it was cancelled.
    /// Neither may block, because that stalls all connections.
    pub fn begin<F, D>(&self, future: F, done: D) -> Begun
    where
        F: Future<Output: Send> + Send + 'static,
        D: FnOnce(Option<F::Output>) + Send + 'static,
    {
        Begun(spawn(future, CallOnce::new(&self.in_flight, done)))
    }
}

impl Begun {
    /// Drops the future. Has no effect after completion.
    pub fn cancel(&self) {
        self.0.abort();
    }
}

pub(crate) fn spawn<F, D>(future: F, mut callback: CallOnce<F::Output, D>) -> AbortHandle
where
    F: Future<Output: Send> + Send + 'static,
    D: FnOnce(Option<F::Output>) + Send + 'static,
{
    // An async block would store the future twice, and the whole task is copied several times.
    tokio::spawn(future.map(move |outcome| callback.call(Some(outcome)))).abort_handle()
}

/// How often in-flight futures are polled after the client has closed. All have been woken by then and
/// complete on the first poll, unless they do not belong to the client.
const LAST_POLLS: usize = 64;

/// The main future of the client thread.
async fn run(shared: &Shared, health: &Health, here: &Here, intake: &Intake<Job>) {
    // A thread-local destructor is registered under the loader's lock, which a library's destructor holds while
    // it waits for this thread to exit.
    drop(WakeBatch::begin());
    tracing::dispatcher::get_default(|_| ());
    health.set_running();
    tokio::spawn(Arc::clone(&here.tasks).serve());
    tokio::select! {
        () = shared.reached(Phase::Done) => {}
        () = intake.serve(|job| here.run(job)) => {}
    }
    intake.close(|job| here.run(job));
    for _ in 0..LAST_POLLS {
        if here.in_flight.load(Ordering::Acquire) == 0 && here.tasks.is_empty() {
            break;
        }
        tokio::task::yield_now().await;
    }
    here.tasks.clear();
}

/// Invokes the callback exactly once, whether the task completes or is dropped.
pub(crate) struct CallOnce<T, D: FnOnce(Option<T>)> {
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
    pub(crate) fn new(in_flight: &Arc<AtomicUsize>, done: D) -> Self {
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
