//! Directory calls. They act on real directories, and report each change to the disk model.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ffi::CStr;
use std::path::Path;
use std::{iter, ptr};

use libc::{AT_FDCWD, DIR, c_char, c_int, dirent64};

use super::files::as_path;
use super::intercept::intercept;
use crate::runtime::with;

thread_local! {
    /// For each open directory stream, its sorted entries and the number already read.
    static LISTINGS: RefCell<BTreeMap<*mut DIR, (Vec<dirent64>, usize)>> = const { RefCell::new(BTreeMap::new()) };
}

/// Records a rename or removal if `call` succeeds.
fn relink(from: &Path, to: Option<&Path>, call: impl FnOnce() -> c_int) -> c_int {
    with(|kernel| {
        let (node, result) = (kernel.disks.find(from), call());
        if let (Some(node), 0) = (node, result) {
            kernel.disks.moved(kernel.pid(), node, Some(from), to);
        }
        result
    })
}

intercept!(
    fn mkdir(name: *const c_char, mode: libc::mode_t) -> c_int {
        let result = real::mkdir(name, mode);
        if result == 0 {
            with(|kernel| kernel.disks.created(kernel.pid(), as_path(CStr::from_ptr(name))));
        }
        result
    }

    fn rename(from: *const c_char, to: *const c_char) -> c_int {
        relink(as_path(CStr::from_ptr(from)), Some(as_path(CStr::from_ptr(to))), || real::rename(from, to))
    }

    fn unlinkat(directory: c_int, name: *const c_char, flags: c_int) -> c_int {
        let base = if directory == AT_FDCWD { ".".to_owned() } else { format!("/proc/self/fd/{directory}") };
        let path = Path::new(&base).join(as_path(CStr::from_ptr(name)));
        relink(&path, None, || real::unlinkat(directory, name, flags))
    }

    fn unlink(name: *const c_char) -> c_int {
        unlinkat(AT_FDCWD, name, 0)
    }

    fn rmdir(name: *const c_char) -> c_int {
        unlinkat(AT_FDCWD, name, libc::AT_REMOVEDIR)
    }

    fn readdir64(stream: *mut DIR) -> *mut dirent64 {
        // The real order depends on the file system.
        let list = || {
            let mut entries = Vec::from_iter(iter::from_fn(|| {
                let entry = ptr::NonNull::new(real::readdir64(stream))?.as_ptr();
                // A record is only as long as its name requires.
                let mut copy: dirent64 = std::mem::zeroed();
                let length = size_of::<dirent64>().min((*entry).d_reclen.into());
                (&raw mut copy).cast::<u8>().copy_from(entry.cast(), length);
                Some(copy)
            }));
            entries.sort_by_key(|entry| entry.d_name);
            (entries, 0)
        };
        LISTINGS.with_borrow_mut(|listings| {
            let (entries, read) = listings.entry(stream).or_insert_with(list);
            *read += 1;
            entries.get_mut(*read - 1).map_or(ptr::null_mut(), ptr::from_mut)
        })
    }

    fn closedir(stream: *mut DIR) -> c_int {
        LISTINGS.with_borrow_mut(|listings| listings.remove(&stream));
        real::closedir(stream)
    }
);
