//! Conversion of arguments. No method that a subclass overrides is called.

use std::collections::BTreeMap;
use std::convert::Infallible;

use pyo3::exceptions::PyTypeError;
use pyo3::inspect::PyStaticExpr;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDelta, PyDeltaAccess as _, PyFloat, PyInt, PyString};
use pyo3::{PyTypeInfo, type_hint_union};
use ticketing::bridge::{self, AcquireArgs, OptionSource};

use crate::error::{exception, invalid};

/// A duration argument: seconds as `int` or `float`, or a `timedelta`.
#[derive(Clone, Copy)]
pub(crate) struct Seconds<'a, 'py>(Borrowed<'a, 'py, PyAny>);

impl<'a, 'py> FromPyObject<'a, 'py> for Seconds<'a, 'py> {
    type Error = Infallible;

    const INPUT_TYPE: PyStaticExpr =
        type_hint_union!(PyInt::TYPE_HINT, PyFloat::TYPE_HINT, PyDelta::TYPE_HINT);

    fn extract(value: Borrowed<'a, 'py, PyAny>) -> Result<Self, Infallible> {
        Ok(Self(value))
    }
}

impl Seconds<'_, '_> {
    /// Converts the argument `name`. The core validates its range.
    pub(crate) fn read(self, name: &str) -> PyResult<f64> {
        let value = self.0;
        if value.is_instance_of::<PyInt>() && !value.is_instance_of::<PyBool>() {
            let huge = |_| Ok(if is_positive(value)? { f64::MAX } else { f64::NEG_INFINITY });
            value.extract::<i64>().map(|secs| secs as f64).or_else(huge)
        } else if let Ok(number) = value.cast::<PyFloat>() {
            Ok(number.value())
        } else if let Ok(delta) = value.cast::<PyDelta>() {
            let whole = f64::from(delta.get_days()) * 86_400.0 + f64::from(delta.get_seconds());
            Ok(whole + f64::from(delta.get_microseconds()) / 1e6)
        } else {
            Err(wrong_type(name, "seconds (int or float) or a datetime.timedelta", value))
        }
    }
}

/// Converts the argument `name`, saturated to 64 bits. The core validates its range.
pub(crate) fn integer(name: &str, value: Borrowed<'_, '_, PyAny>) -> PyResult<i64> {
    if !value.is_instance_of::<PyInt>() || value.is_instance_of::<PyBool>() {
        return Err(wrong_type(name, "an int", value));
    }
    value.extract().or_else(|_| Ok(if is_positive(value)? { i64::MAX } else { i64::MIN }))
}

fn flag(name: &str, value: Borrowed<'_, '_, PyAny>) -> PyResult<bool> {
    value.cast::<PyBool>().map(|it| it.is_true()).map_err(|_| wrong_type(name, "a bool", value))
}

fn is_positive(int: Borrowed<'_, '_, PyAny>) -> PyResult<bool> {
    int.py().get_type::<PyInt>().call_method1("__gt__", (int, 0))?.is_truthy()
}

fn wrong_type(name: &str, expected: &str, value: Borrowed<'_, '_, PyAny>) -> PyErr {
    match value.get_type().name() {
        Ok(found) => PyTypeError::new_err(format!("{name} must be {expected}, not {found}")),
        Err(error) => error,
    }
}

/// The options of an acquire or a campaign, by the core's names. A missing one is not set.
#[derive(FromPyObject)]
pub(crate) struct Options<'py>(BTreeMap<String, Bound<'py, PyAny>>);

impl OptionSource for Options<'_> {
    type Error = PyErr;

    fn seconds(&mut self, name: &'static str) -> PyResult<Option<f64>> {
        self.0.get(name).map(|value| Seconds(value.as_borrowed()).read(name)).transpose()
    }

    fn integer(&mut self, name: &'static str) -> PyResult<Option<i64>> {
        self.0.get(name).map(|value| integer(name, value.as_borrowed())).transpose()
    }

    fn flag(&mut self, name: &'static str) -> PyResult<Option<bool>> {
        self.0.get(name).map(|value| flag(name, value.as_borrowed())).transpose()
    }
}

pub(crate) fn text(name: &str, string: &Bound<'_, PyString>) -> PyResult<String> {
    let surrogate = |_| invalid(format!("{name} is not valid Unicode: it contains a lone surrogate"));
    string.to_str().map(str::to_owned).map_err(surrogate)
}

pub(crate) fn unsigned(name: &str, value: &Bound<'_, PyInt>) -> PyResult<u64> {
    if value.is_instance_of::<PyBool>() {
        return Err(PyTypeError::new_err(format!("{name} must be an int, not bool")));
    }
    value.extract().map_err(|_| invalid(format!("invalid {name}: expected an unsigned 64-bit integer")))
}

/// Validates a duration that the Python layer needs itself, and returns it in seconds.
#[pyfunction]
pub(crate) fn to_secs(name: &str, value: Seconds<'_, '_>) -> PyResult<f64> {
    let secs = value.read(name)?;
    bridge::seconds(name, secs).map(|_| secs).map_err(exception)
}

/// Raises the error that an acquire with these arguments would raise for invalid input.
#[pyfunction]
pub(crate) fn check_acquire(key: &Bound<'_, PyString>, mut options: Options<'_>) -> PyResult<()> {
    AcquireArgs::read(&mut options)?.validate(&text("key", key)?).map_err(exception)
}

/// Raises unless the minimum hold, whose option is `name`, is below a schedule's interval. Both are in seconds.
#[pyfunction]
pub(crate) fn check_min_hold(name: &str, hold: f64, interval: f64) -> PyResult<()> {
    bridge::check_schedule(name, hold, interval).map_err(exception)
}

/// Maps any name to a valid key.
#[pyfunction]
pub(crate) fn key_for(name: &[u8]) -> String {
    ticketing::key_for(name)
}
