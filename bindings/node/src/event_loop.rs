//! Gives a [borrowing](Queue::enable_loans) queue its turns, from the libuv loop of its thread.
//!
//! Two handles do that: a poll handle drains the queue when a lent session has input, and a prepare handle writes the
//! requests of an iteration just before the loop waits. Neither keeps the process alive, and fake timers affect neither.

use std::cell::{Cell, RefCell};
use std::ffi::{c_int, c_void};
use std::ptr;
use std::rc::{Rc, Weak};
use std::sync::LazyLock;

use napi::bindgen_prelude::{Env, Function, FunctionRef};
use napi::{JsValue as _, Status, check_status, sys};
use ticketing::bridge::{Queue, catch_panic};

type Handle = *mut c_void;
type OnHandle = unsafe extern "C" fn(Handle);
type OnPoll = unsafe extern "C" fn(Handle, c_int, c_int);

/// The values of `uv_handle_type` and `uv_poll_event`.
const UV_POLL: c_int = 8;
const UV_PREPARE: c_int = 9;
const UV_READABLE: c_int = 1;

macro_rules! libuv {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        /// Resolved at run time, because a runtime without libuv could otherwise not load the addon.
        struct Libuv {
            $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        static LIBUV: LazyLock<Option<Libuv>> = LazyLock::new(|| {
            #[cfg(unix)]
            let program = libloading::os::unix::Library::this();
            #[cfg(windows)]
            let program = libloading::os::windows::Library::this().ok()?;
            // SAFETY: these are the signatures of libuv 1, and the program is never unloaded.
            Some(Libuv { $($name: *unsafe { program.get(stringify!($name)) }.ok()?,)* })
        });
    };
}

libuv! {
    uv_handle_size(c_int) -> usize;
    uv_handle_get_data(Handle) -> *mut c_void;
    uv_handle_set_data(Handle, *const c_void);
    uv_poll_init(*mut sys::uv_loop_s, Handle, c_int) -> c_int;
    uv_poll_start(Handle, c_int, OnPoll) -> c_int;
    uv_prepare_init(*mut sys::uv_loop_s, Handle) -> c_int;
    uv_prepare_start(Handle, OnHandle) -> c_int;
    uv_unref(Handle);
    uv_close(Handle, OnHandle);
}

/// The handles of one queue. Dropping this closes them.
pub(crate) struct EventLoop(Weak<State>);

/// The handles own it, because libuv completes a close only in a later iteration.
struct State {
    uv: &'static Libuv,
    env: Env,
    /// Taken by the close, so that the queue's descriptor does not wait for that later iteration.
    open: RefCell<Option<(Queue, [Handle; 2])>>,
    deliver: FunctionRef<(), ()>,
    is_batching: Cell<bool>,
    /// The memory of the handles, with the alignment of `malloc`.
    memory: [Box<[Cell<u128>]>; 2],
    /// Dropped last. It makes an exiting worker wait for the close, before it frees its loop and unloads the addon.
    cleanup: CleanupHook,
}

struct CleanupHook(Cell<sys::napi_async_cleanup_hook_handle>);

impl EventLoop {
    /// Enables the loans of `queue`, and calls `deliver` whenever it must be drained. Returns `None` if this runtime or
    /// system has no loans.
    pub(crate) fn attach(env: Env, queue: &Queue, deliver: &Function<'_, (), ()>) -> Option<Self> {
        let (uv, event_loop) = (LIBUV.as_ref()?, env.get_uv_event_loop().ok()?);
        // SAFETY: it accepts any number.
        let allocate = |kind| vec![Cell::new(0); unsafe { (uv.uv_handle_size)(kind) }.div_ceil(16)].into();
        let state = Rc::new(State {
            uv,
            env,
            open: RefCell::new(None),
            deliver: deliver.create_ref().ok()?,
            is_batching: Cell::new(false),
            memory: [UV_POLL, UV_PREPARE].map(allocate),
            cleanup: CleanupHook(Cell::new(ptr::null_mut())),
        });
        let [poll, prepare] = state.memory.each_ref().map(|memory| memory.as_ptr().cast_mut().cast());
        // SAFETY: this is the loop's thread. `State` removes the hook when it is dropped, and outlives the handles.
        // Only the initialization of the poll handle can fail, and that handle then needs no close.
        unsafe {
            let (data, hook) = (Rc::as_ptr(&state).cast_mut().cast(), state.cleanup.0.as_ptr());
            check_status!(sys::napi_add_async_cleanup_hook(env.raw(), Some(on_exit), data, hook)).ok()?;
            queue.enable_loans(usize::MAX);
            if (uv.uv_poll_init)(event_loop, poll, queue.descriptor()?) != 0 {
                return None;
            }
            (uv.uv_prepare_init)(event_loop, prepare);
            for handle in [poll, prepare] {
                (uv.uv_handle_set_data)(handle, Rc::into_raw(Rc::clone(&state)).cast());
                (uv.uv_unref)(handle);
            }
            (uv.uv_poll_start)(poll, UV_READABLE, on_readable);
            (uv.uv_prepare_start)(prepare, before_wait);
        }
        state.open.replace(Some((queue.clone(), [poll, prepare])));
        Some(Self(Rc::downgrade(&state)))
    }

