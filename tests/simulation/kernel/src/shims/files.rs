//! File calls. They act on real files, and report each change to the disk model.

use std::ffi::{CStr, OsStr};
use std::os::fd::{FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::{mem, slice};

use libc::{c_char, c_int, c_uint};
use rand::RngExt;

use super::intercept::{intercept, status, unsupported, value};
use crate::model::disks::ROOT_ALIAS;
use crate::model::scheduler::Wait;
use crate::runtime::{switch, with};

/// For the disks and backtraces. The rest of `/proc` and `/sys` would make a run depend on the real machine.
const REAL_PROC_FILES: [&str; 3] = [ROOT_ALIAS, "/proc/self/exe", "/proc/self/maps"];

pub(super) fn as_path(name: &CStr) -> &Path {
    Path::new(OsStr::from_bytes(name.to_bytes()))
}

intercept!(
    fn open64(name: *const c_char, flags: c_int, mode: c_uint) -> c_int {
        let path = as_path(CStr::from_ptr(name));
        let text = path.to_str().unwrap_or_default();
        if (path.starts_with("/proc") || path.starts_with("/sys"))
            && !REAL_PROC_FILES.iter().any(|real| path.starts_with(real))
        {
            let Some(content) = with(|kernel| kernel.machine().proc_file(text, kernel.now)) else {
                return status(Err(libc::ENOENT));
            };
            let fd = libc::memfd_create(name, libc::MFD_CLOEXEC);
            real::pwrite64(fd, content.as_ptr(), content.len(), 0);
            return fd;
        }
        with(|kernel| {
            let (pid, existing) = (kernel.pid(), kernel.disks.find(path));
            let fd = real::open64(name, flags, mode);
            if fd >= 0
                && let Some(node) = existing.or_else(|| kernel.disks.created(pid, path))
            {
                kernel.disks.opened(pid, node, OwnedFd::from_raw_fd(fd));
                if flags & libc::O_TRUNC != 0 {
                    kernel.disks.modify(fd, |content| content.set_length(0));
                }
            }
            fd
        })
    }

    fn pwrite64(fd: c_int, buffer: *const u8, length: usize, offset: i64) -> isize {
        let fitting = with(|kernel| kernel.fitting(fd, || offset as usize, length));
        let written = value(fitting.map(|length| real::pwrite64(fd, buffer, length, offset)));
        if written > 0 {
            let bytes = slice::from_raw_parts(buffer, written as usize);
            with(|kernel| kernel.disks.modify(fd, |content| content.write(offset as usize, bytes)));
        }
        written
    }

    fn ftruncate64(fd: c_int, length: i64) -> c_int {
        let result = real::ftruncate64(fd, length);
        if result == 0 {
            with(|kernel| kernel.disks.modify(fd, |content| content.set_length(length as usize)));
        }
        result
    }

    fn fsync(fd: c_int) -> c_int {
        let Some(node @ (host, _)) = with(|kernel| kernel.disks.node(fd)) else { return 0 };
        switch(|kernel| {
            let (min, max) = kernel.machines[host.0].sync_time;
            kernel
                .scheduler
                .block(Wait::Sync(host), kernel.now.saturating_add(kernel.rng.random_range(min..=max)));
        });
        status(with(|kernel| {
            let fails = mem::take(&mut kernel.machines[host.0].fail_next_sync);
            kernel.disks.sync(node, !fails);
            if fails { Err(libc::EIO) } else { Ok(()) }
        }))
    }

    fn fdatasync(fd: c_int) -> c_int {
        fsync(fd)
    }

    fn copy_file_range(
        from: c_int,
        from_offset: *mut i64,
        to: c_int,
        to_offset: *mut i64,
        length: usize,
        flags: c_uint,
    ) -> isize {
        unsupported("copy_file_range")
    }
);
