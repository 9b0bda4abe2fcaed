//! Grants and their JSON form.

use pyo3::prelude::*;
use pyo3::types::PyString;
use ticketing::Grant;

use crate::args::text;
use crate::error::exception;

/// The fields of Python's `Grant`.
pub(crate) type Fields = (String, u64, u64, Option<String>, f64);

pub(crate) fn fields(Grant { key, token, owner, domain, remaining }: Grant) -> Fields {
    (key, token, owner, domain.as_ref().map(ToString::to_string), remaining.as_secs_f64())
}

#[pyfunction]
pub(crate) fn parse_grant(json: &Bound<'_, PyString>) -> PyResult<Fields> {
    Grant::from_json(&text("grant", json)?).map(fields).map_err(exception)
}

/// Rewrites the JSON of a grant in the form that all SDKs produce.
#[pyfunction]
pub(crate) fn format_grant(json: &str) -> PyResult<String> {
    Ok(Grant::from_json(json).map_err(exception)?.to_json())
}