    /// During a loan, defers the writes until the end of this iteration.
    pub(crate) fn start_batch(&self) {
        if let Some(state) = self.0.upgrade().filter(|it| !it.is_batching.get())
            && let Some((queue, _)) = &*state.open.borrow()
            && queue.has_loan()
        {
            state.is_batching.set(true);
            queue.start_batch();
        }
    }
}

impl Drop for EventLoop {
    fn drop(&mut self) {
        self.0.upgrade().inspect(|state| state.close());
    }
}

impl State {
    /// # Safety
    /// `handle` is one of those that [`EventLoop::attach`] has opened, and its close has not completed.
    unsafe fn of(handle: Handle) -> *const Self {
        // SAFETY: the handle is initialized.
        let data = LIBUV.as_ref().map(|uv| unsafe { (uv.uv_handle_get_data)(handle) });
        data.map_or(ptr::null(), |data| data.cast_const().cast())
    }

    fn close(&self) {
        // The descriptor must stay open until libuv has stopped watching it.
        let Some((_queue, handles)) = self.open.take() else { return };
        for handle in handles {
            // SAFETY: the handle is open, and `State` never leaves the loop's thread.
            unsafe { (self.uv.uv_close)(handle, on_closed) };
        }
    }

    /// Unlike a plain call, `napi_make_callback` also runs the microtasks, in which the callers resume. It catches an
    /// exception from their `process.nextTick` callbacks, which must be reported as uncaught.
    fn deliver(&self) -> napi::Result<()> {
        let (env, mut scope) = (self.env.raw(), ptr::null_mut());
        // SAFETY: this is the environment's thread, and the values are used only inside their scope.
        unsafe {
            check_status!(sys::napi_open_handle_scope(env, &raw mut scope))?;
            let result = self.deliver.borrow_back(&self.env).and_then(|function| {
                let (function, none) = (function.raw(), ptr::null_mut());
                check_status!(sys::napi_make_callback(
                    env,
                    none,
                    function,
                    function,
                    0,
                    ptr::null(),
                    ptr::null_mut()
                ))
            });
            if result.as_ref().is_err_and(|error| error.status == Status::PendingException) {
                let mut exception = ptr::null_mut();
                sys::napi_get_and_clear_last_exception(env, &raw mut exception);
                sys::napi_fatal_exception(env, exception);
            }
            sys::napi_close_handle_scope(env, scope);
            result
        }
    }
}

impl Drop for CleanupHook {
    fn drop(&mut self) {
        if !self.0.get().is_null() {
            // SAFETY: the hook was added, and is removed only here.
            unsafe { sys::napi_remove_async_cleanup_hook(self.0.get()) };
        }
    }
}

unsafe extern "C" fn on_readable(handle: Handle, _status: c_int, _events: c_int) {
    // SAFETY: the handle owns the state, and cannot finish closing during its callback.
    let state = unsafe { &*State::of(handle) };
    // Any failure that it has not reported means that the environment is exiting.
    let _ = state.deliver();
}

unsafe extern "C" fn before_wait(handle: Handle) {
    // SAFETY: as in `on_readable`.
    let state = unsafe { &*State::of(handle) };
    if state.is_batching.take()
        && let Some((queue, _)) = &*state.open.borrow()
    {
        let _ = catch_panic(|| queue.end_batch());
    }
}

unsafe extern "C" fn on_closed(handle: Handle) {
    // SAFETY: this is the reference of the handle, and its last callback.
    drop(unsafe { Rc::from_raw(State::of(handle)) });
}

unsafe extern "C" fn on_exit(_: sys::napi_async_cleanup_hook_handle, state: *mut c_void) {
    // SAFETY: dropping the state removes this hook.
    unsafe { &*state.cast::<State>() }.close();
}
