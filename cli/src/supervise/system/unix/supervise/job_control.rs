//! Job control for a running command: the terminal's keys, stops, and which process group is in the foreground.
//!
//! If `nsenter` or `unshare` starts `ticketing` directly in another PID namespace, it has no job control. Ctrl-Z
//! then does not stop renewal, and a command that reads the terminal stops at its first read while it holds the
//! lock. `--foreground` lets the command read, but the command then receives Ctrl-C twice, and its children are
//! supervised only if `/proc` belongs to the namespace. An interactive shell in that namespace avoids all this.

use std::io;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_current_process_group, kill_process};

use crate::output;
use crate::supervise::system::unix::descendants::Descendants;
use crate::supervise::system::unix::process_table::{self, Process};
use crate::supervise::system::unix::relay::{self, Relay};
use crate::supervise::system::unix::signals::Signals;
use crate::supervise::system::unix::stop::Stop;
use crate::supervise::system::unix::supervise::RunningCommand;
use crate::supervise::system::unix::terminal::Terminal;

/// Time for others to react to a stop before it is undone: `ssh` and `runuser` stop themselves, and a shell takes
/// the terminal.
const SETTLE: Duration = Duration::from_millis(100);

impl RunningCommand<'_> {
    /// Handles the signals that the terminal has sent to the command's group.
    pub(super) fn poll_relay(&mut self) {
        for signal in self.relay.as_ref().map(Relay::take).unwrap_or_default() {
            if let Signal::TTIN | Signal::TTOU = signal {
                self.request = Some(signal);
                continue;
            } else if self.signals.ignores(signal) {
                continue;
            }
            if let Some(terminal) = self.terminal.as_mut().filter(|_| signal != Signal::TSTP) {
                terminal.is_raw_since_interrupt = false;
            }
            let owns_keys = self.owns_keys();
            if signal == Signal::TSTP {
                self.request = (!owns_keys).then_some(signal);
                continue;
            }
            self.signals.record(signal);
            (self.interrupt, self.duplicate) = (Some(signal), self.foreground.then_some(signal));
            if owns_keys {
                // Find the session of a `su` before that exits.
                self.descendants().scan();
            } else {
                self.spread(signal);
            }
        }
    }

    /// Whether the effect of a key is left to the command. At the prompt of `ticketing hold KEY -- bash`, Ctrl-Z
    /// must do nothing, and Ctrl-C must spare background jobs.
    fn owns_keys(&mut self) -> bool {
        let Some(terminal) = self.terminal.as_mut().filter(|_| !self.foreground) else { return false };
        terminal.check_use();
        // A shell without a line editor stays in canonical mode.
        let has_job_control =
            |it: &Process| it.pid == self.main.id() && it.ignores(Signal::TSTP) && it.ignores(Signal::TTOU);
        self.descendants.set_guard(self.guard.id());
        self.is_shell |= cfg!(target_os = "linux") && self.descendants.scan().iter().any(has_job_control);
        self.is_shell || terminal.is_used || terminal.is_whole_job()
    }

    /// Sends a terminal's signal to the processes that have not received it.
    pub(super) fn spread(&mut self, signal: Signal) {
        let group = if self.foreground { process_table::own_group() } else { self.main.id() };
        self.stop = Some(Stop::spread(self.descendants(), signal, group));
    }

    /// Signals the command's own process group, as its terminal would.
    pub(super) fn forward_job_control(&mut self, signal: Signal) {
        if signal == Signal::CONT {
            // The lease kept running while the job was stopped.
            if self.lease.until_term().is_zero() {
                return;
            }
            self.descendants.prune();
            if let Some(terminal) = &mut self.terminal {
                terminal.lend(self.descendants.main_group());
            }
        }
        self.descendants.signal_main(signal);
        if signal == Signal::TSTP
            && let Some(terminal) = &mut self.terminal
            && terminal.has_job_control()
        {
            terminal.take_back(Some(self.main.id()));
            // The shell continues this process, which then continues the command. A shell that
            // waits for another process of the job, such as a script, may already have sent
            // SIGCONT.
            if self.signals.is_stop_pending() {
                let _ = kill_process(getpid(), Signal::STOP);
            }
            // Consume the command's stop notification.
            let _ = self.main.stopped();
        }
    }

    /// Gives the command the terminal if it needs it, and handles a stop that this process did not cause.
    pub(super) async fn follow_job_control(&mut self) -> io::Result<()> {
        // Without a terminal, the sender of a stop signal must continue the command.
        let stopped = self.main.stopped()?.filter(|_| !self.guard.has_fired());
        if stopped.is_some() {
            self.poll_relay();
        }
        let Some(terminal) = &mut self.terminal else { return Ok(()) };
        terminal.check_use();
        match self.request.take().or(stopped) {
            Some(signal @ (Signal::TTIN | Signal::TTOU)) => {
                (terminal.is_wanted, terminal.is_used) = (true, true);
                self.lease.sleep(SETTLE.min(self.lease.until_term())).await;
                if claim(terminal, &mut self.descendants, self.main.id()) {
                    self.descendants.signal_main(Signal::CONT);
                } else if terminal.has_job_control() {
                    // The job is in the background. Its shell or an enclosing `ticketing` continues it.
                    relay::pass_on(signal);
                }
            }
            Some(_) if terminal.is_lent && terminal.has_job_control() => {
                if stopped.is_none() {
                    // A full-screen program restores the terminal before it stops.
                    self.lease.sleep(SETTLE.min(self.lease.until_term())).await;
                }
                // Ctrl-Z in the command stops the whole job. This process stops in its own SIGTSTP handler.
                terminal.take_back(Some(self.main.id()));
                let _ = kill_current_process_group(Signal::TSTP);
            }
            // No shell could continue the command later.
            Some(_) if terminal.is_lent => self.descendants.signal_main(Signal::CONT),
            // No signal reports that `fg` has moved a running job to the foreground.
            _ if !self.signals.is_stop_pending() => terminal.lend(self.descendants.main_group()),
            _ => {}
        }
        Ok(())
    }

    /// Handles the stop of this job after one of its processes, such as a pager, has used the terminal.
    pub(super) async fn yield_terminal(&mut self) {
        let Some(terminal) = &mut self.terminal else { return };
        let was_lent = terminal.is_lent;
        if was_lent {
            terminal.is_wanted = false;
            self.lease.sleep(SETTLE.min(self.lease.until_term())).await;
        }
        if !self.signals.is_stop_pending() {
            return;
        }
        if claim(terminal, &mut self.descendants, terminal.job) {
            let _ = kill_current_process_group(Signal::CONT);
        } else if was_lent {
            output::note(
                "warning: the caller was stopped for using the command's terminal; run fg, or use --foreground",
            );
        } else {
            self.forward_job_control(Signal::TSTP);
        }
    }
}

/// Moves `group` to the foreground, unless the terminal belongs to another job. Returns whether it did.
fn claim(terminal: &mut Terminal, descendants: &mut Descendants, group: Pid) -> bool {
    let mut is_moved = false;
    // Another `ticketing` of this job can move the terminal during the check.
    for _ in 0..3 {
        let owner = terminal.foreground().filter(|&owner| descendants.is_part_of(terminal.job, owner));
        is_moved = owner.is_some_and(|owner| terminal.transfer(owner, group));
        if is_moved {
            break;
        }
    }
    terminal.is_lent = is_moved && group != terminal.job;
    is_moved
}

/// Takes the terminal back from a finished command, and continues a pager that has just been stopped for using it.
pub(super) fn return_terminal(terminal: Option<&mut Terminal>, group: Option<Pid>, signals: &Signals) {
    if terminal.is_some_and(|terminal| terminal.take_back(group)) && signals.is_stop_pending() {
        let _ = kill_current_process_group(Signal::CONT);
    }
    signals.set_idle(true);
}
