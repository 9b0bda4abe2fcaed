//! Thread creation and exit.

use std::ptr;
use std::sync::LazyLock;
use std::sync::atomic::AtomicU32;

use libc::{c_int, c_void, pthread_attr_t, pthread_key_t, pthread_t};

use super::intercept::intercept;
use crate::heap::untracked;
use crate::model::scheduler::Wait;
use crate::runtime::{block, enter_thread, exit_thread, switch, with};
use crate::types::{MICROSECOND, NEVER};

/// How often glibc calls the destructor of a key that keeps getting a new value.
const DESTRUCTOR_ROUNDS: usize = 4;

type Main = unsafe extern "C" fn(*mut c_void) -> *mut c_void;

struct Start {
    main: Main,
    argument: *mut c_void,
    gate: AtomicU32,
}

static EXIT_KEY: LazyLock<pthread_key_t> = LazyLock::new(|| {
    let mut key = 0;
    // SAFETY: The pointer is valid.
    unsafe { libc::pthread_key_create(&mut key, Some(defer_exit)) };
    key
});

/// Leaves the simulation in the last round, so that all other thread-local destructors run inside it.
extern "C" fn defer_exit(round: *mut c_void) {
    if round.addr() == DESTRUCTOR_ROUNDS {
        exit_thread();
    } else {
        // SAFETY: The key exists, and its value is never dereferenced.
        unsafe { libc::pthread_setspecific(*EXIT_KEY, round.wrapping_byte_add(1)) };
    }
}

unsafe extern "C" fn run(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` passes a leaked `Start`.
    let start = unsafe { &*start.cast::<Start>() };
    enter_thread(&start.gate);
    defer_exit(ptr::null_mut());
    // SAFETY: The caller of `pthread_create` requested this call.
    unsafe { (start.main)(start.argument) }
}

intercept!(
    fn pthread_create(
        handle: *mut pthread_t,
        attributes: *const pthread_attr_t,
        main: Main,
        argument: *mut c_void,
    ) -> c_int {
        let start: &Start =
            untracked(|| Box::leak(Box::new(Start { main, argument, gate: AtomicU32::new(0) })));
        let error = real::pthread_create(handle, attributes, run, ptr::from_ref(start).cast_mut().cast());
        if error == 0 {
            with(|kernel| kernel.scheduler.spawn(*handle, &start.gate));
        }
        error
    }

    fn pthread_join(handle: pthread_t, result: *mut *mut c_void) -> c_int {
        if with(|kernel| kernel.scheduler.any(|thread| thread.handle == handle)) {
            block(Wait::Join(handle), NEVER);
        }
        real::pthread_join(handle, result)
    }

    fn sched_yield() -> c_int {
        // The thread may be polling for an event in the future.
        switch(|kernel| kernel.now += 2 * MICROSECOND);
        0
    }
);
