//! Runs the model on real threads: the global kernel, and the handoff from one thread to the next.

use std::backtrace::Backtrace;
use std::cell::Cell;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;
use std::{env, fs, io, mem, process, ptr, thread};

use crate::heap::{ACCOUNT, untracked};
use crate::model::kernel::Kernel;
use crate::model::scheduler::Wait;

/// The most kernel calls between two moments at which every thread is blocked.
const MAX_BUSY_CALLS: u64 = 5_000_000;
/// The most real time between two kernel calls.
const WATCHDOG_SECONDS: u32 = 60;

static KERNEL: Mutex<Option<Kernel>> = Mutex::new(None);
static ROOT: OnceLock<PathBuf> = OnceLock::new();
static CALLS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// False inside the kernel too, so that the kernel's own libc calls pass through.
    static SIMULATED: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn is_simulated() -> bool {
    SIMULATED.get()
}

pub(crate) fn start(seed: u64) {
    let memory = Path::new("/dev/shm");
    let parent = if memory.is_dir() { memory.to_owned() } else { env::temp_dir() };
    // The length is fixed because resolved paths count as heap usage.
    let root = parent.join(format!("ticketing-kernel-{:010}", process::id()));
    if ROOT.set(root.clone()).is_err() {
        fatal("an OS process can run only one simulation");
    }
    remove_disks();
    or_fatal(fs::create_dir(&root));
    or_fatal(env::set_current_dir(root));
    let root = or_fatal(env::current_dir());
    thread::spawn(watchdog);
    pin_to_current_cpu();
    *KERNEL.lock().unwrap_or_else(PoisonError::into_inner) = Some(Kernel::new(seed, root));
    SIMULATED.set(true);
}

/// Makes a handoff a single context switch. Failures only cost speed.
fn pin_to_current_cpu() {
    // SAFETY: Zero is valid for both structures, which outlive the calls.
    unsafe {
        let mut cpus = mem::zeroed();
        libc::CPU_SET(libc::sched_getcpu().max(0) as usize, &mut cpus);
        libc::sched_setaffinity(0, size_of_val(&cpus), &cpus);
        // Under this policy, a woken thread does not preempt its waker.
        libc::sched_setscheduler(0, libc::SCHED_BATCH, &mem::zeroed());
    }
}

fn watchdog() {
    loop {
        let calls = CALLS.load(Relaxed);
        // Short sleeps, so that a suspension of the OS process counts as one second.
        (0..WATCHDOG_SECONDS).for_each(|_| thread::sleep(Duration::from_secs(1)));
        if CALLS.load(Relaxed) == calls {
            fatal("livelock: a thread spins without system calls, or blocks in a call that bypasses libc");
        }
    }
}

pub(crate) fn remove_disks() {
    outside(|| ROOT.get().map(fs::remove_dir_all));
}

/// Exits the OS process. A panic could not unwind through the libc interface.
pub(crate) fn fatal(message: &str) -> ! {
    SIMULATED.set(false);
    let _ = writeln!(io::stderr(), "simulated kernel: {message}\n{}", Backtrace::capture());
    remove_disks();
    // SAFETY: No preconditions. `exit` would run destructors, which could wait for suspended threads.
    unsafe { libc::_exit(70) }
}

pub(crate) fn or_fatal<T>(result: io::Result<T>) -> T {
    result.unwrap_or_else(|error| fatal(&format!("cannot write to {:?}: {error}", ROOT.get())))
}

fn outside<R>(f: impl FnOnce() -> R) -> R {
    let was_simulated = SIMULATED.replace(false);
    let result = untracked(f);
    SIMULATED.set(was_simulated);
    result
}

/// Runs `f` on the kernel. Never switches threads.
pub(crate) fn with<R>(f: impl FnOnce(&mut Kernel) -> R) -> R {
    let is_simulated = is_simulated();
    outside(|| {
        let mut guard = is_simulated.then(|| KERNEL.lock().unwrap_or_else(PoisonError::into_inner));
        let Some(Some(kernel)) = guard.as_deref_mut() else { fatal("the calling thread is not simulated") };
        CALLS.store(CALLS.load(Relaxed) + 1, Relaxed);
        kernel.busy_calls += 1;
        if kernel.busy_calls > MAX_BUSY_CALLS {
            let (now, pid, thread) = (kernel.now, kernel.pid(), thread::current());
            fatal(&format!("livelock at {now} ns: thread {:?} of {pid:?} is never idle", thread.name()));
        }
        f(kernel)
    })
}

/// Blocks until `wait` is signaled or the true time is `deadline`.
pub(crate) fn block(wait: Wait, deadline: u64) {
    switch(|kernel| kernel.scheduler.block(wait, deadline));
}

/// Runs `f` and then the scheduler. Returns when the calling thread is scheduled again.
pub(crate) fn switch(f: impl FnOnce(&mut Kernel)) {
    let (own, next) = with(|kernel| {
        f(kernel);
        (kernel.scheduler.current.gate, schedule(kernel))
    });
    if !ptr::eq(own, next) {
        outside(|| {
            open_gate(next);
            wait_at_gate(own);
        });
    }
}

fn schedule(kernel: &mut Kernel) -> &'static AtomicU32 {
    let now = kernel.now;
    if !kernel.schedule() {
        fatal(&format!("deadlock at {now} ns: {}", kernel.scheduler));
    }
    kernel.scheduler.current.gate
}

/// Joins the simulation, as the first step of a new thread.
pub(crate) fn enter_thread(gate: &AtomicU32) {
    wait_at_gate(gate);
    SIMULATED.set(true);
    ACCOUNT.set(Some(with(|kernel| kernel.process().heap_bytes)));
}

/// Leaves the simulation, as the last step of a thread.
pub(crate) fn exit_thread() {
    let next = with(|kernel| {
        kernel.scheduler.exit();
        schedule(kernel)
    });
    SIMULATED.set(false);
    open_gate(next);
}

// `thread::park` is unsuitable: the program may be inside it, and it is unavailable while a thread exits.
fn wait_at_gate(gate: &AtomicU32) {
    while gate.swap(0, Acquire) == 0 {
        futex(gate, libc::FUTEX_WAIT, 0);
    }
}

fn open_gate(gate: &AtomicU32) {
    gate.store(1, Release);
    futex(gate, libc::FUTEX_WAKE, 1);
}

fn futex(word: &AtomicU32, operation: i32, value: u32) {
    // SAFETY: The word outlives the call, and the timeout is null.
    unsafe {
        libc::syscall(libc::SYS_futex, word.as_ptr(), operation | libc::FUTEX_PRIVATE_FLAG, value, 0usize)
    };
}
