//! The guard: a watchdog process that kills `ticketing` if it is suspended or blocked when its lease is about to
//! expire. That closes the job object, which kills the command's processes.

#![allow(unsafe_code, reason = "these Windows functions have no safe wrappers")]

use std::ffi::c_void;
use std::io::{self, Read as _};
use std::process::{self, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{env, thread};

use tokio::io::AsyncWriteExt as _;
use tokio::process::{ChildStdin, Command};
use tokio::time::timeout;
use windows_link::link;

use crate::output::exit::Exit;

link!("kernel32.dll" "system" fn GetTickCount64() -> u64);
link!("kernel32.dll" "system" fn OpenProcess(access: u32, inherit: i32, id: u32) -> *mut c_void);
link!("kernel32.dll" "system" fn TerminateProcess(process: *mut c_void, code: u32) -> i32);

/// The argument that starts this program as a guard.
pub(crate) const ARGUMENT: &str = "__guard";

/// The time to read the deadlines that queued up while the guard itself was delayed.
const CATCH_UP_TIME: Duration = Duration::from_millis(10);

/// A write blocks once a suspended guard's pipe is full.
const SEND_TIMEOUT: Duration = Duration::from_millis(250);

/// Without a console, the guard receives no Ctrl-C.
const DETACHED_PROCESS: u32 = 8;
const PROCESS_TERMINATE: u32 = 1;

/// Milliseconds since the system started.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Deadline(u64);

impl Deadline {
    /// Disarms the guard.
    pub(crate) const NEVER: Self = Self(u64::MAX);

    /// The deadline `left` from now. The clock is read first, so that a pause between the two reads
    /// cannot make the deadline later.
    pub(crate) fn after(left: impl FnOnce() -> Duration) -> Self {
        Self(now().saturating_add(left().as_millis().try_into().unwrap_or(u64::MAX)))
    }
}

/// The supervisor's side of the guard, which exits when this is dropped.
#[derive(Debug)]
pub(crate) struct Guard(ChildStdin);

impl Guard {
    /// Starts a guard process, which is not armed yet.
    pub(crate) fn start() -> io::Result<Self> {
        let mut process = Command::new(env::current_exe()?)
            .args([ARGUMENT, &process::id().to_string()])
            // The guard needs no environment, which may contain secrets.
            .env_clear()
            .creation_flags(DETACHED_PROCESS)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self(process.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?))
    }

    /// Replaces the deadline, and a guard that has been killed or suspended.
    pub(crate) async fn set(&mut self, deadline: Deadline) -> io::Result<()> {
        if self.send(deadline).await.is_err() {
            *self = Self::start()?;
            self.send(deadline).await?;
        }
        Ok(())
    }

    async fn send(&mut self, Deadline(deadline): Deadline) -> io::Result<()> {
        let send = async {
            self.0.write_all(&deadline.to_le_bytes()).await?;
            self.0.flush().await
        };
        timeout(SEND_TIMEOUT, send).await?
    }
}

/// Main function of the guard process.
pub(crate) fn run() {
    let Some(id) = env::args_os().nth(2).and_then(|id| id.to_str()?.parse().ok()) else { return };
    // SAFETY: the function has no preconditions. If the ID was reused, the supervisor's pipe is closed already.
    let supervisor = unsafe { OpenProcess(PROCESS_TERMINATE, 0, id) };
    let (sender, deadlines) = mpsc::sync_channel(0);
    let read = move || {
        let mut message = [0; 8];
        while io::stdin().read_exact(&mut message).is_ok() && sender.send(u64::from_le_bytes(message)).is_ok()
        {
        }
    };
    if supervisor.is_null() || thread::Builder::new().spawn(read).is_err() {
        return;
    }
    // These waits pause during system suspend, so after a resume the supervisor acts first.
    let mut next = deadlines.recv().map_err(RecvTimeoutError::from);
    while let Ok(deadline) = next {
        let left = Duration::from_millis(deadline.saturating_sub(now()));
        next = deadlines.recv_timeout(left).or_else(|_| deadlines.recv_timeout(CATCH_UP_TIME));
    }
    if next == Err(RecvTimeoutError::Timeout) {
        // SAFETY: the handle is open.
        unsafe { TerminateProcess(supervisor, Exit::Lost.code().into()) };
    }
}

fn now() -> u64 {
    // SAFETY: the function has no preconditions.
    unsafe { GetTickCount64() }
}
