//! Heap accounting per simulated process.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::ptr;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// The byte counter of a process.
type Account = Option<&'static AtomicUsize>;

thread_local! {
    pub(crate) static ACCOUNT: Cell<Account> = const { Cell::new(None) };
}

/// Runs `f` without charging its allocations to the calling process.
pub fn untracked<R>(f: impl FnOnce() -> R) -> R {
    let account = ACCOUNT.take();
    let result = f();
    ACCOUNT.set(account);
    result
}

/// The global allocator that `Pid::heap_bytes` requires.
///
/// Each block ends with the account that was charged, because another process may free the block.
#[derive(Debug)]
pub struct Allocator;

fn with_trailer(layout: Layout) -> Option<Layout> {
    Layout::from_size_align(layout.size() + size_of::<Account>(), layout.align()).ok()
}

// SAFETY: Every block comes from `System`, with the requested alignment and more than the requested size.
unsafe impl GlobalAlloc for Allocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: The size is not zero.
        let block = with_trailer(layout).map_or(ptr::null_mut(), |layout| unsafe { System.alloc(layout) });
        if !block.is_null() {
            let account = ACCOUNT.get();
            // SAFETY: The trailer is within the block.
            unsafe { block.add(layout.size()).cast::<Account>().write_unaligned(account) };
            if let Some(bytes) = account {
                bytes.fetch_add(layout.size(), Relaxed);
            }
        }
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: `alloc` extended the same layout and wrote the trailer.
        unsafe {
            if let Some(bytes) = block.add(layout.size()).cast::<Account>().read_unaligned() {
                bytes.fetch_sub(layout.size(), Relaxed);
            }
            System.dealloc(block, with_trailer(layout).unwrap_unchecked());
        }
    }
}
