//! Detects whether a file was written under its final name, or renamed to it.
//!
//! Metadata cannot show this: a file that was deleted and is being written again has a new inode, like one that was
//! renamed. Only Linux reports it, and only for changes that are made on this machine.

use std::ffi::OsString;

/// A name in a watched directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DirectoryEntry {
    watch: i32,
    name: OsString,
}

/// A change in a watched directory.
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "only Linux reports events"))]
pub(super) enum Event {
    Written(DirectoryEntry),
    RenamedTo(DirectoryEntry),
    /// Any file may have been written.
    Overflow,
}

pub(super) use system::WriteMonitor;

#[cfg(target_os = "linux")]
mod system {
    use std::collections::BTreeSet;
    use std::ffi::OsStr;
    use std::mem::MaybeUninit;
    use std::os::fd::OwnedFd;
    use std::os::unix::ffi::OsStrExt as _;
    use std::path::Path;
    use std::sync::{Mutex, PoisonError};

    use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
    use tracing::warn;

    use super::{DirectoryEntry, Event};

    /// More than the kernel queues by default, but a busy directory must not keep the caller forever.
    const MAX_EVENTS: usize = 1 << 16;

    /// An inotify instance.
    #[derive(Debug)]
    pub(in super::super) struct WriteMonitor {
        inotify: OwnedFd,
        watches: Mutex<BTreeSet<i32>>,
    }

    impl WriteMonitor {
        pub(in super::super) fn new() -> Option<Self> {
            let inotify = inotify::init(CreateFlags::NONBLOCK | CreateFlags::CLOEXEC).inspect_err(|error| {
                warn!(%error, "cannot use inotify: a file that is deleted and written again counts as replaced");
            });
            Some(Self { inotify: inotify.ok()?, watches: Mutex::default() })
        }

        /// Watches the directory of `file`. This accesses the file system, and can block.
        pub(in super::super) fn watch(&self, file: &Path) -> Option<DirectoryEntry> {
            let flags =
                WatchFlags::CREATE | WatchFlags::MODIFY | WatchFlags::MOVED_TO | WatchFlags::EXCL_UNLINK;
            let watch = inotify::add_watch(&self.inotify, file.parent()?, flags).ok()?;
            self.watches.lock().unwrap_or_else(PoisonError::into_inner).insert(watch);
            Some(DirectoryEntry { watch, name: file.file_name()?.to_owned() })
        }

        /// Stops watching the directories that contain none of these entries.
        pub(in super::super) fn retain<'a>(&self, entries: impl Iterator<Item = &'a DirectoryEntry>) {
            let needed: BTreeSet<_> = entries.map(|entry| entry.watch).collect();
            let mut watches = self.watches.lock().unwrap_or_else(PoisonError::into_inner);
            for watch in watches.extract_if(.., |watch| !needed.contains(watch)) {
                // This fails if the directory was deleted, which has ended the watch already.
                let _ = inotify::remove_watch(&self.inotify, watch);
            }
        }

        /// Visits the events since the last call, in order.
        pub(in super::super) fn drain(&self, mut visit: impl FnMut(Event)) {
            let mut buffer = [MaybeUninit::uninit(); 4096];
            let mut events = inotify::Reader::new(&self.inotify, &mut buffer);
            for _ in 0..MAX_EVENTS {
                let Ok(event) = events.next() else { return };
                let name = event.file_name().map(|name| OsStr::from_bytes(name.to_bytes()).to_owned());
                match name.map(|name| DirectoryEntry { watch: event.wd(), name }) {
                    Some(entry) if event.events().contains(ReadFlags::MOVED_TO) => {
                        visit(Event::RenamedTo(entry));
                    }
                    Some(entry) => visit(Event::Written(entry)),
                    None if event.events().contains(ReadFlags::QUEUE_OVERFLOW) => visit(Event::Overflow),
                    None => {}
                }
            }
            visit(Event::Overflow);
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::path::Path;

    use super::{DirectoryEntry, Event};

    /// Not available on this system.
    #[derive(Debug)]
    pub(in super::super) enum WriteMonitor {}

    impl WriteMonitor {
        pub(in super::super) const fn new() -> Option<Self> {
            None
        }

        pub(in super::super) const fn watch(&self, _: &Path) -> Option<DirectoryEntry> {
            match *self {}
        }

        pub(in super::super) fn retain<'a>(&self, _: impl Iterator<Item = &'a DirectoryEntry>) {
            match *self {}
        }

        pub(in super::super) fn drain(&self, _: impl FnMut(Event)) {
            match *self {}
        }
    }
}
