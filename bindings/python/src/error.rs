//! Conversion of errors to exceptions, whose classes are defined in Python.

use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3::sync::PyOnceLock;
use pyo3::types::{PyDict, PyTuple, PyType};
use ticketing::bridge::{ErrorCode, ErrorInfo};
use ticketing::{ErrorKind, LossReason};

/// Sets the exception class for an error code.
#[pyfunction]
pub(crate) fn register_error(code: &str, error_class: &Bound<'_, PyType>) -> PyResult<()> {
    classes(error_class.py()).set_item(code, error_class)
}

fn classes(py: Python<'_>) -> &Bound<'_, PyDict> {
    static CLASSES: PyOnceLock<Py<PyDict>> = PyOnceLock::new();
    CLASSES.get_or_init(py, || PyDict::new(py).unbind()).bind(py)
}

/// The name of each error kind, and whether it is transient.
#[pyfunction]
pub(crate) fn kinds() -> Vec<(&'static str, bool)> {
    ErrorKind::ALL.iter().map(|kind| (kind.as_str(), kind.is_transient())).collect()
}

pub(crate) fn exception(error: impl Into<ErrorInfo>) -> PyErr {
    let error = error.into();
    Python::attach(|py| instantiate(py, &error).map_or_else(|failure| failure, PyErr::from_value))
}

pub(crate) fn invalid(message: String) -> PyErr {
    exception(ErrorInfo::invalid(message))
}

/// Sets the attributes directly, because `__init__` is Python code.
fn instantiate<'py>(py: Python<'py>, error: &ErrorInfo) -> PyResult<Bound<'py, PyAny>> {
    let class = classes(py).get_item(error.code().as_str())?;
    let class = class.ok_or_else(|| PyRuntimeError::new_err(error.to_string()))?;
    let instance = class.call_method1("__new__", (&class,))?;
    instance.setattr("args", (error.message(),))?;
    instance.setattr("message", error.message())?;
    instance.setattr("key", error.key())?;
    instance.setattr("owner", error.owner())?;
    instance.setattr("token", error.token())?;
    instance.setattr("loss_reason", error.loss_reason().map(LossReason::as_str))?;
    let others = error.others().iter().map(|other| instantiate(py, other));
    instance.setattr("others", PyTuple::new(py, others.collect::<PyResult<Vec<_>>>()?)?)?;
    if error.code() == ErrorCode::Kind(ErrorKind::Indeterminate) {
        instance.setattr("_unresolved", Unresolved(error.clone()))?;
    }
    Ok(instance)
}

/// An acquire whose outcome is unknown.
#[pyclass(frozen, module = "ticketing._ticketing")]
pub(crate) struct Unresolved(pub(crate) ErrorInfo);
