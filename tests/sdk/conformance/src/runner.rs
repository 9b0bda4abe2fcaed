//! The runner protocol: each call is one line of JSON to the runner, and each outcome is one line
//! of JSON from it, in any order.

use std::collections::HashMap;
use std::io::{self, BufRead as _, Write as _};
use std::sync::{Arc, Mutex, PoisonError};

use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::sync::oneshot;

use crate::case_state::CaseState;
use crate::scenario::{Kind, LossReason};

/// The outcome of a call, as reported by the runner.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Reply {
    pub(crate) id: u64,
    pub(crate) kind: Kind,
    /// Time from just before the call to its outcome, on a monotonic clock.
    pub(crate) elapsed_ms: f64,
    /// The error message, followed by the messages of its causes.
    pub(crate) message: Option<String>,
    pub(crate) transient: Option<bool>,
    pub(crate) reason: Option<LossReason>,
    pub(crate) key: Option<String>,
    /// The JSON text of a detached grant, or of an array of grants.
    pub(crate) json: Option<String>,
    pub(crate) token: Option<String>,
    pub(crate) generation: Option<String>,
    pub(crate) slot: Option<u16>,
    pub(crate) value: Option<String>,
    pub(crate) holders: Option<u32>,
    pub(crate) owner: Option<String>,
    pub(crate) domain: Option<String>,
    pub(crate) remaining_ms: Option<f64>,
    pub(crate) tokens: Option<Vec<(String, String)>>,
    pub(crate) others: Option<Vec<String>>,
    pub(crate) place: Option<u32>,
    pub(crate) waiters: Option<u32>,
    #[serde(default)]
    pub(crate) connections: Vec<ConnectionReply>,
}

/// The status of one connection, as reported by the client.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConnectionReply {
    pub(crate) address: String,
    pub(crate) open: bool,
    #[serde(default)]
    pub(crate) extension: bool,
    pub(crate) leads: Option<bool>,
    pub(crate) node: Option<String>,
    pub(crate) last_error: Option<String>,
}

type Waiting = HashMap<u64, oneshot::Sender<Reply>>;

pub(crate) struct Runner {
    waiting: Arc<Mutex<Waiting>>,
    next_id: u64,
}

/// A call in progress, identified by its ID in the runner protocol.
pub(crate) struct Pending {
    pub(crate) id: u64,
    pub(crate) reply: oneshot::Receiver<Reply>,
}

impl Runner {
    /// Starts reading the runner's output. An invalid line, or one that contains a secret, fails
    /// the scenario.
    pub(crate) fn new(case_state: &Arc<CaseState>, secrets: Vec<String>) -> Self {
        let waiting = Arc::new(Mutex::new(Waiting::new()));
        let (table, case_state) = (Arc::clone(&waiting), Arc::clone(case_state));
        // A detached thread, so that a blocked read does not prevent the process from exiting.
        std::thread::spawn(move || {
            for line in io::stdin().lock().lines() {
                let dispatched = line
                    .map_err(|error| error.to_string())
                    .and_then(|line| dispatch(&line, &table, &secrets));
                match dispatched {
                    Ok(line) => case_state.record(format_args!("runner: {line}")),
                    Err(why) => case_state.fail(format!("invalid runner output: {why}")),
                }
            }
            case_state.fail("the runner closed its output".into());
        });
        Self { waiting, next_id: 1 }
    }

    /// Sends a call to the runner.
    pub(crate) fn call(
        &mut self,
        call: &str,
        fields: Map<String, Value>,
        case_state: &CaseState,
    ) -> io::Result<Pending> {
        let id = self.next_id;
        self.next_id += 1;
        let (sender, reply) = oneshot::channel();
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner).insert(id, sender);
        let mut line = Map::new();
        line.insert("id".into(), id.into());
        line.insert("call".into(), call.into());
        line.extend(fields);
        let line = Value::Object(line);
        case_state.record(format_args!("call: {line}"));
        write_line(&line)?;
        Ok(Pending { id, reply })
    }
}

/// Writes one line to the runner.
pub(crate) fn write_line(line: &Value) -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{line}")?;
    out.flush()
}

fn dispatch(line: &str, table: &Mutex<Waiting>, secrets: &[String]) -> Result<String, String> {
    if secrets.iter().any(|secret| line.contains(secret.as_str())) {
        return Err("an outcome contains the client's secret".into());
    }
    let reply: Reply = serde_json::from_str(line).map_err(|error| format!("{error}: {line}"))?;
    let sender = table.lock().unwrap_or_else(PoisonError::into_inner).remove(&reply.id);
    let sender = sender.ok_or_else(|| format!("no pending call has this ID: {line}"))?;
    // The step that was waiting may have failed in the meantime.
    drop(sender.send(reply));
    Ok(line.to_owned())
}
