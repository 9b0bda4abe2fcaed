//! Conversion of outcomes to Python values.

use pyo3::inspect::PyStaticExpr;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyEllipsis, PyNone};
use pyo3::{IntoPyObjectExt as _, PyTypeInfo as _, type_hint_union};
use ticketing::Place;

use crate::completion::{Outcome, Told};
use crate::failure::Failure;
use crate::refusal::Refusal;
use crate::ticket::Held;

impl<'py> IntoPyObject<'py> for Told {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    const OUTPUT_TYPE: PyStaticExpr = type_hint_union!(
        Held::TYPE_HINT,
        Failure::TYPE_HINT,
        <(u64, u64)>::OUTPUT_TYPE,
        PyBool::TYPE_HINT,
        PyEllipsis::TYPE_HINT,
        PyNone::TYPE_HINT
    );

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let Self { outcome, broker } = self;
        let forked = || Failure::from(Refusal::Forked);
        match outcome {
            Outcome::Done => Ok(py.None().into_bound(py)),
            Outcome::Held(locks) => match locks.into_inner() {
                Some(locks) => Held::new(broker, locks).into_bound_py_any(py),
                None => forked().into_bound_py_any(py),
            },
            Outcome::Place(Place { place, waiters }) => (place, waiters).into_bound_py_any(py),
            Outcome::Lost(is_lost) => is_lost.into_bound_py_any(py),
            Outcome::Failed(error) => error
                .into_inner()
                .map_or_else(forked, |error| Failure::told(&broker, error))
                .into_bound_py_any(py),
            Outcome::Refused(refusal) => Failure::from(refusal).into_bound_py_any(py),
            Outcome::Cancelled => Ok(py.Ellipsis().into_bound(py)),
        }
    }
}
