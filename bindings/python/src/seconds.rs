//! Python durations: seconds as `int` or `float`, or a `timedelta`.

use std::convert::Infallible;
use std::time::Duration;

use pyo3::exceptions::PyTypeError;
use pyo3::inspect::PyStaticExpr;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDelta, PyDeltaAccess as _, PyFloat, PyInt};
use pyo3::{PyTypeInfo, type_hint_union};
use ticketing::AcquireOptions;

use crate::refusal::Refusal;

const DAY_SECS: u64 = 86_400;

/// The defaults of `wait` and `lease`.
#[pyfunction]
pub(crate) fn defaults() -> (u64, u64) {
    let AcquireOptions { wait, lease, .. } = AcquireOptions::default();
    (wait.as_secs(), lease.as_secs())
}

/// An unvalidated duration argument.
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

/// Parses the argument `name`.
///
/// # Errors
/// `TypeError` if the value is not a duration. An inner [`Refusal`] if the core cannot represent it:
/// negative, infinite or NaN. A value that overflows saturates to the maximum, which the core rejects
/// where it matters.
pub(crate) fn read(name: &str, Seconds(value): Seconds<'_, '_>) -> PyResult<Result<Duration, Refusal>> {
    let duration = if let Ok(number) = value.cast::<PyFloat>() {
        of_float(number.value()).ok_or_else(|| shown::<PyFloat>(&value))
    } else if value.is_instance_of::<PyInt>() && !value.is_instance_of::<PyBool>() {
        of_int(&value).ok_or_else(|| shown::<PyInt>(&value))
    } else if let Ok(delta) = value.cast::<PyDelta>() {
        of_delta(&delta).ok_or_else(|| shown::<PyDelta>(&value))
    } else {
        let found = value.get_type().name()?;
        return Err(PyTypeError::new_err(format!(
            "{name} must be seconds (int or float) or a datetime.timedelta, not {found}"
        )));
    };
    Ok(duration.map_err(|shown| {
        Refusal::Invalid(format!("invalid {name} {shown}: expected a finite, non-negative number of seconds"))
    }))
}

/// Formats a value for an error message. Uses the base type `T`, because a subclass may run arbitrary
/// code.
pub(crate) fn shown<T: PyTypeInfo>(value: &Bound<'_, PyAny>) -> String {
    let text = value.py().get_type::<T>().call_method1("__repr__", (value,));
    // Python refuses to format integers with thousands of digits.
    text.map_or_else(|_| "<too long to display>".to_owned(), |text| text.to_string())
}

fn of_int(secs: &Bound<'_, PyAny>) -> Option<Duration> {
    if let Ok(secs) = secs.extract() {
        return Some(Duration::from_secs(secs));
    }
    let is_positive = secs.py().get_type::<PyInt>().call_method1("__gt__", (secs, 0)).ok()?;
    is_positive.is_truthy().ok()?.then_some(Duration::MAX)
}

/// Rounds up to a nanosecond, so that the core can round up to a second.
fn of_float(secs: f64) -> Option<Duration> {
    if !secs.is_finite() || secs < 0.0 {
        return None;
    }
    let nearest = Duration::try_from_secs_f64(secs).unwrap_or(Duration::MAX);
    let too_short = nearest.as_secs_f64() < secs;
    Some(if too_short { nearest.saturating_add(Duration::from_nanos(1)) } else { nearest })
}

fn of_delta(delta: &Bound<'_, PyDelta>) -> Option<Duration> {
    // Only the days carry the sign.
    let days = u64::try_from(delta.get_days()).ok()?;
    let secs = u64::try_from(delta.get_seconds()).ok()?;
    let micros = u64::try_from(delta.get_microseconds()).ok()?;
    Some(Duration::from_secs(days * DAY_SECS + secs) + Duration::from_micros(micros))
}
