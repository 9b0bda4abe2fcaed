//! Process-wide setup: signals, resource limits and the allocator.

use std::io;

/// Raises the soft limit of open files to `wanted`, or as far as the hard limit allows.
#[cfg(unix)]
pub(crate) fn raise_open_files(wanted: u64) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < wanted) {
        let reachable = limit.maximum.map_or(wanted, |maximum| maximum.min(wanted));
        // On failure, the connection limit is derived from the unchanged value.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(reachable), ..limit });
    }
}

/// Windows has no such limit.
#[cfg(windows)]
pub(crate) fn raise_open_files(_wanted: u64) {}

/// Under a tight memory limit, re-executes the program with allocator settings that favour size over speed.
///
/// By default glibc reserves 64 MiB of address space for each thread, and jemalloc keeps several arenas,
/// background threads and freed pages. An idle node then maps 400 MiB. Both read their settings before
/// `main`, and built-in settings would slow down servers that have enough memory.
#[cfg(target_os = "linux")]
pub(crate) fn tune_allocator() -> io::Result<()> {
    use std::env;
    use std::os::unix::process::CommandExt as _;

    use crate::config::Resources;

    const TIGHT_BYTES: u64 = 512 << 20;
    const SETTINGS: [(&str, &str); 2] = [
        ("MALLOC_ARENA_MAX", "1"),
        ("_RJEM_MALLOC_CONF", "narenas:1,background_thread:false,retain:false,dirty_decay_ms:0"),
    ];

    let resources = Resources::detect();
    let is_tight =
        resources.limits_address_space || resources.memory.is_some_and(|bytes| bytes < TIGHT_BYTES);
    // Keeping variables that are set respects the operator's choice, and ends the recursion.
    let missing: Vec<_> = SETTINGS.into_iter().filter(|(name, _)| env::var_os(name).is_none()).collect();
    if !is_tight || missing.is_empty() {
        return Ok(());
    }
    let mut args = env::args_os();
    let mut command = std::process::Command::new(env::current_exe()?);
    Err(command.arg0(args.next().unwrap_or_default()).args(args).envs(missing).exec())
}

/// Memory limits are detected only on Linux.
#[cfg(not(target_os = "linux"))]
pub(crate) fn tune_allocator() -> io::Result<()> {
    Ok(())
}

/// Restricts new files to their owner, because they contain keys, owners and tokens.
#[cfg(unix)]
pub(crate) fn keep_files_private() {
    use rustix::fs::Mode;

    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// On Windows, files inherit the permissions of their directory.
#[cfg(windows)]
pub(crate) fn keep_files_private() {}

/// Shuts down gracefully when standard input closes, which happens however the parent process exits.
#[cfg(unix)]
pub(crate) fn end_with_stdin() {
    std::thread::spawn(|| {
        // The parent never writes to it.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::TERM);
    });
}

/// The Windows equivalent, without signals.
#[cfg(windows)]
pub(crate) fn end_with_stdin() {
    std::thread::spawn(|| {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        STDIN_ENDED.notify_one();
    });
}

#[cfg(windows)]
static STDIN_ENDED: tokio::sync::Notify = tokio::sync::Notify::const_new();

/// Whether systemd has started this very process. Its other variables are inherited by every descendant of a service.
pub(crate) fn is_systemd_service() -> bool {
    std::env::var("SYSTEMD_EXEC_PID").is_ok_and(|pid| pid.parse() == Ok(std::process::id()))
}

/// The action that a signal requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    /// SIGTERM or SIGINT. On Windows: Ctrl-C, Ctrl-Break, console close or system shutdown.
    Stop,
    /// SIGHUP.
    #[cfg_attr(windows, expect(dead_code, reason = "Windows has no SIGHUP"))]
    Reload,
}

impl Signals {
    /// Waits for the next stop signal, and ignores the others.
    pub(crate) async fn stop(&mut self) {
        while self.next().await != Signal::Stop {}
    }
}

/// The signals that the process listens for.
#[cfg(unix)]
pub(crate) struct Signals {
    terminate: tokio::signal::unix::Signal,
    interrupt: tokio::signal::unix::Signal,
    hangup: tokio::signal::unix::Signal,
    /// Without a handler, exceeding the file size limit kills the process silently. With one, the
    /// write fails and the error is logged.
    _file_size: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
    pub(crate) fn catch() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};

        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: signal(SignalKind::hangup())?,
            _file_size: signal(SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw()))?,
        })
    }

    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.terminate.recv() => Signal::Stop,
            _ = self.interrupt.recv() => Signal::Stop,
            _ = self.hangup.recv() => Signal::Reload,
        }
    }
}

/// The console events that the process listens for.
#[cfg(windows)]
pub(crate) struct Signals {
    interrupt: tokio::signal::windows::CtrlC,
    terminate: tokio::signal::windows::CtrlBreak,
    closed: tokio::signal::windows::CtrlClose,
    shutdown: tokio::signal::windows::CtrlShutdown,
}

#[cfg(windows)]
impl Signals {
    pub(crate) fn catch() -> io::Result<Self> {
        use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close, ctrl_shutdown};

        Ok(Self {
            interrupt: ctrl_c()?,
            terminate: ctrl_break()?,
            closed: ctrl_close()?,
            shutdown: ctrl_shutdown()?,
        })
    }

    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.closed.recv() => {}
            _ = self.shutdown.recv() => {}
            () = STDIN_ENDED.notified() => {}
        }
        Signal::Stop
    }
}
