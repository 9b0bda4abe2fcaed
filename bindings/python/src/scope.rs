//! Closes the scope of a block even if a signal handler interrupts its entry or exit.
//!
//! A handler can raise at the first instruction of a Python function, which no `try` can cover. The methods that
//! `with` calls therefore start here, where no handler runs. See `_scope.py`.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use pyo3::exceptions::PyStopIteration;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyString, PyTuple, PyType};
use pyo3::{PyTraverseError, PyVisit, intern};
use ticketing::bridge::{self, Ending};

use crate::error::exception;
use crate::handle::Handle;
use crate::request::Request;

/// One scope of a ticket. It closes at most once, so an interrupted exit can be repeated without closing another.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Scope {
    /// `None` for a block without a ticket.
    handle: Option<bridge::Handle>,
    is_entered: AtomicBool,
    /// The request that has closed the scope.
    end: OnceLock<Py<Request>>,
    is_guarded: AtomicBool,
}

#[pymethods]
impl Scope {
    /// Opens the scope.
    fn enter(&self) -> PyResult<()> {
        match &self.handle {
            Some(handle) if !self.is_entered.swap(true, Relaxed) => {
                handle.enter().inspect_err(|_| self.dismiss()).map_err(exception)
            }
            _ => Ok(()),
        }
    }

    /// Closes the scope of a block that has returned.
    fn end(&self, py: Python<'_>) -> PyResult<Py<Request>> {
        self.close(py, Ending::Returned)
    }

    /// Closes the scope of a block that has raised.
    fn fail(&self, py: Python<'_>) -> PyResult<Py<Request>> {
        self.close(py, Ending::Failed)
    }

    /// Keeps a later exception from closing the scope.
    fn dismiss(&self) {
        self.is_guarded.store(false, Relaxed);
    }
}

impl Scope {
    /// A repeated call returns the same request, which has no effect once it has started.
    fn close(&self, py: Python<'_>, ending: Ending) -> PyResult<Py<Request>> {
        self.dismiss();
        if let Some(request) = self.end.get() {
            return Ok(request.clone_ref(py));
        }
        let none = || bridge::ErrorInfo::invalid("the block has no ticket").into();
        let request =
            Py::new(py, Request::from(self.handle.as_ref().map_or_else(none, |it| it.end(ending))))?;
        Ok(self.end.get_or_init(|| request).clone_ref(py))
    }
}

/// Fails the scope when it is dropped, unless the scope was closed or dismissed.
struct Guard {
    owner: Py<PyAny>,
    ticket: Py<PyAny>,
    scope: Py<Scope>,
}

impl Guard {
    fn new(owner: &Bound<'_, PyAny>, path: Option<&[Py<PyString>]>, is_entered: bool) -> PyResult<Self> {
        let py = owner.py();
        let ticket = match path {
            Some(path) => path.iter().try_fold(owner.clone(), |it, name| it.getattr(name))?,
            None => py.None().into_bound(py),
        };
        let mut handle = None;
        if !ticket.is_none() {
            handle = Some(ticket.getattr(intern!(py, "_handle"))?.cast::<Handle>()?.get().0.clone());
        }
        let scope =
            Scope { handle, is_entered: is_entered.into(), end: OnceLock::new(), is_guarded: true.into() };
        let scope = Py::new(py, scope)?;
        Ok(Self { owner: owner.clone().unbind(), ticket: ticket.unbind(), scope })
    }

    fn abort(&self, py: Python<'_>) {
        let scope = self.scope.get();
        // A block that was interrupted before its entry must also end an unscoped hold, unless another block uses it.
        if scope.is_guarded.load(Relaxed) && scope.enter().is_ok() {
            // An awaitable can be dropped while an exception propagates.
            let pending = PyErr::take(py);
            let result = self.owner.call_method1(py, intern!(py, "_abort"), (&self.ticket, &self.scope));
            if scope.is_guarded.load(Relaxed) {
                // A second signal has interrupted that method too.
                drop(scope.fail(py));
            }
            if let Err(error) = result {
                error.write_unraisable(py, Some(self.owner.bind(py)));
            }
            if let Some(error) = pending {
                error.restore(py);
            }
        }
        // A traceback can retain a request that never started. Dropping it releases the locks in the background.
        drop(scope.end.get().map(|request| request.get().take()));
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        if self.scope.get().is_guarded.load(Relaxed) {
            Python::attach(|py| self.abort(py));
        }
    }
}

