//! Runs the client steps of a scenario: sends each call to the runner and checks its outcome.

use std::collections::HashMap;
use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use crate::case_state::CaseState;
use crate::certificates::Authorities;
use crate::runner::{ConnectionReply, Pending, Reply, Runner};
use crate::scenario::{
    BrokerCall, Call, ClientStep, ConnectionPattern, Detail, Do, Expected, Key, Kind, NotBefore, Seconds,
    Trust, Until,
};

/// Interval at which an `until` step polls the client's connections.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The runner's language cannot express a call, and the scenario permits that.
#[derive(Debug)]
pub(crate) struct Inexpressible(String);

impl fmt::Display for Inexpressible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "this language cannot express {:?}", self.0)
    }
}

impl std::error::Error for Inexpressible {}

/// A call that has been started and whose outcome has not been checked yet.
struct StartedCall {
    pending: Pending,
    may_be_inexpressible: bool,
    is_block: bool,
}

pub(crate) struct Client<'a> {
    case_state: &'a CaseState,
    runner: Runner,
    ca: Option<&'a Authorities>,
    started: HashMap<String, StartedCall>,
    /// The ID of each started call, by name.
    ids: HashMap<String, u64>,
    /// Names of the clients that are still open.
    brokers: Vec<String>,
    /// Calls whose tickets are still held, outside a block.
    tickets: Vec<String>,
}

impl<'a> Client<'a> {
    pub(crate) fn new(case_state: &'a CaseState, runner: Runner, ca: Option<&'a Authorities>) -> Self {
        let (started, ids) = (HashMap::new(), HashMap::new());
        Self { case_state, runner, ca, started, ids, brokers: Vec::new(), tickets: Vec::new() }
    }

    pub(crate) async fn play(&mut self, steps: Vec<ClientStep>) -> anyhow::Result<()> {
        for (index, step) in steps.into_iter().enumerate() {
            let label = format!("client, step {}", index + 1);
            self.case_state.client_at(format!("step {}, {step:?}", index + 1));
            match step {
                ClientStep::Do(step) => self.start_call(*step).await.context(label)?,
                ClientStep::Outcome(outcome) => {
                    self.expect_outcome(&outcome.of, &outcome.is, outcome.not_before_ms)
                        .await
                        .context(label)?;
                }
                ClientStep::Until(until) => self.until(&until).await.context(label)?,
                ClientStep::Signal(name) => self.case_state.signal(&name),
                ClientStep::Await(name) => self.case_state.signalled(&name).await,
                ClientStep::Since(since) => {
                    self.case_state.since(&since).map_err(anyhow::Error::msg).context(label)?;
                }
                ClientStep::WriteCaFile(ca) => self.ca()?.write_file(ca).context(label)?,
                ClientStep::WriteCertificate(kind) => self.ca()?.write_certificate(kind).context(label)?,
                ClientStep::PauseMs(ms) => sleep(Duration::from_millis(ms)).await,
            }
        }
        self.case_state.client_at("all steps completed".into());
        Ok(())
    }

    /// Closes the clients that are still open. Tickets are detached first, because no script
    /// expects their release.
    pub(crate) async fn close(&mut self) -> anyhow::Result<()> {
        for ticket in std::mem::take(&mut self.tickets) {
            let of = self.ids.get(&ticket).copied();
            self.finish("detach", &ticket, json!({ "of": of })).await?;
        }
        for broker in std::mem::take(&mut self.brokers) {
            self.finish("close", &broker, json!({ "broker": broker })).await?;
        }
        Ok(())
    }

    /// Makes a cleanup call that is not part of the scenario. It must succeed.
    async fn finish(&mut self, kind: &str, what: &str, call: Value) -> anyhow::Result<()> {
        let label = format!("the final {kind} of {what:?}");
        self.case_state.client_at(label.clone());
        let pending = self.runner.call(kind, fields(call), self.case_state)?;
        let reply = pending.reply.await.context("the runner dropped the call")?;
        self.check(&label, &Expected(vec![Detail::of(Kind::Done)]), NotBefore::default(), &reply).await
    }

    async fn start_call(&mut self, step: Do) -> anyhow::Result<()> {
        let name = step.name().to_owned();
        if let Call::Release(of) | Call::Drop(of) | Call::Detach(of) = &step.call {
            self.tickets.retain(|held| held != of);
        }
        let fields = self.fields(&name, &step.call)?;
        let pending = self.runner.call(step.call.kind(), fields, self.case_state)?;
        self.ids.insert(name.clone(), pending.id);
        // A caller that is blocked in an acquire can neither cancel it nor reach its queue entry.
        let needs_async = matches!(step.call, Call::Cancel(_) | Call::Place(_) | Call::SetLimit { .. });
        let may_be_inexpressible = step.may_be_inexpressible || needs_async;
        let is_block = step.call.is_block();
        self.started.insert(name.clone(), StartedCall { pending, may_be_inexpressible, is_block });
        let done = Expected(vec![Detail::of(Kind::Done)]);
        let expected = match (&step.is, step.call.is_instant()) {
            (Some(expected), _) => expected,
            (None, true) => &done,
            (None, false) => return Ok(()),
        };
        let kind = self.expect_outcome(&name, expected, step.not_before_ms).await?;
        if let (Call::Broker(_), Kind::Done) = (&step.call, kind) {
            self.brokers.push(name);
        } else if let Call::Close { broker } = &step.call {
            self.brokers.retain(|open| open != broker);
            // Closing released the locks of all its tickets.
            self.tickets.clear();
        }
        Ok(())
    }

