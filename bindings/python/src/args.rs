//! Conversion of arguments. No method that a subclass overrides is called.

use std::convert::Infallible;

use pyo3::exceptions::PyTypeError;
use pyo3::inspect::PyStaticExpr;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDelta, PyDeltaAccess as _, PyFloat, PyInt, PyString};
use pyo3::{PyTypeInfo, type_hint_union};
use ticketing::bridge::{self, AcquireArgs, CampaignArgs};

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

/// The argument `limit`, saturated to 64 bits. The core validates its range.
#[derive(Clone, Copy)]
pub(crate) struct Limit(pub(crate) i64);

impl<'a, 'py> FromPyObject<'a, 'py> for Limit {
    type Error = PyErr;

    const INPUT_TYPE: PyStaticExpr = PyInt::TYPE_HINT;

    fn extract(value: Borrowed<'a, 'py, PyAny>) -> PyResult<Self> {
        if !value.is_instance_of::<PyInt>() || value.is_instance_of::<PyBool>() {
            return Err(wrong_type("limit", "an int", value));
        }
        value.extract().or_else(|_| Ok(if is_positive(value)? { i64::MAX } else { i64::MIN })).map(Self)
    }
}

/// A `bool` argument.
#[derive(Clone, Copy)]
pub(crate) struct Flag<'a, 'py>(Borrowed<'a, 'py, PyAny>);

impl<'a, 'py> FromPyObject<'a, 'py> for Flag<'a, 'py> {
    type Error = Infallible;

    const INPUT_TYPE: PyStaticExpr = PyBool::TYPE_HINT;

    fn extract(value: Borrowed<'a, 'py, PyAny>) -> Result<Self, Infallible> {
        Ok(Self(value))
    }
}

impl Flag<'_, '_> {
    fn read(self, name: &str) -> PyResult<bool> {
        self.0.cast::<PyBool>().map(|it| it.is_true()).map_err(|_| wrong_type(name, "a bool", self.0))
    }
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

/// The `wait`, `lease`, `min_remaining`, `hold_at_least`, `shared`, `limit`, `resolve` and `deadline` of an acquire.
pub(crate) type Options<'a, 'py> = (
    Seconds<'a, 'py>,
    Seconds<'a, 'py>,
    Option<Seconds<'a, 'py>>,
    Option<Seconds<'a, 'py>>,
    Flag<'a, 'py>,
    Option<Limit>,
    Flag<'a, 'py>,
    Option<Seconds<'a, 'py>>,
);

pub(crate) fn acquire_args(options: Options<'_, '_>) -> PyResult<AcquireArgs> {
    let (wait, lease, min_remaining, min_hold, shared, limit, resolve, deadline) = options;
    let mut args = AcquireArgs::new(
        wait.read("wait")?,
        lease.read("lease")?,
        min_remaining.map_or(Ok(0.0), |secs| secs.read("min_remaining"))?,
        min_hold.map_or(Ok(0.0), |secs| secs.read("hold_at_least"))?,
    );
    args.shared = shared.read("shared")?;
    args.limit = limit.map(|Limit(limit)| limit);
    args.resolve = resolve.read("resolve")?;
    args.deadline = deadline.map(|secs| secs.read("deadline")).transpose()?;
    Ok(args)
}

pub(crate) fn campaign_args(
    wait: Option<Seconds<'_, '_>>,
    lease: Seconds<'_, '_>,
    deadline: Option<Seconds<'_, '_>>,
) -> PyResult<CampaignArgs> {
    let mut args = CampaignArgs::default();
    args.wait = wait.map(|secs| secs.read("wait")).transpose()?;
    args.lease = lease.read("lease")?;
    args.deadline = deadline.map(|secs| secs.read("deadline")).transpose()?;
    Ok(args)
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

/// The defaults of `wait` and `lease`.
#[pyfunction]
pub(crate) fn defaults() -> (u64, u64) {
    let options = ticketing::AcquireOptions::default();
    (options.wait.as_secs(), options.lease.as_secs())
}

/// The default `lease` of a campaign.
#[pyfunction]
pub(crate) fn default_campaign_lease() -> u64 {
    ticketing::CampaignOptions::default().lease.as_secs()
}

/// Raises the error that an acquire with these arguments would raise for invalid input.
#[pyfunction]
pub(crate) fn check_acquire(key: &Bound<'_, PyString>, options: Options<'_, '_>) -> PyResult<()> {
    acquire_args(options)?.validate(&text("key", key)?).map_err(exception)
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
