//! The fencing statements and decision rule of the core, for `fencing.js`.

use napi::bindgen_prelude::{Buffer, Either, Either3};
use napi::{Error, Result, Status};
use napi_derive::napi;
use ticketing::bridge::fencing::{self, Claims, Dialect, InvalidInput, Parameter, Response, Step};

/// A statement to execute.
#[napi(object, object_from_js = false)]
pub struct FenceStatement {
    /// The SQL text.
    pub sql: String,
    /// One value per placeholder.
    pub values: Vec<Either<String, Buffer>>,
    /// Whether the statement returns a row.
    pub returns_row: bool,
}

/// The data of a `FencingError`.
#[napi(object, object_from_js = false)]
pub struct FenceRejection {
    /// The language-independent name of the reason.
    pub code: &'static str,
    /// The message for the user.
    pub message: String,
    /// The key of the rejected lock.
    pub key: String,
    /// Its fencing token.
    pub token: u64,
    /// The highest token seen, for a stale token.
    pub seen: Option<u64>,
    /// The domain of the token, for a foreign domain.
    pub domain: Option<String>,
    /// The domain of the fence, for a foreign domain.
    pub seen_domain: Option<String>,
}

/// The check of one or more locks against a fence table.
#[napi]
pub struct Fence(fencing::Fence);

#[napi]
impl Fence {
    /// Each of `locks` is a key, a decimal token and a domain. Each of `grants` is JSON text.
    #[napi(constructor, catch_unwind)]
    pub fn new(
        dialect: String,
        placeholder: String,
        table: Option<String>,
        locks: Vec<(String, String, Option<String>)>,
        grants: Vec<String>,
        in_transaction: Option<bool>,
    ) -> Result<Self> {
        let table = table.as_deref().unwrap_or(fencing::TABLE);
        let fence = Claims::parse(locks, grants).and_then(|claims| {
            fencing::Fence::new(dialect.parse()?, placeholder.parse()?, table, claims, in_transaction)
        });
        fence.map(Self).map_err(invalid)
    }

    /// Returns the statement that creates the fence table.
    #[napi(catch_unwind)]
    pub fn schema(dialect: String, table: Option<String>) -> Result<String> {
        let table = table.as_deref().unwrap_or(fencing::TABLE);
        dialect.parse().and_then(|it: Dialect| it.schema(table)).map_err(invalid)
    }

    /// Returns the statement that aborts a PostgreSQL transaction.
    #[napi(catch_unwind)]
    pub fn abort_statement() -> &'static str {
        fencing::ABORT
    }

    /// Returns the statement that fails within a PostgreSQL savepoint.
    #[napi(catch_unwind)]
    pub fn savepoint_probe() -> &'static str {
        fencing::SAVEPOINT_PROBE
    }

    /// Returns the next statement, a rejection, `true` to write, or `false` to report the first driver error.
    #[napi(catch_unwind)]
    pub fn step(&self) -> Either3<FenceStatement, FenceRejection, bool> {
        let value = |Parameter { value, is_binary, .. }| {
            if is_binary { Either::B(value.into_bytes().into()) } else { Either::A(value) }
        };
        match self.0.step() {
            Step::Execute(statement) => Either3::A(FenceStatement {
                sql: statement.sql,
                values: statement.parameters.into_iter().map(value).collect(),
                returns_row: statement.returns_row,
            }),
            Step::Reject(rejection) => {
                let (domain, seen_domain) = rejection.reason.domains().unzip();
                Either3::B(FenceRejection {
                    code: rejection.reason.as_str(),
                    message: rejection.to_string(),
                    seen: rejection.reason.seen(),
                    key: rejection.key,
                    token: rejection.token,
                    domain,
                    seen_domain,
                })
            }
            Step::Accept => Either3::C(true),
            Step::Fail => Either3::C(false),
        }
    }

    /// Records the statement's first row, whether a transaction is open if it returns none, or the driver's
    /// message if it failed.
    #[napi(catch_unwind)]
    pub fn record(&mut self, result: Either3<bool, Vec<Option<String>>, String>) {
        self.0.record(match result {
            Either3::A(is_open) => Response::Done { in_transaction: Some(is_open) },
            Either3::B(row) => Response::Row(row),
            Either3::C(message) => Response::Error(message),
        });
    }
}

fn invalid(error: InvalidInput) -> Error {
    Error::new(Status::InvalidArg, error.to_string())
}
