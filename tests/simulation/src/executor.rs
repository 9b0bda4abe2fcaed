//! Runs the tasks of all processes on one thread. The seed chooses which ready task runs next.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use ticketing::sans_io::Task;

use crate::network::endpoint::Endpoint;
use crate::random::Random;
use crate::time::{self, Clock, Time};

/// A process and its incarnation number.
pub(crate) type ProcessId = (Endpoint, u32);

/// More steps than this at one instant indicate a livelock.
const MAX_STEPS_PER_INSTANT: u32 = 1_000_000;

thread_local! {
    static EXECUTOR: RefCell<Executor> = RefCell::default();
    /// The process of the running task.
    static CURRENT: Cell<Option<ProcessId>> = const { Cell::new(None) };
}

#[derive(Default)]
struct Executor {
    processes: BTreeMap<ProcessId, Process>,
    tasks: BTreeMap<u64, Entry>,
    last_task: u64,
    ready: Arc<Ready>,
    /// Aborted tasks, which must be dropped in the context of their process.
    ended: Vec<(ProcessId, Task)>,
    random: Option<Random>,
    /// The current instant, and the number of steps taken at it.
    steps: (Time, u32),
}

struct Process {
    clock: Clock,
    random: Random,
    paused: bool,
}

struct Entry {
    process: ProcessId,
    /// `None` while it is being polled.
    task: Option<Task>,
    /// Woken when it finishes.
    joins: Option<Waker>,
}

/// The ready tasks, sorted by ID.
#[derive(Default)]
struct Ready(Mutex<(Vec<u64>, Option<Waker>)>);

impl Ready {
    fn lock(&self) -> MutexGuard<'_, (Vec<u64>, Option<Waker>)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn insert(&self, task: u64) {
        let (tasks, main) = &mut *self.lock();
        if let Err(index) = tasks.binary_search(&task) {
            tasks.insert(index, task);
        }
        main.take().into_iter().for_each(Waker::wake);
    }

    fn wake(&self) {
        self.lock().1.take().into_iter().for_each(Waker::wake);
    }
}

struct Woken {
    task: u64,
    ready: Arc<Ready>,
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.ready.insert(self.task);
    }
}

/// Discards the state of an earlier run.
pub(crate) fn reset(random: Random) {
    let before = EXECUTOR.replace(Executor { random: Some(random), ..Executor::default() });
    drop(before);
}

/// Starts a process.
pub(crate) fn begin(process: ProcessId, clock: Clock, random: Random) {
    EXECUTOR.with_borrow_mut(|it| it.processes.insert(process, Process { clock, random, paused: false }));
}

/// Terminates a process and all its tasks.
pub(crate) fn end(process: ProcessId) {
    EXECUTOR.with_borrow_mut(|it| {
        let ids = it.tasks.iter().filter(|(_, entry)| entry.process == process).map(|(&id, _)| id);
        for id in ids.collect::<Vec<_>>() {
            it.remove(id);
        }
        // The main loop drops the aborted tasks.
        it.ready.wake();
    });
}

/// Pauses or resumes a process.
pub(crate) fn pause(process: ProcessId, paused: bool) {
    EXECUTOR.with_borrow_mut(|it| {
        let Some(state) = it.processes.get_mut(&process) else { return };
        state.paused = paused;
        let tasks = it.tasks.iter().filter(|(_, entry)| entry.process == process);
        tasks.for_each(|(&id, _)| it.ready.insert(id));
    });
}

/// Spawns a task in a process.
pub(crate) fn spawn(process: ProcessId, task: impl Future<Output = ()> + Send + 'static) -> u64 {
    // Tokio sees all tasks as one, so they would share a single cooperative budget.
    let task = Box::pin(tokio::task::coop::unconstrained(task));
    EXECUTOR.with_borrow_mut(|it| {
        it.last_task += 1;
        it.tasks.insert(it.last_task, Entry { process, task: Some(task), joins: None });
        it.ready.insert(it.last_task);
        it.last_task
    })
}

