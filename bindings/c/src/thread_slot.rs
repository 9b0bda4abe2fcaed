//! Per-thread storage that `atexit` handlers can use. `exit` destroys every `thread_local!` before it runs them.

use std::ffi::c_void;
use std::marker::PhantomData;
use std::sync::OnceLock;

use crate::cancellation::without_cancellation;

/// One optional value for each thread, dropped when the thread exits. It stays empty if the process has run out
/// of POSIX keys.
pub(crate) struct ThreadSlot<T> {
    /// Its values are NULL or a `Box<T>` that only their own thread accesses.
    key: OnceLock<Option<libc::pthread_key_t>>,
    value: PhantomData<fn() -> T>,
}

impl<T: Clone> ThreadSlot<T> {
    pub(crate) const fn new() -> Self {
        Self { key: OnceLock::new(), value: PhantomData }
    }

    pub(crate) fn get(&self) -> Option<T> {
        // SAFETY: see `key`.
        unsafe { libc::pthread_getspecific((*self.key.get()?)?).cast::<T>().as_ref() }.cloned()
    }

    pub(crate) fn set(&self, value: T) {
        thread_local! {
            /// A plugin that links the static library is not unloaded while this destructor is pending. A key's
            /// destructor has no such effect.
            static KEEP_LOADED: Box<()> = Box::new(());
        }
        let _ = KEEP_LOADED.try_with(|_| ());
        let Some(key) = *self.key.get_or_init(Self::create_key) else { return };
        let new = Box::into_raw(Box::new(value)).cast();
        // SAFETY: see `key`. The box that is freed is the one that the key does not refer to.
        unsafe {
            let old = libc::pthread_getspecific(key);
            Self::free(if libc::pthread_setspecific(key, new) == 0 { old } else { new });
        }
    }

    fn create_key() -> Option<libc::pthread_key_t> {
        let mut key = 0;
        // SAFETY: the pointer is valid, and the destructor accepts every value of the key.
        (unsafe { libc::pthread_key_create(&raw mut key, Some(Self::free)) } == 0).then_some(key)
    }

    unsafe extern "C" fn free(value: *mut c_void) {
        if !value.is_null() {
            without_cancellation(|| drop(Box::from_raw(value.cast::<T>())));
        }
    }
}