/// A method that calls `function(owner, scope)` for `__enter__`, or `function(owner, scope, error)` for `__exit__`.
#[pyclass(frozen, dict, module = "ticketing._ticketing")]
pub(crate) struct GuardedMethod {
    function: Py<PyAny>,
    is_entry: bool,
    is_async: bool,
    /// The attributes that lead from the owner to its ticket, if it has one.
    path: Option<Vec<Py<PyString>>>,
}

#[pymethods]
impl GuardedMethod {
    #[new]
    fn new(function: Py<PyAny>, is_entry: bool, is_async: bool, path: Option<Vec<Py<PyString>>>) -> Self {
        Self { function, is_entry, is_async, path }
    }

    fn __get__<'py>(
        this: Bound<'py, Self>,
        owner: Option<Bound<'py, PyAny>>,
        _class: Option<Bound<'py, PyAny>>,
    ) -> PyResult<Bound<'py, PyAny>> {
        static METHOD_TYPE: PyOnceLock<Py<PyType>> = PyOnceLock::new();
        match owner {
            Some(owner) => METHOD_TYPE.import(this.py(), "types", "MethodType")?.call1((this, owner)),
            None => Ok(this.into_any()),
        }
    }

    #[pyo3(signature = (owner, _kind=None, error=None, _trace=None))]
    fn __call__<'py>(
        &self,
        owner: &Bound<'py, PyAny>,
        _kind: Option<&Bound<'py, PyAny>>,
        error: Option<&Bound<'py, PyAny>>,
        _trace: Option<&Bound<'py, PyAny>>,
    ) -> PyResult<Py<PyAny>> {
        let py = owner.py();
        let guard = Guard::new(owner, self.path.as_deref(), !self.is_entry)?;
        let result = if self.is_entry {
            self.function.call1(py, (owner, &guard.scope))
        } else {
            self.function.call1(py, (owner, &guard.scope, error))
        };
        let result = result.inspect_err(|_| guard.abort(py))?;
        if self.is_async {
            return Ok(Py::new(py, GuardedCoroutine { coroutine: result, guard })?.into_any());
        }
        guard.scope.get().dismiss();
        Ok(result)
    }
}

/// A coroutine whose scope fails if it raises or is never awaited.
#[pyclass(frozen, module = "ticketing._ticketing")]
struct GuardedCoroutine {
    coroutine: Py<PyAny>,
    guard: Guard,
}

#[pymethods]
impl GuardedCoroutine {
    fn __await__(this: Bound<'_, Self>) -> Bound<'_, Self> {
        this
    }

    fn __next__(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        self.send(py, py.None())
    }

    fn send(&self, py: Python<'_>, value: Py<PyAny>) -> PyResult<Py<PyAny>> {
        self.resume(intern!(py, "send"), PyTuple::new(py, [value])?)
    }

    #[pyo3(signature = (*args))]
    fn throw(&self, args: Bound<'_, PyTuple>) -> PyResult<Py<PyAny>> {
        self.resume(intern!(args.py(), "throw"), args)
    }

    fn close(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let result = self.coroutine.call_method0(py, intern!(py, "close"));
        self.guard.abort(py);
        result
    }

    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        [&self.coroutine, &self.guard.owner, &self.guard.ticket].into_iter().try_for_each(|it| visit.call(it))
    }
}

impl GuardedCoroutine {
    fn resume(&self, method: &Bound<'_, PyString>, args: Bound<'_, PyTuple>) -> PyResult<Py<PyAny>> {
        let py = method.py();
        self.coroutine.call_method1(py, method, args).inspect_err(|error| {
            if error.is_instance_of::<PyStopIteration>(py) {
                self.guard.scope.get().dismiss();
            } else {
                self.guard.abort(py);
            }
        })
    }
}