    /// Waits for the outcome of a call and checks it.
    async fn expect_outcome(
        &mut self,
        name: &str,
        expected: &Expected,
        not_before: NotBefore,
    ) -> anyhow::Result<Kind> {
        let started = self.started.remove(name).with_context(|| format!("{name:?} is not a pending call"))?;
        let reply = started.pending.reply.await.context("the runner dropped the call")?;
        if started.may_be_inexpressible && reply.kind == Kind::Inexpressible {
            return Err(Inexpressible(name.to_owned()).into());
        }
        self.check(name, expected, not_before, &reply).await?;
        if matches!(reply.kind, Kind::Ticket | Kind::Tickets) && !started.is_block {
            self.tickets.push(name.to_owned());
        }
        Ok(reply.kind)
    }

    fn fields(&self, name: &str, call: &Call) -> anyhow::Result<Map<String, Value>> {
        let of = call.of().and_then(|earlier| self.ids.get(earlier));
        let mut fields = fields(match call {
            Call::Broker(broker) => self.broker_fields(name, broker)?,
            Call::WaitReady { timeout, .. } | Call::Verify { timeout, .. } => json!({ "timeout": timeout.0 }),
            Call::Acquire(acquire) => json!({
                "try": acquire.is_try,
                "keep": acquire.keep.as_ref().map(|seconds| &seconds.0),
                "hold": acquire.hold,
                "unscoped": acquire.unscoped,
                "wait": or_default(acquire.wait.as_ref(), acquire.hold),
                "lease": or_default(acquire.lease.as_ref(), acquire.hold),
                "min_remaining": acquire.min_remaining.as_ref().map(|seconds| &seconds.0),
                "hold_at_least": acquire.hold_at_least.as_ref().map(|seconds| &seconds.0),
                "limit": acquire.limit,
                "shared": acquire.shared,
                "resolve": acquire.resolve,
                "deadline": acquire.deadline.as_ref().map(|seconds| &seconds.0),
            }),
            Call::AcquireAll(acquire) => json!({
                "keys": acquire.keys,
                "hold": acquire.hold,
                "unscoped": acquire.unscoped,
                "wait": or_default(acquire.wait.as_ref(), acquire.hold),
                "lease": or_default(acquire.lease.as_ref(), acquire.hold),
                "min_remaining": acquire.min_remaining.as_ref().map(|seconds| &seconds.0),
                "hold_at_least": acquire.hold_at_least.as_ref().map(|seconds| &seconds.0),
                "limit": acquire.limit,
                "shared": acquire.shared,
                "resolve": acquire.resolve,
                "deadline": acquire.deadline.as_ref().map(|seconds| &seconds.0),
            }),
            Call::Adopt { grant, lease, .. } => json!({
                "grant": grant.as_str().map_or_else(|| grant.to_string(), str::to_owned),
                "lease": lease.0,
            }),
            Call::Logged(text) => json!({ "text": text }),
            Call::KeyFor(name) => json!({ "name": name }),
            Call::TryAcquire { lease, limit, shared, .. } => {
                json!({ "lease": lease.0, "limit": limit, "shared": shared })
            }
            Call::Elector { value, lease, .. } => {
                json!({ "value": value, "lease": lease.as_ref().map(|seconds| &seconds.0) })
            }
            Call::LossOnly(_) => json!({ "loss_only": true }),
            Call::Campaign { value, wait, lease, deadline, .. } => json!({
                "deadline": deadline.as_ref().map(|seconds| &seconds.0),
                "value": value,
                "wait": wait.as_ref().map(|seconds| &seconds.0),
                "lease": lease.as_ref().map(|seconds| &seconds.0),
            }),
            Call::SetLimit { limit, .. } => json!({ "limit": limit }),
            Call::Renew { lease, .. } => json!({ "lease": lease.0 }),
            Call::Keep { up_to, .. } => json!({ "up_to": up_to.0 }),
            Call::ReleaseToken { token, .. } => json!({ "token": token.0.to_string() }),
            Call::Cancel(_)
            | Call::Place(_)
            | Call::Exit(_)
            | Call::Fail(_)
            | Call::Release(_)
            | Call::Drop(_)
            | Call::Detach(_)
            | Call::Remaining(_)
            | Call::Lost(_)
            | Call::Term(_)
            | Call::Stop(_)
            | Call::Status(_)
            | Call::Leader(_)
            | Call::Watch(_)
            | Call::Next(_)
            | Call::Close { .. } => json!({}),
        });
        fields.extend(of.map(|&id| ("of".to_owned(), id.into())));
        fields.extend(call.broker().map(|broker| ("broker".to_owned(), broker.into())));
        fields.extend(call.key().map(key_field));
        fields.extend(call.is_block().then(|| ("block".to_owned(), true.into())));
        fields.retain(|_, value| !value.is_null());
        Ok(fields)
    }

