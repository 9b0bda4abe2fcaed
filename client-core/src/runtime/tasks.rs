//! Runs the requests of the language bindings within one Tokio task.
//!
//! Most requests are polled twice, and spawning a task costs as much as that. Here the first poll is immediate,
//! and wakers are reused.

use std::panic::{self, AssertUnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::{fmt, future, mem};

use futures_util::future::{BoxFuture, FutureExt as _};
use slab::Slab;
use tokio::task::coop;

use crate::system::mutex::Mutex;

/// Bounds how often tasks wake each other within a [turn](Tasks::run_here). A read, its calls and a write take three rounds.
const MAX_ROUNDS: usize = 8;

/// The pending futures of a client thread. A future must not call these methods, even when it is dropped.
#[derive(Default)]
pub(crate) struct Tasks {
    pending: Mutex<Pending>,
    ready: Arc<Mutex<Ready>>,
}

/// Identifies a task, and never a later one with the same index.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TaskId {
    index: usize,
    serial: u64,
}

#[derive(Default)]
struct Pending {
    /// The serial number and, except during its poll, the future.
    tasks: Slab<(u64, Option<BoxFuture<'static, ()>>)>,
    /// By index. A waker that outlives its task causes only a spurious poll of the next.
    wakers: Vec<(Arc<TaskWaker>, Waker)>,
    last_serial: u64,
}

#[derive(Default)]
struct Ready {
    indices: Vec<usize>,
    /// Set while [`Tasks::serve`] is idle.
    server: Option<Waker>,
}

struct TaskWaker {
    index: usize,
    is_queued: AtomicBool,
    ready: Arc<Mutex<Ready>>,
}

impl Tasks {
    /// Passes the ID of a new task to `accept`. Then polls the future, or drops it if that returns `false`.
    pub(crate) fn start(&self, future: BoxFuture<'static, ()>, accept: impl FnOnce(TaskId) -> bool) {
        let mut pending = self.pending.lock();
        pending.last_serial += 1;
        let (index, serial) = (pending.tasks.vacant_key(), pending.last_serial);
        if !accept(TaskId { index, serial }) {
            return;
        }
        if index == pending.wakers.len() {
            let waker =
                Arc::new(TaskWaker { index, is_queued: false.into(), ready: Arc::clone(&self.ready) });
            pending.wakers.push((Arc::clone(&waker), waker.into()));
        }
        pending.tasks.insert((serial, Some(future)));
        // With Tokio's budget exhausted, a deadline of 0 would look pending, and its acquire would be sent.
        coop::unconstrained(async { pending.poll(index) }).now_or_never();
    }

    /// Drops the future, unless it has completed.
    pub(crate) fn cancel(&self, TaskId { index, serial }: TaskId) {
        let tasks = &mut self.pending.lock().tasks;
        if tasks.get(index).is_some_and(|task| task.0 == serial) {
            drop(tasks.remove(index));
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pending.lock().tasks.is_empty()
    }

    /// Drops every future.
    pub(super) fn clear(&self) {
        for task in self.pending.lock().tasks.drain() {
            let _ = panic::catch_unwind(AssertUnwindSafe(|| drop(task)));
        }
    }

    /// Calls `work`, and polls the woken tasks on this thread instead of waking the one that [serves](Self::serve) them.
    pub(super) fn run_here(&self, work: impl FnOnce()) {
        let server = self.ready.lock().server.take();
        work();
        let mut batch = Vec::new();
        for round in 0.. {
            let mut ready = self.ready.lock();
            if ready.indices.is_empty() {
                ready.server = ready.server.take().or(server);
                return;
            }
            if round == MAX_ROUNDS {
                break;
            }
            batch.append(&mut ready.indices);
            drop(ready);
            let mut pending = self.pending.lock();
            let poll = async { batch.drain(..).for_each(|index| pending.poll_woken(index)) };
            coop::unconstrained(poll).now_or_never();
        }
        server.inspect(Waker::wake_by_ref);
    }

    /// Polls the tasks in the order in which they are woken. Never returns.
    pub(super) async fn serve(self: Arc<Self>) {
        let mut batch = Vec::new();
        future::poll_fn(|cx| {
            let mut ready = self.ready.lock();
            batch.append(&mut ready.indices);
            ready.server = Some(cx.waker().clone());
            drop(ready);
            let (mut pending, mut polled) = (self.pending.lock(), 0);
            for &index in batch.iter().take_while(|_| coop::has_budget_remaining()) {
                pending.poll_woken(index);
                polled += 1;
            }
            batch.drain(..polled);
            if !batch.is_empty() {
                cx.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        })
        .await;
    }
}

impl Pending {
    fn poll_woken(&mut self, index: usize) {
        self.wakers[index].0.is_queued.swap(false, Ordering::AcqRel);
        self.poll(index);
    }

    fn poll(&mut self, index: usize) {
        let Some((_, slot)) = self.tasks.get_mut(index) else { return };
        let mut context = Context::from_waker(&self.wakers[index].1);
        // A future that panics is dropped during the unwind, from which its call learns of the panic.
        let poll = || {
            let mut future = slot.take()?;
            future.as_mut().poll(&mut context).is_pending().then_some(future)
        };
        match panic::catch_unwind(AssertUnwindSafe(poll)) {
            Ok(Some(future)) => *slot = Some(future),
            Ok(None) | Err(_) => drop(self.tasks.remove(index)),
        }
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut ready = self.ready.lock();
        ready.indices.push(self.index);
        let server = mem::take(&mut ready.server);
        drop(ready);
        if let Some(server) = server {
            server.wake();
        }
    }
}

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tasks").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::sync::oneshot;

    use super::*;

    fn start(tasks: &Tasks, future: impl Future<Output = ()> + Send + 'static) -> TaskId {
        let mut started = None;
        tasks.start(future.boxed(), |id| started.replace(id).is_none());
        started.unwrap()
    }

    #[test]
    fn late_cancellation_spares_the_next_task_with_that_index() {
        let tasks = Tasks::default();
        let (completed, next) = (start(&tasks, async {}), start(&tasks, future::pending()));
        assert_eq!(completed.index, next.index);
        tasks.cancel(completed);
        assert!(!tasks.is_empty());
        tasks.cancel(next);
        assert!(tasks.is_empty());
    }

    #[tokio::test]
    async fn burst_beyond_the_budget_completes() {
        let tasks = Arc::new(Tasks::default());
        tokio::spawn(Arc::clone(&tasks).serve());
        let mut last = None;
        for _ in 0..1000 {
            let ((_wake, woken), (done, completed)) = (oneshot::channel::<()>(), oneshot::channel());
            start(&tasks, woken.map(|_| _ = done.send(())));
            last = Some(completed);
        }
        tokio::time::timeout(Duration::from_secs(60), last.unwrap()).await.unwrap().unwrap();
        assert!(tasks.is_empty());
    }
}
