//! Signals that `ticketing` handles in order to forward them.

use std::fs;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;

use rustix::process::{Signal, getpid, kill_process};
use signal_hook::flag;
use signal_hook::low_level::emulate_default_handler;
use tokio::signal::unix::{self, SignalKind, signal};

use crate::output::exit;
use crate::supervise::system::unix::children;
use crate::supervise::system::unix::terminal::Terminal;

const HANDLED: [Signal; 11] = [
    Signal::INT,
    Signal::TERM,
    Signal::HUP,
    Signal::QUIT,
    Signal::USR1,
    Signal::USR2,
    Signal::WINCH,
    Signal::TSTP,
    Signal::TTIN,
    Signal::TTOU,
    Signal::CONT,
];

/// Whether Ctrl-C was pressed. Global, because signals are process-wide.
static INTERRUPTED: AtomicBool = AtomicBool::new(false);

const STOP: usize = 1;
const CONTINUE: usize = 0;

/// A stream of the signals that this process receives.
#[derive(Debug)]
pub(crate) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    /// Whether a stop signal or `SIGCONT` arrived last. The streams do not preserve that order.
    last: Arc<AtomicUsize>,
    /// The mask of the signals that [`next`](Self::next) has returned.
    received: u64,
    /// Set by the `SIGTERM` handler, because the command's exit can be observed before the stream is polled.
    terminating: Arc<AtomicBool>,
    /// The mask of the signals that [`next_termination`](Self::next_termination) skips.
    reloads: u64,
    /// Whether no command is running, so that `SIGTTIN` and `SIGTTOU` stop this process as usual.
    idle: Arc<AtomicBool>,
}

impl Signals {
    /// Installs the handlers, replacing the signals' default actions.
    ///
    /// A signal that is already ignored (`nohup`, a shell's background job) stays ignored,
    /// because installing a handler would also reset it for the command.
    pub(crate) fn install() -> io::Result<Self> {
        let ignored = ignored();
        let last = Arc::new(AtomicUsize::new(CONTINUE));
        let terminating = Arc::default();
        let idle = Arc::new(AtomicBool::new(true));
        let mut streams = Vec::new();
        for handled in HANDLED.into_iter().filter(|handled| ignored & bit(*handled) == 0) {
            if let Signal::TSTP | Signal::TTIN | Signal::TTOU | Signal::CONT = handled {
                let state = if handled == Signal::CONT { CONTINUE } else { STOP };
                // Register the flag first, to minimize the window in which another signal can
                // arrive before it is set.
                flag::register_usize(handled.as_raw(), Arc::clone(&last), state)?;
            } else if handled == Signal::TERM {
                flag::register(handled.as_raw(), Arc::clone(&terminating))?;
            }
            if let Signal::TTIN | Signal::TTOU = handled {
                flag::register_conditional_default(handled.as_raw(), Arc::clone(&idle))?;
            }
            streams.push((handled, signal(SignalKind::from_raw(handled.as_raw()))?));
        }
        streams.push((Signal::CHILD, signal(SignalKind::child())?));
        Ok(Self { streams, last, received: 0, terminating, reloads: 0, idle })
    }

    /// Whether the signal was ignored at startup.
    pub(crate) fn ignores(&self, signal: Signal) -> bool {
        self.streams.iter().all(|(handled, _)| *handled != signal)
    }

    pub(crate) fn set_idle(&self, is_idle: bool) {
        self.idle.store(is_idle, Ordering::SeqCst);
    }

    /// Ignores reload signals while no command is running, because operators send them to every instance of
    /// a service. With a terminal, SIGHUP means that it was closed.
    pub(crate) fn ignore_reloads(&mut self) {
        let hangup = if Terminal::open().is_some() { 0 } else { bit(Signal::HUP) };
        self.reloads = hangup | bit(Signal::USR1) | bit(Signal::USR2);
    }

