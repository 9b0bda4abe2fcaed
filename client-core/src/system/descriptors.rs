//! Descriptors in a process that manages its own, as a daemon does.

/// Calls `create` such that its descriptors are not 0, 1 or 2. If those are closed, the program is likely to
/// redirect them later, which would replace a connection.
#[cfg(unix)]
pub(crate) fn above_standard<T>(create: impl FnOnce() -> T) -> T {
    // Closed again afterwards, because the program may expect its next `open` to return them.
    let closed = (0..=2).filter(|&descriptor| FileId::of(descriptor).is_none()).count();
    let _placeholders: Vec<_> = (0..closed).map(|_| std::fs::File::open("/")).collect();
    create()
}

#[cfg(not(unix))]
pub(crate) fn above_standard<T>(create: impl FnOnce() -> T) -> T {
    create()
}

/// Identifies the file behind a descriptor, whose number the program may have closed and reused.
#[cfg(unix)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileId([i128; 2]);

#[cfg(unix)]
impl FileId {
    /// `None` if the descriptor is closed. Async-signal-safe, and not a cancellation point.
    #[allow(unsafe_code, reason = "the descriptor is not owned, and may be closed")]
    pub(crate) fn of(descriptor: std::os::fd::RawFd) -> Option<Self> {
        let mut status = std::mem::MaybeUninit::<libc::stat>::uninit();
        // SAFETY: `fstat` accepts any number, and initializes `status` if it succeeds.
        let status =
            unsafe { (libc::fstat(descriptor, status.as_mut_ptr()) == 0).then(|| status.assume_init()) }?;
        Some(Self([status.st_dev.into(), status.st_ino.into()]))
    }
}
