//! State shared by the tasks of one running case: signals, owners, the first failure, and a trace
//! of all traffic.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::Notify;

use crate::frames::Owners;
use crate::scenario::{Owner, Since};

/// The trace retains only this many of the most recent lines.
const MAX_TRACE_LINES: usize = 400;

/// Identifies a connection by its node and its position in accept order, starting at 1.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ConnectionId {
    pub(crate) node: String,
    pub(crate) number: usize,
}

impl fmt::Display for ConnectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.node, self.number)
    }
}

#[derive(Debug)]
pub(crate) struct CaseState {
    start: Instant,
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    signals: HashMap<String, Instant>,
    owners: Owners,
    failure: Option<String>,
    connections: BTreeMap<ConnectionId, Progress>,
    /// The current client step.
    client_step: String,
    record: VecDeque<String>,
}

/// The progress of one connection.
#[derive(Debug, Default)]
struct Progress {
    /// Bytes received from the client, after TLS decryption.
    received: usize,
    /// The current step, or `None` once the script has completed.
    step: Option<String>,
    /// Whether the client or the script has closed the connection.
    ended: bool,
}

impl CaseState {
    pub(crate) fn new() -> Self {
        Self { start: Instant::now(), state: Mutex::default(), changed: Notify::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until `ready` returns a value.
    async fn when<T>(&self, ready: impl Fn(&State) -> Option<T>) -> T {
        loop {
            // Register before checking, so that no change in between is missed.
            let changed = self.changed.notified();
            if let Some(value) = ready(&self.state()) {
                return value;
            }
            changed.await;
        }
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state());
        self.changed.notify_waiters();
    }

    /// Raises a signal permanently. Only the time of the first call is recorded.
    pub(crate) fn signal(&self, name: &str) {
        self.change(|state| {
            state.signals.entry(name.to_owned()).or_insert_with(Instant::now);
        });
        self.record(format_args!("signal {name}"));
    }

    pub(crate) async fn signalled(&self, name: &str) {
        self.when(|state| state.signals.contains_key(name).then_some(())).await;
    }

    /// Checks the time since a signal was raised.
    pub(crate) fn since(&self, since: &Since) -> Result<(), String> {
        let raised = self.state().signals.get(&since.signal).copied();
        let raised =
            raised.ok_or_else(|| format!("the signal {:?} has not been raised yet", since.signal))?;
        let ms = raised.elapsed().as_secs_f64() * 1000.0;
        since.not_before_ms.check(&format!("time since {:?}", since.signal), ms)
    }

    pub(crate) fn with_owners<T>(&self, work: impl FnOnce(&mut Owners) -> T) -> T {
        let outcome = work(&mut self.state().owners);
        self.changed.notify_waiters();
        outcome
    }

    /// Waits until the owner's acquire has arrived.
    pub(crate) async fn bound(&self, owner: &Owner) {
        self.when(|state| state.owners.get(owner)).await;
    }

    /// Fails the case. Only the first reason is retained.
    pub(crate) fn fail(&self, why: String) {
        self.record(format_args!("FAILED {why}"));
        self.change(|state| {
            state.failure.get_or_insert(why);
        });
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.state().failure.clone()
    }

    pub(crate) async fn failed(&self) -> String {
        self.when(|state| state.failure.clone()).await
    }

    pub(crate) fn client_at(&self, step: String) {
        self.state().client_step = step;
    }

    /// Records the current step of a connection. `None` means that its script has completed.
    pub(crate) fn at_step(&self, id: &ConnectionId, step: Option<String>) {
        self.change(|state| state.connections.entry(id.clone()).or_default().step = step);
    }

    pub(crate) fn ended(&self, id: &ConnectionId) {
        self.change(|state| state.connections.entry(id.clone()).or_default().ended = true);
        self.record(format_args!("{id} ended"));
    }

    pub(crate) fn received(&self, id: &ConnectionId, bytes: &[u8]) {
        self.state().connections.entry(id.clone()).or_default().received += bytes.len();
        self.record(format_args!("{id} <- {}", crate::frames::escaped(bytes)));
    }

    /// Waits until the scripts of all these connections have completed.
    pub(crate) async fn scripts_completed(&self, scripts: &[ConnectionId]) {
        self.when(|state| {
            let completed = |id| state.connections.get(id).is_some_and(|progress| progress.step.is_none());
            scripts.iter().all(completed).then_some(())
        })
        .await;
    }

    /// Waits until no connection is open.
    pub(crate) async fn all_ended(&self) {
        self.when(|state| state.connections.values().all(|progress| progress.ended).then_some(())).await;
    }

    /// Describes the current step of the client and of each connection, for failure messages.
    pub(crate) fn positions(&self) -> String {
        let state = self.state();
        let mut text = format!("; client: {}", state.client_step);
        for (id, progress) in &state.connections {
            let step = progress.step.as_deref().unwrap_or("script completed");
            let open = if progress.ended { "closed" } else { "open" };
            text += &format!("; {id} ({open}): {step}");
        }
        text
    }

    /// Bytes that the client sent on each connection.
    pub(crate) fn received_bytes(&self) -> Vec<(ConnectionId, usize)> {
        self.state().connections.iter().map(|(id, progress)| (id.clone(), progress.received)).collect()
    }

    pub(crate) fn record(&self, line: fmt::Arguments<'_>) {
        let mut state = self.state();
        if state.record.len() == MAX_TRACE_LINES {
            state.record.pop_front();
        }
        let line = format!("{:9.3} ms  {line}", self.start.elapsed().as_secs_f64() * 1000.0);
        state.record.push_back(line);
    }

    pub(crate) fn take_record(&self) -> Vec<String> {
        std::mem::take(&mut self.state().record).into()
    }
}
