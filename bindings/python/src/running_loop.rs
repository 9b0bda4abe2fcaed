//! Detects a change of the running event loop without `asyncio.get_running_loop`, which makes a system call
//! before Python 3.12.

use pyo3::prelude::*;
use pyo3::types::PyDict;
use pyo3::{ffi, intern};

/// Returns an opaque object that asyncio replaces whenever this thread's running loop changes, or `None` if the
/// interpreter has no such object. It keeps the loop alive, and survives a fork.
#[pyfunction]
pub(crate) fn running_loop_marker(py: Python<'_>) -> Option<Bound<'_, PyAny>> {
    // SAFETY: the thread is attached, and the function returns null or a reference that its state owns.
    let state = unsafe { Borrowed::from_ptr_or_opt(py, ffi::PyThreadState_GetDict()) }?;
    state.cast_exact::<PyDict>().ok()?.get_item(intern!(py, "__asyncio_running_event_loop__")).ok()?
}
