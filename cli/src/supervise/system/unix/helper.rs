//! Starts this program again as a helper process.
//!
//! A helper's name does not contain `ticketing`, so that it survives `killall` and `pkill`.

use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};
use std::{env, fs, io};

use nix::sys::signal::SigSet;

/// Starts a helper in its own process group, with all signals blocked.
#[allow(unsafe_code, reason = "runs code between fork and exec")]
pub(crate) fn spawn(name: &str, configure: impl Fn(&mut Command) -> io::Result<()>) -> io::Result<Child> {
    let spawn = |mut command: Command| {
        // A service manager signals every process of a service, and a helper must outlast the command's
        // drain. The mask survives exec, so it also covers the helper's startup.
        // SAFETY: the closure makes only async-signal-safe calls and does not allocate.
        unsafe { command.pre_exec(|| Ok(SigSet::all().thread_block()?)) };
        // A helper needs no environment, which may contain secrets.
        configure(command.arg0(name).env_clear().process_group(0).stderr(Stdio::null()))?;
        command.spawn()
    };
    match spawn(Command::new(env::current_exe()?)) {
        // An upgrade has replaced the file.
        Err(error) if cfg!(target_os = "linux") && error.kind() == io::ErrorKind::NotFound => {
            spawn(Command::new("/proc/self/exe"))
        }
        result => result,
    }
}

/// Renames this process on Linux, which names it after its file.
pub(crate) fn set_name(name: &str) {
    let _ = fs::write("/proc/self/comm", name);
}
