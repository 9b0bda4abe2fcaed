//! The threads and what each waits for. There are few, so a scan is faster than an index.

use std::fmt;
use std::sync::atomic::AtomicU32;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::types::{CONTROLLER, Host, NEVER, ObjectId, Pid};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    Sleep,
    Futex(usize),
    Object(ObjectId),
    Join(libc::pthread_t),
    Sync(Host),
}

#[derive(Clone, Copy)]
pub(crate) struct Thread {
    pub(super) id: u64,
    pub(crate) pid: Pid,
    pub(crate) handle: libc::pthread_t,
    /// The real futex on which the thread sleeps until it is scheduled.
    pub(crate) gate: &'static AtomicU32,
    /// Cleared by a wake-up, but not by a timeout.
    pub(crate) wait: Option<Wait>,
    runnable_at: u64,
    is_paused: bool,
}

pub(crate) struct Scheduler {
    /// A copy of the running thread, taken when it was scheduled.
    pub(crate) current: Thread,
    threads: Vec<Thread>,
    last_id: u64,
}

impl Scheduler {
    pub(super) fn new() -> Self {
        let gate = Box::leak(Box::default());
        let current =
            Thread { id: 0, pid: CONTROLLER, handle: 0, gate, wait: None, runnable_at: 0, is_paused: false };
        Self { current, threads: vec![current], last_id: 0 }
    }

    pub(crate) fn spawn(&mut self, handle: libc::pthread_t, gate: &'static AtomicU32) {
        self.last_id += 1;
        self.threads.push(Thread { id: self.last_id, handle, gate, wait: None, ..self.current });
    }

    pub(crate) fn move_newest_thread(&mut self, pid: Pid) {
        if let Some(thread) = self.threads.last_mut() {
            thread.pid = pid;
        }
    }

    pub(crate) fn exit(&mut self) {
        self.threads.retain(|thread| thread.id != self.current.id);
        self.wake(Wait::Join(self.current.handle), usize::MAX);
    }

    pub(super) fn kill(&mut self, pid: Pid) {
        self.threads.retain(|thread| thread.pid != pid);
    }

    pub(crate) fn pause(&mut self, pid: Pid, paused: bool) {
        self.threads
            .iter_mut()
            .filter(|thread| thread.pid == pid)
            .for_each(|thread| thread.is_paused = paused);
    }

    pub(crate) fn any(&self, predicate: impl Fn(&Thread) -> bool) -> bool {
        self.threads.iter().any(predicate)
    }

    pub(crate) fn may_continue(&self) -> bool {
        self.any(|thread| thread.id == self.current.id && !thread.is_paused)
    }

    pub(crate) fn block(&mut self, wait: Wait, deadline: u64) {
        if let Some(thread) = self.threads.iter_mut().find(|thread| thread.id == self.current.id) {
            (thread.wait, thread.runnable_at) = (Some(wait), deadline);
        }
    }

    /// Returns the number of threads woken.
    pub(crate) fn wake(&mut self, wait: Wait, limit: usize) -> usize {
        let mut woken = 0;
        for thread in self.waiters(wait).take(limit) {
            (thread.wait, thread.runnable_at) = (None, 0);
            woken += 1;
        }
        woken
    }

    pub(crate) fn shorten(&mut self, wait: Wait, deadline: u64) {
        self.waiters(wait).for_each(|thread| thread.runnable_at = thread.runnable_at.min(deadline));
    }

    fn waiters(&mut self, wait: Wait) -> impl Iterator<Item = &mut Thread> {
        self.threads.iter_mut().filter(move |thread| thread.wait == Some(wait))
    }

    /// Makes a random runnable thread current. If there is none, returns the earliest deadline.
    pub(super) fn select(&mut self, now: u64, rng: &mut StdRng) -> Result<(), u64> {
        let (mut selected, mut runnable, mut earliest) = (None, 0, NEVER);
        for thread in self.threads.iter_mut().filter(|thread| !thread.is_paused) {
            earliest = earliest.min(thread.runnable_at);
            if thread.runnable_at <= now {
                runnable += 1;
                if rng.random_ratio(1, runnable) {
                    selected = Some(thread);
                }
            }
        }
        let thread = selected.ok_or(earliest)?;
        self.current = *thread;
        thread.wait = None;
        Ok(())
    }
}

impl fmt::Display for Scheduler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.threads.iter().try_for_each(|Thread { id, pid, wait, is_paused, .. }| {
            write!(f, "\n  thread {id} of {pid:?}: wait={wait:x?} paused={is_paused}")
        })
    }
}