/// The process of the running task.
pub(crate) fn current() -> Option<ProcessId> {
    CURRENT.get()
}

/// The clock of the running task's process.
pub(crate) fn local_time() -> u64 {
    let clock = |it: &Executor| it.processes.get(&current()?).map(|process| process.clock.at(time::now()));
    EXECUTOR.with_borrow(clock).unwrap_or(0)
}

/// A random number from the running task's process.
pub(crate) fn random() -> u64 {
    let any = |it: &mut Executor| it.processes.get_mut(&current()?).map(|process| process.random.any());
    EXECUTOR.with_borrow_mut(any).unwrap_or(0)
}

/// Spawns a task in the current process. Returns a future that waits for it and aborts it when dropped.
pub(crate) fn adopt(task: Task) -> Task {
    match current() {
        Some(process) => Box::pin(Joined(spawn(process, task))),
        None => task,
    }
}

struct Joined(u64);

impl Future for Joined {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        EXECUTOR.with_borrow_mut(|it| match it.tasks.get_mut(&self.0) {
            Some(entry) => {
                entry.joins = Some(cx.waker().clone());
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
    }
}

impl Drop for Joined {
    fn drop(&mut self) {
        // The thread-local may already be destroyed when the thread exits.
        let _ = EXECUTOR.try_with(|it| it.try_borrow_mut().map(|mut it| it.remove(self.0)));
    }
}

/// Polls one ready task. Returns `false` if there is none; `main` is woken when one becomes ready.
///
/// # Errors
/// Fails on a livelock.
pub(crate) fn step(main: &Waker) -> Result<bool, String> {
    let ended = EXECUTOR.with_borrow_mut(|it| std::mem::take(&mut it.ended));
    for (process, task) in ended {
        within(process, || drop(task));
    }
    let next = EXECUTOR.with_borrow_mut(|it| it.next(main));
    let Some((id, process, mut task, waker)) = next? else { return Ok(false) };
    let finished = within(process, || task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready());
    let back = EXECUTOR.with_borrow_mut(|it| match it.tasks.get_mut(&id) {
        Some(entry) if !finished => {
            entry.task = Some(task);
            None
        }
        // It finished, or was aborted while it ran.
        Some(_) | None => {
            it.remove(id);
            Some(task)
        }
    });
    within(process, || drop(back));
    Ok(true)
}

fn within<R>(process: ProcessId, act: impl FnOnce() -> R) -> R {
    let before = CURRENT.replace(Some(process));
    let outcome = act();
    CURRENT.set(before);
    outcome
}

type Next = (u64, ProcessId, Task, Waker);

impl Executor {
    fn next(&mut self, main: &Waker) -> Result<Option<Next>, String> {
        loop {
            let id = {
                let (tasks, sleeper) = &mut *self.ready.lock();
                if tasks.is_empty() {
                    *sleeper = Some(main.clone());
                    return Ok(None);
                }
                let index = self.random.as_mut().map_or(0, |random| random.index(tasks.len()));
                tasks.remove(index)
            };
            let Some(entry) = self.tasks.get_mut(&id) else { continue };
            // It is woken again when its process resumes.
            let runs = self.processes.get(&entry.process).is_some_and(|process| !process.paused);
            let Some(task) = runs.then(|| entry.task.take()).flatten() else { continue };
            let now = time::now();
            self.steps = if self.steps.0 == now { (now, self.steps.1 + 1) } else { (now, 0) };
            if self.steps.1 > MAX_STEPS_PER_INSTANT {
                return Err(format!("livelock in a task of {:?}", entry.process));
            }
            let waker = Arc::new(Woken { task: id, ready: Arc::clone(&self.ready) }).into();
            return Ok(Some((id, entry.process, task, waker)));
        }
    }

    fn remove(&mut self, id: u64) {
        let Some(entry) = self.tasks.remove(&id) else { return };
        self.ended.extend(entry.task.map(|task| (entry.process, task)));
        if let Some(joins) = entry.joins {
            joins.wake();
        }
    }
}
