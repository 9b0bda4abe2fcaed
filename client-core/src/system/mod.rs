//! Operating system services: the clock, threads, descriptors and fork handling.

pub(crate) mod background;
pub(crate) mod clock;
pub(crate) mod descriptors;
pub(crate) mod environment;
pub(crate) mod fork;
pub(crate) mod mutex;
pub(crate) mod padded;
pub(crate) mod poller;
pub(crate) mod threads;
pub(crate) mod wakeup;
#[cfg(windows)]
pub(crate) mod windows;
