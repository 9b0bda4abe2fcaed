//! Descriptors in a process that manages its own, as a daemon does, or has none left.

use std::io;

/// Calls `create` such that its descriptors are not 0, 1 or 2. If those are closed, the program is likely to
/// redirect them later, which would replace a connection.
#[cfg(unix)]
pub(crate) fn above_standard<T>(create: impl Fn() -> io::Result<T>) -> io::Result<T> {
    const MAX_RETRIES: u32 = 16;
    let standard = || [0, 1, 2].map(FileId::of);
    let mut retries = 0;
    loop {
        // Closed again afterwards, because the program may expect its next `open` to return them.
        let closed = standard().into_iter().filter(Option::is_none);
        let _placeholders: Vec<_> = closed.map(|_| std::fs::File::open("/")).collect();
        let before = standard();
        let created = create()?;
        // Another thread, such as that of a name lookup, can have held one of the numbers and closed it meanwhile.
        if standard() == before || retries == MAX_RETRIES {
            return Ok(created);
        }
        retries += 1;
    }
}

#[cfg(not(unix))]
pub(crate) fn above_standard<T>(create: impl Fn() -> io::Result<T>) -> io::Result<T> {
    create()
}

/// Fails if the process cannot open `count` more descriptors.
pub(crate) fn check_free(count: usize) -> io::Result<()> {
    let files: io::Result<Vec<_>> = (0..count).map(|_| std::fs::File::open("/")).collect();
    files.err().filter(is_shortage).map_or(Ok(()), Err)
}

fn is_shortage(error: &io::Error) -> bool {
    #[cfg(unix)]
    const CODES: &[i32] = &[libc::EMFILE, libc::ENFILE];
    #[cfg(not(unix))]
    const CODES: &[i32] = &[];
    error.raw_os_error().is_some_and(|code| CODES.contains(&code))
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