    /// Waits for the next signal, which includes `SIGCHLD`.
    pub(crate) async fn next(&mut self) -> Signal {
        let signal = poll_fn(|context| {
            self.streams
                .iter_mut()
                .find_map(|(signal, stream)| stream.poll_recv(context).is_ready().then_some(*signal))
                .map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        self.record(signal);
        signal
    }

    /// Counts a signal as received, such as one that the terminal has sent only to the command.
    pub(crate) fn record(&mut self, signal: Signal) {
        self.received |= bit(signal);
        INTERRUPTED.fetch_or(signal == Signal::INT, Ordering::Relaxed);
    }

    /// Waits for a termination signal and returns its number. For use while no command is running.
    pub(crate) async fn next_termination(&mut self) -> i32 {
        loop {
            let signal = self.next().await;
            if terminates_by_default(signal) && self.reloads & bit(signal) == 0 {
                return signal.as_raw();
            }
            if signal == Signal::TSTP {
                // Emulate the default action of Ctrl-Z.
                let _ = kill_process(getpid(), Signal::STOP);
            } else if signal == Signal::CHILD {
                // A daemon that an earlier command started can still leave orphans.
                children::reap().for_each(drop);
            }
        }
    }

    /// Whether `SIGTERM` has arrived, even if [`next`](Self::next) has not returned it yet.
    pub(crate) fn is_terminating(&self) -> bool {
        self.terminating.load(Ordering::SeqCst)
    }

    const fn has_received(&self, signal: Signal) -> bool {
        self.received & bit(signal) != 0
    }

    /// Whether the user wants a command that ended with this exit code to stay stopped. SIGHUP counts only
    /// if it killed the command, because it can also mean "reload".
    pub(crate) fn is_stop_requested(&self, code: i32) -> bool {
        self.is_terminating()
            || self.has_received(Signal::INT)
            || self.has_received(Signal::QUIT)
            || self.is_hangup(code)
    }

    /// Whether a forwarded `SIGHUP` caused this exit code.
    pub(crate) fn is_hangup(&self, code: i32) -> bool {
        self.has_received(Signal::HUP) && code == i32::from(exit::of_signal(Signal::HUP.as_raw()))
    }

    /// Whether the most recent job control signal was a stop signal rather than `SIGCONT`.
    pub(crate) fn is_stop_pending(&self) -> bool {
        self.last.load(Ordering::SeqCst) == STOP
    }
}

/// Emulates the default action of the stop signals for the first process of a container, to which Linux does not
/// apply it. For commands that do not install [`Signals`].
pub(crate) fn exit_on_stop_as_pid_1() -> io::Result<()> {
    if std::process::id() != 1 {
        return Ok(());
    }
    let ignored = ignored();
    let stops = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT].into_iter();
    for stop in stops.filter(|stop| ignored & bit(*stop) == 0).map(Signal::as_raw) {
        flag::register_conditional_shutdown(stop, exit::of_signal(stop).into(), Arc::new(true.into()))?;
    }
    Ok(())
}

/// Re-raises SIGINT if it caused this exit code.
///
/// A shell aborts a script on Ctrl-C only if the running command was killed by the signal.
/// After a normal exit, with any code, it continues with the next command.
pub(crate) fn reraise_interrupt(code: i32) {
    let is_interrupted =
        INTERRUPTED.load(Ordering::Relaxed) && code == i32::from(exit::of_signal(Signal::INT.as_raw()));
    // The first process of a container is immune to its own signals, so the emulation would abort it.
    if is_interrupted && std::process::id() != 1 {
        // If this fails, exit code 130 is the fallback.
        let _ = emulate_default_handler(Signal::INT.as_raw());
    }
}

/// Whether the signal's default action terminates a process.
fn terminates_by_default(signal: Signal) -> bool {
    ![Signal::WINCH, Signal::TSTP, Signal::TTIN, Signal::TTOU, Signal::CONT, Signal::CHILD].contains(&signal)
}

const fn bit(signal: Signal) -> u64 {
    1 << (signal.as_raw() - 1)
}

/// The mask of ignored signals from `/proc`, or 0 where that is unavailable.
fn ignored() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use nix::sys::signal::{SigSet, Signal as Raised, raise};

    use super::*;

    #[test]
    fn last_job_control_signal_wins() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let _entered = runtime.enter();
        // `Signals::install` skips ignored signals. Registering a handler clears an inherited `SIG_IGN`.
        for raised in [Signal::TSTP, Signal::CONT] {
            flag::register(raised.as_raw(), Arc::default()).unwrap();
            SigSet::from(Raised::try_from(raised.as_raw()).unwrap()).thread_unblock().unwrap();
        }
        let signals = Signals::install().unwrap();
        assert!(!signals.is_stop_pending());
        // `raise` delivers the signal before it returns. The streams are never read.
        for (raised, stops) in [(Raised::SIGTSTP, true), (Raised::SIGCONT, false), (Raised::SIGTSTP, true)] {
            raise(raised).unwrap();
            assert_eq!(signals.is_stop_pending(), stops, "{raised}");
        }
    }
}
