//! The relay: a process in the command's group that reports the terminal's signals to the supervisor.
//!
//! A terminal signals one process group. The status of the command's first process does not reveal those signals:
//! a program can handle Ctrl-C or exit with 130 without it, and `timeout` keeps running while its child is stopped.

#![allow(unsafe_code, reason = "reads the sender of a signal, and runs code between fork and exec")]

use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use nix::libc::{c_int, c_void, siginfo_t};
use nix::sys::signal::{self, SaFlags, SigAction, SigHandler, SigSet, sigaction};
use nix::unistd::{self, getpgrp, getppid, getsid, setpgid};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_current_process_group, kill_process, waitid};

use crate::supervise::system::unix::helper;
use crate::supervise::system::unix::process_table::{self, Mark};

/// The argument that starts this program as a relay.
pub(crate) const ARGUMENT: &str = "__relay";
pub(crate) const NAME: &str = "lock-relay";

/// Bounds the wait for a relay that gets no CPU time. The guard enforces the lease meanwhile.
const TIMEOUT: Duration = Duration::from_secs(1);

const REPORTED: [Signal; 6] =
    [Signal::INT, Signal::QUIT, Signal::HUP, Signal::TSTP, Signal::TTIN, Signal::TTOU];

/// Precedes a terminal's signal that a nested `ticketing` passes on, to distinguish it from a job's `kill -INT 0`.
/// Processes ignore it by default.
const ANNOUNCEMENT: Signal = Signal::URG;

/// The masks of the signals that the relay has received since its last report.
static FROM_TERMINAL: AtomicU32 = AtomicU32::new(0);
static FROM_PROCESS: AtomicU32 = AtomicU32::new(0);

/// The supervisor's side of the relay. A request is a process group to join, or 0. The response is a signal mask.
#[derive(Debug)]
pub(crate) struct Relay {
    process: Child,
    socket: UnixStream,
}

impl Relay {
    /// Starts a relay, which joins the group of `command` before that executes.
    pub(crate) fn start(command: &mut Command, mark: Mark) -> io::Result<Self> {
        let (socket, remote) = UnixStream::pair()?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        let inherited = socket.try_clone()?;
        let process = helper::spawn(NAME, |relay| {
            relay.arg(ARGUMENT).stdin(OwnedFd::from(remote.try_clone()?)).stdout(Stdio::null());
            // Without the mark, an enclosing `ticketing` would signal the command's group a second time.
            let set_mark = move || {
                process_table::set_mark(mark);
                Ok(())
            };
            // SAFETY: the closure makes only async-signal-safe calls and does not allocate.
            unsafe { relay.pre_exec(set_mark) };
            Ok(())
        })?;
        let join = move || {
            // The command is supervised even without a relay.
            let _ = request(&inherited, getpgrp().as_raw());
            Ok(())
        };
        // SAFETY: as above.
        unsafe { command.pre_exec(join) };
        Ok(Self { process, socket })
    }

    /// The signals that the terminal has sent to the command's group since the last call. SIGCHLD announces them.
    pub(crate) fn take(&self) -> Vec<Signal> {
        let mask = if self.resume() { request(&self.socket, 0).unwrap_or(0) } else { 0 };
        REPORTED.into_iter().filter(|signal| mask & 1 << signal.as_raw() != 0).collect()
    }

    /// Continues the relay if a SIGSTOP for its group has stopped it. Returns `false` if it has exited.
    fn resume(&self) -> bool {
        let pid = Pid::from_child(&self.process);
        let stop = waitid(WaitId::Pid(pid), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG);
        stop.is_ok_and(|stop| stop.is_none() || kill_process(pid, Signal::CONT).is_ok())
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // A relay that has exited may have been reaped, and its PID reused.
        if self.resume() {
            let _ = self.process.kill();
            let _ = self.process.wait();
        }
    }
}

/// Async-signal-safe.
fn request(mut socket: &UnixStream, group: i32) -> io::Result<u32> {
    socket.write_all(&group.to_ne_bytes())?;
    // Also consumes the responses to requests that timed out.
    let mut masks = [[0; 4]; 16];
    rustix::io::retry_on_intr(|| rustix::io::read(socket, masks.as_flattened_mut()))?;
    Ok(masks.into_iter().fold(0, |all, mask| all | u32::from_ne_bytes(mask)))
}

/// Passes a terminal's signal on to the script or pipeline that encloses `ticketing`.
pub(crate) fn pass_on(signal: Signal) {
    let _ = kill_current_process_group(ANNOUNCEMENT);
    let _ = kill_current_process_group(signal);
}

/// Main function of the relay process. Fails once the supervisor has exited.
pub(crate) fn run() -> io::Result<()> {
    helper::set_name(NAME);
    let action = SigAction::new(SigHandler::SigAction(record), SaFlags::SA_RESTART, SigSet::all());
    for handled in REPORTED.into_iter().chain([ANNOUNCEMENT]) {
        let handled = signal::Signal::try_from(handled.as_raw())?;
        // SAFETY: the handler uses only atomics and system calls.
        unsafe { sigaction(handled, &action) }?;
        SigSet::from(handled).thread_unblock()?;
    }
    let announcement = 1 << ANNOUNCEMENT.as_raw();
    loop {
        let mut group = [0; 4];
        io::stdin().read_exact(&mut group)?;
        if group != [0; 4] {
            setpgid(unistd::Pid::this(), unistd::Pid::from_raw(i32::from_ne_bytes(group)))?;
        }
        let mut mask = FROM_TERMINAL.swap(0, SeqCst);
        // An announcement stays valid until its signal arrives.
        let sent = FROM_PROCESS.fetch_and(announcement, SeqCst);
        if sent & announcement != 0 && sent != announcement {
            mask |= sent | FROM_PROCESS.swap(0, SeqCst);
        }
        rustix::io::write(io::stdin(), &mask.to_ne_bytes())?;
    }
}

extern "C" fn record(number: c_int, info: *mut siginfo_t, _: *mut c_void) {
    // SAFETY: with `SA_SIGINFO`, the kernel passes a valid record.
    let sender = unistd::Pid::from_raw(unsafe { (*info).si_pid() });
    // macOS can name the terminal emulator as the sender.
    let is_terminal = sender.as_raw() == 0
        || !cfg!(target_os = "linux") && getsid(Some(sender)).is_ok_and(|id| Ok(id) != getsid(None));
    let mask = if is_terminal { &FROM_TERMINAL } else { &FROM_PROCESS };
    mask.fetch_or(1 << number, SeqCst);
    let _ = signal::kill(getppid(), signal::SIGCHLD);
}
