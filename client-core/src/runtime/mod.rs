//! The client thread, on which [`bridge`](crate::bridge) and [`blocking`](crate::blocking) are built.

mod batch;
mod health;
mod intake;
mod tasks;
mod turn;

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;

pub(crate) use self::batch::after_batch;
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
pub(crate) struct Embedded {
    broker: TicketBroker,
    thread: Arc<BrokerThread>,
}

#[derive(Debug)]
struct BrokerThread {
    thread: Mutex<Option<JoinHandle<()>>>,
    process: u32,
    health: Arc<Health>,
    intake: Arc<Intake<Job>>,
    /// Weak, because the tasks own the client.
    tasks: Weak<Tasks>,
    /// See [`Embedded::forbid_loans`].
    has_callbacks: AtomicBool,
}

thread_local! {
    /// The address of a client thread's [`Health`]. Unlike `thread::current`, it is safe to read while a thread exits.
    static CURRENT: Cell<usize> = const { Cell::new(0) };
}

/// A job to run on the client thread.
pub(crate) type Job = Box<dyn FnOnce(&Here) + Send>;

/// The context passed to a [job](Embedded::run) that runs on the client thread.
#[derive(Debug, Default)]
pub(crate) struct Here {
    pub(crate) tasks: Arc<Tasks>,
}

impl Builder {
    /// Like [`build`](Self::build), but the client has its own thread, which also reads and writes the
    /// connections. It needs no current runtime, and its waiters stay queued while the caller's is blocked.
    ///
    /// # Errors
    /// The errors of [`build`](Self::build).
    pub fn build_dedicated(self) -> Result<TicketBroker, TicketError> {
        Embedded::start(self).map(|embedded| embedded.broker)
    }
}

impl Embedded {
    /// Starts the client thread. Returns immediately and connects in the background.
    ///
    /// # Errors
    /// The errors of [`Builder::build`].
    pub(crate) fn start(builder: Builder) -> Result<Self, TicketError> {
        Self::start_from(builder, None).inspect(|embedded| flush_at_exit(&embedded.broker.shared()))
    }

    /// Does not wait for the thread, which cannot run while the caller is in a constructor under `dlopen`.
    pub(crate) fn start_from(builder: Builder, parent: Option<&Sources>) -> Result<Self, TicketError> {
        let runtime = ThreadRuntime::new().map_err(Cause::NoThread)?;
        let broker = builder.load(parent)?.start(runtime.handle(), None);
        let (intake, health) = (Arc::new(Intake::new()), Arc::<Health>::default());
        let (shared, jobs) = (broker.shared(), Arc::clone(&intake));
        let (status, here) = (Arc::clone(&health), Here::default());
        let tasks = Arc::downgrade(&here.tasks);
        let main = move || {
            CURRENT.set(Arc::as_ptr(&status).addr());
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
        let thread = BrokerThread { thread, process, health, intake, tasks, has_callbacks: false.into() };
        Ok(Self { broker, thread: Arc::new(thread) })
    }

    /// Runs the jobs in a task on the client's runtime.
    pub(crate) fn without_thread(broker: TicketBroker) -> Self {
        let (thread, health, has_callbacks) = Default::default();
        let (process, intake) = (std::process::id(), Arc::new(Intake::new()));
        let here = Here::default();
        let tasks = Arc::downgrade(&here.tasks);
        let thread = Arc::new(BrokerThread { thread, process, health, intake, tasks, has_callbacks });
        thread.health.set_running();
        let (shared, state) = (broker.shared(), Arc::clone(&thread));
        broker.shared().spawn(async move { run(&shared, &state.health, &here, &state.intake).await });
        Self { broker, thread }
    }

    /// Waits briefly for the thread to start, and fails if it cannot serve a request.
    #[inline]
    pub(crate) fn check_thread(&self) -> Result<(), Cause> {
        self.thread.health.check()
    }

    /// The client. Its futures may be polled on any thread; the client thread performs their IO.
    pub(crate) fn broker(&self) -> &TicketBroker {
        &self.broker
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.broker.0.0
    }

    /// Wakes the client thread to start deferred jobs.
    pub(crate) fn wake(&self) {
        self.thread.intake.wake();
    }

    /// Runs a job on the client thread, or drops it if the thread has exited. Jobs run in order and must not block.
    /// This ends any [loan](crate::broker::LoopLoan).
    pub(crate) fn run(&self, job: impl FnOnce(&Here) + Send + 'static) {
        // Dropped outside the mutex, because this may invoke a callback that submits again.
        drop(self.try_run(Box::new(job), WakePolicy::Now));
    }

    /// Like [`run`](Self::run), but returns the job if the thread has exited.
    pub(crate) fn try_run(&self, job: Job, policy: WakePolicy) -> Result<(), Job> {
        self.shared().lender.reclaim();
        self.thread.intake.try_push(job, policy)
    }

    /// Whether the current thread is the client thread, on which callbacks run and nothing may block
    /// on the client.
    pub(crate) fn is_own_thread(&self) -> bool {
        CURRENT.try_with(Cell::get) == Ok(Arc::as_ptr(&self.thread.health).addr())
    }

    /// Whether this process is a fork of the one that started the client.
    ///
    /// A fork has neither the client thread nor usable connections, so the client's futures never
    /// complete. Leak such a client and everything obtained from it instead of dropping them.
    pub(crate) fn is_inherited(&self) -> bool {
        std::process::id() != self.thread.process
    }

    /// Closes the client gracefully and waits for its thread to exit; see [`TicketBroker::close`].
    ///
    /// On the client thread, this only starts the shutdown. In a [fork](Embedded::is_inherited) it does
    /// nothing, because the locks belong to the parent.
    pub(crate) fn close(&self) {
        if self.is_inherited() {
            return;
        }
        self.shared().lender.reclaim();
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

impl Here {
    /// A panic affects only that job: the thread continues, and the job's unstarted work is dropped.
    fn run(&self, job: Job) {
        let _ = panic::catch_unwind(AssertUnwindSafe(|| job(self)));
    }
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
        if here.tasks.is_empty() {
            break;
        }
        tokio::task::yield_now().await;
    }
    here.tasks.clear();
}
