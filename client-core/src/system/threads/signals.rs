//! Spawning threads with signals blocked.

#[cfg(unix)]
use nix::sys::signal::{SigSet, SigmaskHow, Signal};

/// Signals that a thread's own faults raise. Blocking them would kill the process without running its
/// crash handlers.
#[cfg(unix)]
const FAULTS: [Signal; 7] = [
    Signal::SIGABRT,
    Signal::SIGBUS,
    Signal::SIGFPE,
    Signal::SIGILL,
    Signal::SIGSEGV,
    Signal::SIGSYS,
    Signal::SIGTRAP,
];

/// Calls `start` with all signals except faults blocked, so that the threads it spawns, and their
/// descendants, never receive the program's signals.
///
/// A process-directed signal goes to any thread that does not block it. A program that blocks SIGTERM
/// to read it from a signalfd would be killed through a library thread, and signal handlers would run
/// there instead of interrupting the thread that expects them.
///
/// A new thread inherits the mask, so there is no window in which it is unmasked.
#[cfg(unix)]
pub fn without_signals<T>(start: impl FnOnce() -> T) -> T {
    let mut signals = SigSet::all();
    FAULTS.into_iter().for_each(|fault| signals.remove(fault));
    // This fails only for an invalid argument.
    let before = signals.thread_swap_mask(SigmaskHow::SIG_BLOCK);
    let started = start();
    if let Ok(before) = before {
        let _ = before.thread_set_mask();
    }
    started
}

/// Calls `start`, which spawns threads. Windows has no signal masks, but the library must outlive the threads.
#[cfg(windows)]
pub fn without_signals<T>(start: impl FnOnce() -> T) -> T {
    crate::system::windows::pin_library();
    start()
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::thread;

    use super::*;

    fn blocked() -> Vec<Signal> {
        let mask = SigSet::thread_get_mask().unwrap();
        Signal::iterator().filter(|signal| mask.contains(*signal)).collect()
    }

    #[test]
    fn spawned_threads_and_descendants_block_all_signals_except_faults() {
        let before = blocked();
        let thread =
            without_signals(|| thread::spawn(|| (blocked(), thread::spawn(blocked).join().unwrap())));
        assert_eq!(blocked(), before, "the spawning thread's mask is restored");
        let (child, grandchild) = thread.join().unwrap();
        assert_eq!(child, grandchild);
        // SIGKILL and SIGSTOP cannot be blocked.
        let never = [&FAULTS[..], &[Signal::SIGKILL, Signal::SIGSTOP]].concat();
        assert!(
            Signal::iterator().all(|signal| child.contains(&signal) != never.contains(&signal)),
            "{child:?}"
        );
    }
}