    fn ca(&self) -> anyhow::Result<&Authorities> {
        self.ca.context("the client needs a CA, but no node uses TLS")
    }

    fn broker_fields(&self, name: &str, broker: &BrokerCall) -> anyhow::Result<Value> {
        let tls = match &broker.tls {
            None => Value::Null,
            Some(tls) => {
                let mut fields = fields(match tls.trust {
                    Trust::KnownFile => json!({ "ca_file": self.ca()?.file() }),
                    Trust::KnownPem => json!({ "ca_pem": self.ca()?.known_pem()? }),
                    Trust::System => json!({}),
                    Trust::Any => json!({ "verify": false }),
                });
                fields.extend(
                    tls.server_name.iter().map(|name| ("server_name".to_owned(), name.clone().into())),
                );
                if let Some(kind) = tls.certificate {
                    let ca = self.ca()?;
                    ca.write_certificate(kind)?;
                    fields.insert("cert_file".to_owned(), json!(*ca.cert_file));
                    fields.insert("key_file".to_owned(), json!(*ca.key_file));
                }
                Value::Object(fields)
            }
        };
        Ok(json!({
            "broker": name,
            "addresses": broker.addresses,
            "secret": broker.secret,
            "tls": tls,
            "expect_domain": broker.expect_domain,
            "max_pending": broker.max_pending,
            "only_configured": broker.only_configured,
            "client_name": broker.client_name,
            "drain_timeout": broker.drain_timeout.as_ref().map(|seconds| &seconds.0),
        }))
    }

    async fn until(&mut self, until: &Until) -> anyhow::Result<()> {
        let mut last = String::new();
        loop {
            let fields = fields(json!({ "broker": until.broker }));
            let pending = self.runner.call("connections", fields, self.case_state)?;
            let reply = pending.reply.await.context("the runner dropped the call")?;
            if until.connections.iter().all(|pattern| pattern.is_among(&reply.connections)) {
                return Ok(());
            }
            let seen = format!("{:?}", reply.connections);
            if seen != last {
                self.case_state.record(format_args!("until: still waiting, got {seen}"));
                last = seen;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks an outcome against the expected alternatives.
    async fn check(
        &self,
        name: &str,
        Expected(expected): &Expected,
        not_before: NotBefore,
        reply: &Reply,
    ) -> anyhow::Result<()> {
        let mut mismatches = match expected.iter().find(|detail| detail.kind == reply.kind) {
            Some(detail) => {
                // A script that truncates a frame may read the owner only after the client has returned.
                if let Some(owner) = detail.expected_owner() {
                    self.case_state.bound(&owner).await;
                }
                self.case_state.with_owners(|owners| detail.differences(owners, reply))
            }
            None => {
                let kinds: Vec<_> = expected.iter().map(|detail| format!("{:?}", detail.kind)).collect();
                let message = reply.message.as_deref().unwrap_or_default();
                vec![format!("kind: expected {}, got {:?} {message:?}", kinds.join(" or "), reply.kind)]
            }
        };
        mismatches.extend(not_before.check("duration", reply.elapsed_ms).err());
        ensure!(mismatches.is_empty(), "the outcome of {name:?}: {}", mismatches.join("; "));
        Ok(())
    }
}

impl ConnectionPattern {
    fn is_among(&self, connections: &[ConnectionReply]) -> bool {
        let matches = |connection: &&ConnectionReply| {
            connection.address == self.address
                && self.open.is_none_or(|open| open == connection.open)
                && (self.leads.is_none() || self.leads == connection.leads)
                && self.extension.is_none_or(|extension| extension == connection.extension)
                && (self.node.is_none() || self.node == connection.node)
                && self.last_error_says.as_ref().is_none_or(|text| {
                    connection.last_error.as_ref().is_some_and(|error| error.contains(text.as_str()))
                })
        };
        connections.iter().filter(matches).count() == self.count
    }
}

/// The wait or the lease of an acquire. A `hold` has the client's own defaults.
fn or_default(seconds: Option<&Seconds>, hold: Option<bool>) -> Option<&str> {
    seconds.map(|seconds| seconds.0.as_str()).or_else(|| hold.is_none().then_some("30"))
}

/// A key that is not valid UTF-8 is sent in hexadecimal.
fn key_field(key: &Key) -> (String, Value) {
    match key {
        Key::Text(text) => ("key".into(), text.clone().into()),
        Key::Bytes(bytes) => {
            let digits: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
            ("key_hex".into(), digits.into())
        }
    }
}

fn fields(value: Value) -> Map<String, Value> {
    match value {
        Value::Object(fields) => fields,
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => Map::new(),
    }
}
