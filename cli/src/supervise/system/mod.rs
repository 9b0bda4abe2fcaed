//! Platform-specific code: command lookup, signal handling and process supervision.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use unix::{exec, guard, relay, signals, stdout, supervise};
#[cfg(windows)]
pub(crate) use windows::{exec, guard, signals, supervise};
