//! One descriptor that is readable while any of several others is, for another language's event loop to watch.
//!
//! It exists only on Linux. Not every event loop can watch a kqueue, and Windows has no counterpart.

use std::io;

use smallvec::SmallVec;

#[cfg(target_os = "linux")]
pub(crate) use linux::Poller;
#[cfg(not(target_os = "linux"))]
pub(crate) use unsupported::Poller;

/// The most descriptors that one check reports. The next check reports the others.
const MAX_READABLE: usize = 16;

/// The tokens of the descriptors that are readable.
pub(crate) type Readable = SmallVec<u64, MAX_READABLE>;

#[cfg(target_os = "linux")]
mod linux {
    use std::mem::MaybeUninit;
    use std::os::fd::{AsFd, AsRawFd as _, OwnedFd};

    use rustix::event::Timespec;
    use rustix::event::epoll::{self, CreateFlags, EventData, EventFlags};

    use super::{MAX_READABLE, Readable, io};
    use crate::system::descriptors::above_standard;

    /// A level-triggered epoll instance. A forked child shares it with its parent, and so must never use it.
    #[derive(Debug)]
    pub(crate) struct Poller(OwnedFd);

    impl Poller {
        pub(crate) fn new() -> io::Result<Self> {
            above_standard(|| Ok(epoll::create(CreateFlags::CLOEXEC)?)).map(Self)
        }

        pub(crate) fn descriptor(&self) -> i32 {
            self.0.as_raw_fd()
        }

        pub(crate) fn add(&self, source: &impl AsFd, token: u64) -> io::Result<()> {
            Ok(epoll::add(&self.0, source, EventData::new_u64(token), EventFlags::IN)?)
        }

        pub(crate) fn remove(&self, source: &impl AsFd) {
            // This fails only if the program has closed one of the descriptors.
            let _ = epoll::delete(&self.0, source);
        }

        /// Never blocks. It reports nothing if the check fails.
        pub(crate) fn readable(&self) -> Readable {
            let mut events = [MaybeUninit::uninit(); MAX_READABLE];
            let checked = epoll::wait(&self.0, &mut events, Some(&Timespec::default()));
            checked.iter().flat_map(|(events, _)| events.iter()).map(|event| { event.data }.u64()).collect()
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod unsupported {
    use super::{Readable, io};

    /// It cannot be created.
    #[derive(Debug)]
    pub(crate) struct Poller(std::convert::Infallible);

    impl Poller {
        pub(crate) fn new() -> io::Result<Self> {
            Err(io::ErrorKind::Unsupported.into())
        }

        pub(crate) const fn descriptor(&self) -> i32 {
            match self.0 {}
        }

        pub(crate) const fn add<S>(&self, _: &S, _: u64) -> io::Result<()> {
            match self.0 {}
        }

        pub(crate) const fn remove<S>(&self, _: &S) {
            match self.0 {}
        }

        pub(crate) const fn readable(&self) -> Readable {
            match self.0 {}
        }
    }
}
