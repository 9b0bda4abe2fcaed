//! A [`Fence`] as JSON requests and results, for bindings that exchange only strings with the core.
//!
//! "Fencing" in bindings/c/reference.md defines the fields.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Claims, Dialect, Fence, InvalidInput, Parameter, Response, Step, TABLE};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SchemaRequest {
    dialect: String,
    table: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StepRequest {
    dialect: String,
    table: Option<String>,
    placeholder: String,
    in_transaction: Option<bool>,
    locks: Vec<FencedLock>,
    #[serde(default)]
    responses: Vec<StatementResult>,
}

/// Unknown fields are ignored, so that the JSON of a grant is a valid lock.
#[derive(Deserialize, Serialize)]
struct FencedLock {
    key: String,
    token: String,
    domain: Option<String>,
    // The core validates the fields of a share.
    generation: Option<Value>,
    slot: Option<Value>,
    limit: Option<Value>,
}

impl FencedLock {
    const fn is_share(&self) -> bool {
        self.generation.is_some() || self.slot.is_some() || self.limit.is_some()
    }
}

#[derive(Deserialize)]
#[serde(
    untagged,
    expecting = "a response must be an array of strings and nulls, a boolean, a string or null"
)]
enum StatementResult {
    Row(Vec<Option<String>>),
    InTransaction(bool),
    Error(String),
    Failed,
}

/// Returns the next statement or the verdict. Each request repeats the responses to all earlier statements.
/// An invalid request yields the step `invalid`.
#[must_use]
pub fn step(request: &[u8]) -> String {
    respond(request, next_step)
}

/// Like [`step`], but the only step is the statement that creates the fence table.
#[must_use]
pub fn schema(request: &[u8]) -> String {
    respond(request, create_table)
}

/// An invalid request is a result too, so that the caller needs no thread-local state for the message.
fn respond<T: DeserializeOwned>(request: &[u8], handler: fn(T) -> Result<Value, InvalidInput>) -> String {
    serde_json::from_slice(request)
        .map_err(|error| format!("invalid fence request: {error}"))
        .and_then(|request| handler(request).map_err(|error| error.to_string()))
        .unwrap_or_else(|message| json!({ "step": "invalid", "message": message }))
        .to_string()
}

fn create_table(SchemaRequest { dialect, table }: SchemaRequest) -> Result<Value, InvalidInput> {
    let sql = dialect.parse::<Dialect>()?.schema(table.as_deref().unwrap_or(TABLE))?;
    Ok(execute(&sql, &[], false))
}

fn next_step(request: StepRequest) -> Result<Value, InvalidInput> {
    let (shares, exclusive): (Vec<_>, Vec<_>) = request.locks.into_iter().partition(FencedLock::is_share);
    let locks = exclusive.into_iter().map(|lock| (lock.key, lock.token, lock.domain));
    let mut fence = Fence::new(
        request.dialect.parse()?,
        request.placeholder.parse()?,
        request.table.as_deref().unwrap_or(TABLE),
        Claims::parse(locks, shares.iter().map(|share| json!(share).to_string()))?,
        request.in_transaction,
    )?;
    for response in request.responses {
        fence.record(match response {
            StatementResult::Row(row) => Response::Row(row),
            StatementResult::InTransaction(is_open) => Response::Done { in_transaction: Some(is_open) },
            StatementResult::Error(message) => Response::Error(message),
            StatementResult::Failed => Response::Failed,
        });
    }
    Ok(match fence.step() {
        Step::Execute(statement) => execute(&statement.sql, &statement.parameters, statement.returns_row),
        Step::Reject(rejection) => {
            let (domain, seen_domain) = rejection.reason.domains().unzip();
            json!({
                "step": "reject",
                "reason": rejection.reason.as_str(),
                "message": rejection.to_string(),
                "key": rejection.key,
                "token": rejection.token.to_string(),
                "seen": rejection.reason.seen().map(|seen| seen.to_string()),
                "domain": domain,
                "seen_domain": seen_domain,
            })
        }
        Step::Accept => json!({ "step": "accept" }),
        Step::Fail => json!({ "step": "fail" }),
    })
}

fn execute(sql: &str, parameters: &[Parameter], returns_row: bool) -> Value {
    let parameter = |it: &Parameter| json!({ "name": it.name, "value": it.value, "binary": it.is_binary });
    let parameters: Value = parameters.iter().map(parameter).collect();
    json!({ "step": "execute", "sql": sql, "parameters": parameters, "returns_row": returns_row })
}
