//! Symbol interposition and the error convention of libc.

use std::fmt::Display;

use crate::runtime::fatal;
use crate::types::SysResult;

/// Defines libc functions whose bodies run only on simulated threads, and a module `real` with the originals.
macro_rules! intercept {
    ($(fn $name:ident($($argument:ident: $type:ty),* $(,)?) -> $result:ty $body:block)*) => {
        mod real {
            use std::sync::atomic::{AtomicPtr, Ordering::Relaxed};

            use super::*;

            $(pub(super) unsafe fn $name($($argument: $type),*) -> $result {
                type Original = unsafe extern "C" fn($($type),*) -> $result;
                // A `OnceLock` could call the intercepted futex.
                static ADDRESS: AtomicPtr<()> = AtomicPtr::new(std::ptr::null_mut());
                // SAFETY: glibc defines the symbol with this signature, and the caller upholds its contract.
                unsafe {
                    if ADDRESS.load(Relaxed).is_null() {
                        let name = concat!(stringify!($name), "\0");
                        ADDRESS.store(libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()).cast(), Relaxed);
                    }
                    std::mem::transmute::<*mut (), Original>(ADDRESS.load(Relaxed))($($argument),*)
                }
            })*
        }

        $(#[unsafe(no_mangle)]
        pub(super) unsafe extern "C" fn $name($($argument: $type),*) -> $result {
            // SAFETY: The caller upholds the contract of the libc function.
            unsafe { if $crate::runtime::is_simulated() $body else { real::$name($($argument),*) } }
        })*
    };
}
pub(super) use intercept;

/// Returns the value, or sets `errno` and returns -1.
pub(super) fn value<T: From<i8>>(result: SysResult<T>) -> T {
    result.unwrap_or_else(|errno| {
        // SAFETY: The location is valid for as long as the thread runs.
        unsafe { *libc::__errno_location() = errno };
        T::from(-1)
    })
}

pub(super) fn status(result: SysResult<()>) -> i32 {
    value(result.map(|()| 0))
}

pub(super) fn unsupported(call: impl Display) -> ! {
    fatal(&format!("unsupported call: {call}"))
}
