//! Wakes the JavaScript thread from a client thread.

use std::sync::{Mutex, MutexGuard, PoisonError};

use napi::bindgen_prelude::{Env, Function};
use napi::threadsafe_function::{ThreadsafeFunction, ThreadsafeFunctionCallMode};
use napi::{Status, check_status, sys};

/// At most one call is queued, because the first one drains all completions.
type Callback = ThreadsafeFunction<(), (), (), Status, false, true, 1>;

/// Calls a JavaScript function from any thread, without blocking.
pub(crate) struct Waker(Mutex<Option<Callback>>);

impl Waker {
    pub(crate) fn new(function: &Function<'_, (), ()>) -> napi::Result<Self> {
        let builder = function.build_threadsafe_function::<()>().callee_handled::<false>();
        Ok(Self(Mutex::new(Some(builder.weak::<true>().max_queue_size::<1>().build()?))))
    }

    pub(crate) fn wake(&self) {
        if let Some(callback) = &*self.callback() {
            // Fails if a wake-up is already pending or the environment has exited.
            callback.call((), ThreadsafeFunctionCallMode::NonBlocking);
        }
    }

    /// Sets whether the waker keeps the process alive; initially it does not.
    pub(crate) fn keep_alive(&self, env: Env, alive: bool) -> napi::Result<()> {
        let Some(callback) = &*self.callback() else { return Ok(()) };
        let set = if alive { sys::napi_ref_threadsafe_function } else { sys::napi_unref_threadsafe_function };
        callback.handle.with_read_aborted(|aborted| {
            // SAFETY: the function was not aborted, and cannot be while its lock is held. The environment
            // is the one that created it, and this is that environment's thread.
            if aborted { Ok(()) } else { check_status!(unsafe { set(env.raw(), callback.raw()) }) }
        })
    }

    /// Frees the function, which Node counts as an open handle.
    pub(crate) fn close(&self) {
        drop(self.callback().take());
    }

    fn callback(&self) -> MutexGuard<'_, Option<Callback>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
