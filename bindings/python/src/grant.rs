//! Grants and their JSON form.

use pyo3::prelude::*;
use pyo3::types::PyString;
use ticketing::PortableGrant;

use crate::args::text;
use crate::error::exception;

/// The fields of Python's `Grant` and, for a share, its generation, slot and limit.
pub(crate) type Fields = ((String, u64, u64, Option<String>, f64), Option<(u64, u16, u16)>);

pub(crate) fn fields(grant: PortableGrant) -> Fields {
    let PortableGrant { key, token, owner, domain, remaining, share, .. } = grant;
    let share = share.map(|share| (share.generation, share.slot, share.limit));
    ((key, token, owner, domain.as_ref().map(ToString::to_string), remaining.as_secs_f64()), share)
}

#[pyfunction]
pub(crate) fn parse_grant(json: &Bound<'_, PyString>) -> PyResult<Fields> {
    PortableGrant::from_json(&text("grant", json)?).map(fields).map_err(exception)
}

/// Rewrites the JSON of a grant in the form that all SDKs produce.
#[pyfunction]
pub(crate) fn format_grant(json: &str) -> PyResult<String> {
    Ok(PortableGrant::from_json(json).map_err(exception)?.to_json())
}
