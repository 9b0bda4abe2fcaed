//! The fencing statements and decision rule of the core, for `ticketing.fencing`.

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use ticketing::bridge::fencing::{self, Claims, Dialect, InvalidInput, Rejection, Response, Step};

/// SQL, parameters (name, value, whether binary), and whether it returns a row.
type Statement = (String, Vec<(&'static str, String, bool)>, bool);

/// Reason, message, key, token, highest token seen, and the domains of the token and of the fence.
type Rejected = (&'static str, String, String, u64, Option<u64>, Option<(String, String)>);

/// The check of one or more locks against a fence table. Invalid arguments raise `ValueError`.
#[pyclass(module = "ticketing._ticketing")]
pub(crate) struct Fence(fencing::Fence);

#[pymethods]
impl Fence {
    /// Each of `locks` is a key, a decimal token and a domain. Each of `grants` is JSON text.
    #[new]
    fn new(
        dialect: &str,
        placeholder: &str,
        table: &str,
        locks: Vec<(String, String, Option<String>)>,
        grants: Vec<String>,
        in_transaction: Option<bool>,
    ) -> PyResult<Self> {
        let fence = Claims::parse(locks, grants).and_then(|claims| {
            fencing::Fence::new(dialect.parse()?, placeholder.parse()?, table, claims, in_transaction)
        });
        fence.map(Self).map_err(|error| value_error(&error))
    }

    /// Returns the default name of the fence table.
    #[staticmethod]
    fn default_table() -> &'static str {
        fencing::TABLE
    }

    /// Returns the statement that aborts a PostgreSQL transaction.
    #[staticmethod]
    fn abort_statement() -> &'static str {
        fencing::ABORT
    }

    /// Returns the statement that fails within a PostgreSQL savepoint.
    #[staticmethod]
    fn savepoint_probe() -> &'static str {
        fencing::SAVEPOINT_PROBE
    }

    /// Returns the statement that creates the fence table.
    #[staticmethod]
    fn schema(dialect: &str, table: &str) -> PyResult<String> {
        dialect.parse().and_then(|it: Dialect| it.schema(table)).map_err(|error| value_error(&error))
    }

    /// Returns the statement to execute, or `None` once there is a verdict.
    fn statement(&self) -> Option<Statement> {
        let Step::Execute(statement) = self.0.step() else { return None };
        let parameters = statement.parameters.into_iter().map(|it| (it.name, it.value, it.is_binary));
        Some((statement.sql, parameters.collect(), statement.returns_row))
    }

    /// Records the first row of the statement, which is empty if it has none.
    fn record(&mut self, row: Vec<Option<String>>) {
        self.0.record(Response::Row(row));
    }

    /// Records that the statement failed, with the driver's message.
    fn fail(&mut self, message: String) {
        self.0.record(Response::Error(message));
    }

    /// Returns the reason if the fence rejected the write.
    fn rejection(&self) -> Option<Rejected> {
        let Step::Reject(rejection) = self.0.step() else { return None };
        let message = rejection.to_string();
        let Rejection { key, token, reason, .. } = rejection;
        Some((reason.as_str(), message, key, token, reason.seen(), reason.domains()))
    }

    /// Returns whether the write may proceed.
    fn is_accepted(&self) -> bool {
        self.0.step() == Step::Accept
    }
}

fn value_error(error: &InvalidInput) -> PyErr {
    PyValueError::new_err(error.to_string())
}
