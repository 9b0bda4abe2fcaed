//! Code shared by the Rust runners: the loop over all cases, and the runner protocol.

#![allow(clippy::print_stdout, clippy::print_stderr)]

use std::io::Write as _;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::{Map, Value, json};
use ticketing::{
    AcquireOptions, CampaignOptions, ConnectionStatus, Domain, HoldOptions, KeyStatus, Leader, LossReason,
    Place, PortableGrant, TicketError, TlsOptions,
};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{ChildStdin, Command};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

use crate::log;

const SERVER: &str = env!("CARGO_BIN_EXE_ticketing-scripted-server");
const SCENARIOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/scenarios");

/// How many cases run concurrently. They spend most of their time waiting.
const CONCURRENCY: usize = 32;

/// A watchdog for the whole run. Each case has its own timeout, but a client that spins can block the runner.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);

/// The state of one case: its clients, tickets and errors.
pub(crate) trait Session: Default {
    /// The column name in the report.
    const LANGUAGE: &'static str;

    /// Starts a call, and sends its outcome to `reply` when it completes.
    fn call(&mut self, call: &Value, reply: Reply);
}

/// Runs every case, and writes the results next to those of the other languages.
pub(crate) async fn run_all_cases<S: Session + Send + 'static>() {
    let verdicts = run_cases::<S>(&["--wire-variants=run"]).await;
    let directory = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("conformance");
    std::fs::create_dir_all(&directory).unwrap();
    let path = directory.join(format!("{}.jsonl", S::LANGUAGE));
    let mut results = std::fs::File::create(&path).unwrap();
    for (case, verdict) in &verdicts {
        writeln!(results, "{}", json!({ "case": case, "end": verdict["end"], "why": verdict["why"] }))
            .unwrap();
    }
    // The report is long, and would hide a failure in a truncated log.
    assert_none_failed(&verdicts);
    // Bypass the test harness's output capture, so that the report appears on success.
    let report = std::process::Command::new(SERVER).arg("report").arg(&path).output().unwrap();
    std::io::stdout().write_all(&report.stdout).unwrap();
}

/// Runs one case of each scenario that has no long waits.
pub(crate) async fn run_quick_cases<S: Session + Send + 'static>() {
    assert_none_failed(&run_cases::<S>(&["--quick"]).await);
}

/// Runs the cases that `list` prints with these options, and returns their names and verdicts.
async fn run_cases<S: Session + Send + 'static>(options: &[&str]) -> Vec<(String, Value)> {
    std::thread::spawn(|| {
        std::thread::sleep(RUN_TIMEOUT);
        eprintln!("the run timed out after {} s: the runtime is probably blocked", RUN_TIMEOUT.as_secs());
        std::process::exit(1);
    });
    let only = std::env::var("CONFORMANCE_ONLY").unwrap_or_default();
    let list = std::process::Command::new(SERVER).args(["list", SCENARIOS]).args(options).output().unwrap();
    assert!(list.status.success(), "{}", String::from_utf8_lossy(&list.stderr));
    let slots = Arc::new(Semaphore::new(CONCURRENCY));
    let mut running = JoinSet::new();
    for case in String::from_utf8(list.stdout).unwrap().lines().filter(|case| case.contains(&only)) {
        let (case, slot) = (case.to_owned(), Arc::clone(&slots).acquire_owned().await.unwrap());
        running.spawn(async move {
            let verdict = play::<S>(&case).await;
            drop(slot);
            (case, verdict)
        });
    }
    running.join_all().await
}

fn assert_none_failed(verdicts: &[(String, Value)]) {
    let mut failed = Vec::new();
    for (case, verdict) in verdicts.iter().filter(|(_, verdict)| verdict["end"] == "failed") {
        println!("\n{case}: {}", verdict["why"].as_str().unwrap());
        for line in verdict["record"].as_array().into_iter().flatten() {
            println!("  {}", line.as_str().unwrap());
        }
        failed.push(case);
    }
    assert!(failed.is_empty(), "{} cases failed: {failed:#?}", failed.len());
}

/// Runs one case and returns its verdict.
async fn play<S: Session>(case: &str) -> Value {
    let mut server = Command::new(SERVER)
        .args(["play", SCENARIOS, case])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .unwrap();
    let replies = replies_to(server.stdin.take().unwrap());
    let mut lines = BufReader::new(server.stdout.take().unwrap()).lines();
    let (mut session, log_start) = (S::default(), log::position());
    while let Some(line) = lines.next_line().await.unwrap() {
        let line: Value = serde_json::from_str(&line).unwrap();
        if line.get("end").is_some() {
            return line;
        }
        let (id, to) = (line["id"].as_u64().unwrap(), replies.clone());
        let reply = Reply { id, start: Instant::now(), to };
        if line["call"] == "logged" {
            tokio::spawn(async move {
                log::wait_for(text(&line, "text"), log_start).await;
                reply.done();
            });
        } else {
            session.call(&line, reply);
        }
    }
    json!({ "end": "failed", "why": "the scripted server exited without a verdict" })
}

fn replies_to(mut input: ChildStdin) -> mpsc::UnboundedSender<Value> {
    let (replies, mut queue) = mpsc::unbounded_channel::<Value>();
    tokio::spawn(async move {
        while let Some(reply) = queue.recv().await {
            // The server stops reading after its verdict.
            let _ = input.write_all(format!("{reply}\n").as_bytes()).await;
        }
    });
    replies
}

/// The payload of the panic that [`fail`] starts.
struct BlockError;

/// Ends a block as a panic does, without its message.
pub(crate) fn fail() {
    std::panic::resume_unwind(Box::new(BlockError))
}

/// The ID of the earlier call that this call refers to.
pub(crate) fn of(call: &Value) -> u64 {
    call["of"].as_u64().unwrap()
}

pub(crate) fn text<'a>(call: &'a Value, name: &str) -> &'a str {
    call[name].as_str().unwrap()
}

/// The options of an acquire, or `None` if Rust's types cannot represent them.
pub(crate) fn acquire_options(call: &Value) -> Option<AcquireOptions> {
    let min_remaining = match call.get("min_remaining") {
        Some(_) => Some(seconds(call, "min_remaining")?),
        None => None,
    };
    let (wait, lease) = (seconds(call, "wait")?, seconds(call, "lease")?);
    seconds(call, "deadline")?;
    // A Rust ticket gets its minimum hold after the grant, so an acquire cannot reject it.
    let min_hold = seconds(call, "hold_at_least").filter(|it| u32::try_from(it.as_secs()).is_ok())?;
    // The other SDKs raise the lease to the minimum hold. A lease of 0 stays invalid.
    let lease = if lease.is_zero() { lease } else { lease.max(min_hold.min(Duration::from_secs(250))) };
    Some(AcquireOptions { wait, lease, min_remaining })
}

/// How many holders an acquire tolerates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    Default,
    Shared,
    Limit(u16),
}

impl Sharing {
    /// `None` if Rust's API cannot express it: a limit is a `u16` that replaces `shared`, and a multi-lock
    /// acquire has neither.
    pub(crate) fn of(call: &Value) -> Option<Self> {
        match (call["shared"] == true, call["limit"].as_i64()) {
            (false, None) => Some(Self::Default),
            _ if call["call"] == "acquire_all" => None,
            (false, Some(limit)) => limit.try_into().ok().map(Self::Limit),
            (true, None) => Some(Self::Shared),
            (true, Some(_)) => None,
        }
    }
}

/// The argument of a `set_limit` call. `None` for a `place` call.
pub(crate) fn new_limit(call: &Value) -> Option<u16> {
    call["limit"].as_u64().map(|limit| limit.try_into().unwrap())
}

pub(crate) fn campaign_options(call: &Value) -> CampaignOptions {
    let given = |name| call.get(name).map(|_| seconds(call, name).unwrap());
    let options = given("wait").into_iter().fold(CampaignOptions::default(), CampaignOptions::with_wait);
    let options = given("deadline").into_iter().fold(options, CampaignOptions::with_deadline);
    given("lease").into_iter().fold(options, CampaignOptions::with_lease)
}

pub(crate) fn hold_options(call: &Value) -> HoldOptions {
    let given = |name| call.get(name).map(|_| seconds(call, name).unwrap()).into_iter();
    let options = given("wait").fold(HoldOptions::default(), HoldOptions::with_wait);
    let options = given("keep").fold(options, HoldOptions::with_keep);
    let options = given("hold_at_least").fold(options, HoldOptions::with_hold_at_least);
    let options = options.with_limit(call["limit"].as_u64().map_or(1, |limit| limit.try_into().unwrap()));
    given("lease").fold(options, HoldOptions::with_lease)
}

/// The minimum hold of an acquire, if it has one.
pub(crate) fn min_hold(call: &Value) -> Option<Duration> {
    seconds(call, "hold_at_least").filter(|duration| !duration.is_zero())
}

/// The grant of a ticket, or the grants of a set.
pub(crate) enum Grants {
    One(PortableGrant),
    All(Vec<PortableGrant>),
}

impl Grants {
    /// Parses the argument of an `adopt` call.
    pub(crate) fn of(call: &Value) -> Result<Self, TicketError> {
        let json = text(call, "grant");
        if json.trim_start().starts_with('[') {
            PortableGrant::list_from_json(json).map(Self::All)
        } else {
            PortableGrant::from_json(json).map(Self::One)
        }
    }
}

/// The keys of a multi-lock acquire.
pub(crate) fn keys(call: &Value) -> Vec<String> {
    call["keys"].as_array().unwrap().iter().map(|key| key.as_str().unwrap().to_owned()).collect()
}

/// The key of a call, or `None` if it is not valid UTF-8.
pub(crate) fn key(call: &Value) -> Option<String> {
    call["key"].as_str().map(str::to_owned)
}

/// A duration field, or `None` if a `Duration` cannot represent it. A missing field is zero, and a
/// huge value becomes `Duration::MAX`, which is Rust's idiom for "forever".
pub(crate) fn seconds(call: &Value, name: &str) -> Option<Duration> {
    let seconds: f64 = call.get(name).map_or(0.0, |value| value.as_str().unwrap().parse().unwrap());
    if seconds > 1e18 { Some(Duration::MAX) } else { Duration::try_from_secs_f64(seconds).ok() }
}

/// The TLS options of a `broker` call.
pub(crate) fn tls(call: &Value) -> Option<TlsOptions> {
    let tls = call.get("tls")?;
    let text = |name: &str| tls[name].as_str().map(str::to_owned);
    let mut options = TlsOptions::default();
    options.ca_file = text("ca_file").map(Into::into);
    options.ca_pem = text("ca_pem").map(Into::into);
    options.server_name = text("server_name");
    if let Some((cert, key)) = text("cert_file").zip(text("key_file")) {
        options = options.with_client_certificate(cert, key);
    }
    if tls["verify"] == false {
        options = options.dangerously_accept_any_certificate();
    }
    Some(options)
}

/// An async or blocking builder with all options of a `broker` call.
macro_rules! builder {
    ($broker:ty, $call:expr) => {{
        let call = $call;
        let addresses = call["addresses"].as_array().unwrap().iter().map(|address| address.as_str().unwrap());
        let mut builder = <$broker>::builder().addresses(addresses);
        if let Some(secret) = call["secret"].as_str() {
            builder = builder.secret(secret);
        }
        if let Some(tls) = $crate::runner::tls(call) {
            builder = builder.tls(tls);
        }
        if let Some(domain) = call["expect_domain"].as_str() {
            builder = builder.expect_domain(ticketing::Domain::parse(domain).unwrap());
        }
        if let Some(requests) = call["max_pending"].as_u64() {
            builder = builder.max_pending(requests.try_into().unwrap());
        }
        if let Some(name) = call["client_name"].as_str() {
            builder = builder.client_name(name);
        }
        if call.get("drain_timeout").is_some() {
            builder = builder.drain_timeout($crate::runner::seconds(call, "drain_timeout").unwrap());
        }
        builder.only_configured(call["only_configured"] == true)
    }};
}
pub(crate) use builder;

/// Applies the `resolve` and `deadline` of a call to any kind of acquire.
macro_rules! with_policy {
    ($acquire:expr, $call:expr) => {{
        let acquire = if $call["resolve"] == true { $acquire.resolve() } else { $acquire };
        match $call.get("deadline") {
            Some(_) => acquire.deadline($crate::runner::seconds($call, "deadline").unwrap()),
            None => acquire,
        }
    }};
}
pub(crate) use with_policy;

/// Sends the outcome of one call to the scripted server.
pub(crate) struct Reply {
    pub(crate) id: u64,
    start: Instant,
    to: mpsc::UnboundedSender<Value>,
}

impl Reply {
    pub(crate) fn send(&self, kind: &str, fields: Value) {
        let elapsed_ms = self.start.elapsed().as_secs_f64() * 1000.0;
        let Value::Object(mut line) = fields else { panic!("fields must be an object") };
        line.extend(Map::from_iter([
            ("id".into(), self.id.into()),
            ("kind".into(), kind.into()),
            ("elapsed_ms".into(), elapsed_ms.into()),
        ]));
        // The case may already have finished.
        let _ = self.to.send(Value::Object(line));
    }

    pub(crate) fn done(&self) {
        self.send("done", json!({}));
    }

    pub(crate) fn inexpressible(&self) {
        self.send("inexpressible", json!({}));
    }

    pub(crate) fn outcome(&self, kind: &str, outcome: Result<(), TicketError>) {
        match outcome {
            Ok(()) => self.send(kind, json!({})),
            Err(error) => self.error(&error),
        }
    }

    pub(crate) fn ticket(
        &self,
        (token, generation, slot): (u64, u64, u16),
        owner: u64,
        domain: Option<Domain>,
        remaining: Duration,
    ) {
        let fields = json!({
            "token": token.to_string(),
            "generation": generation.to_string(),
            "slot": slot,
            "owner": owner.to_string(),
            "domain": domain.map(|domain| domain.to_string()),
            "remaining_ms": remaining.as_secs_f64() * 1000.0,
        });
        self.send("ticket", fields);
    }

    pub(crate) fn tickets<'a>(
        &self,
        tokens: impl Iterator<Item = (&'a str, u64)>,
        domain: Option<Domain>,
        remaining: Duration,
    ) {
        let fields = json!({
            "tokens": tokens.map(|(key, token)| json!([key, token.to_string()])).collect::<Vec<_>>(),
            "domain": domain.map(|domain| domain.to_string()),
            "remaining_ms": remaining.as_secs_f64() * 1000.0,
        });
        self.send("tickets", fields);
    }

    /// Reports a won election, given its token and its lock.
    pub(crate) fn elected(&self, token: u64, lock: &PortableGrant) {
        self.ticket((token, lock.generation(), lock.slot()), lock.owner, lock.domain, lock.remaining);
    }

    /// Reports the start of the block of a `hold`.
    pub(crate) fn holding(&self, locks: &[PortableGrant]) {
        match locks {
            [lock @ PortableGrant { share: Some(share), .. }] => {
                self.ticket(
                    (lock.token, share.generation, share.slot),
                    lock.owner,
                    lock.domain,
                    lock.remaining,
                );
            }
            [lock] => self.elected(lock.token, lock),
            _ => {
                self.tickets(
                    locks.iter().map(|it| (&*it.key, it.token)),
                    locks[0].domain,
                    locks[0].remaining,
                );
            }
        }
    }

    /// Reports the outcome of a `hold` whose block has called [`fail`].
    pub(crate) fn failed(&self, outcome: std::thread::Result<Result<(), TicketError>>) {
        match outcome {
            Ok(outcome) => self.outcome("released", outcome),
            Err(panic) if panic.is::<BlockError>() => self.send("block_error", json!({})),
            Err(panic) => std::panic::resume_unwind(panic),
        }
    }

    /// Reports a `hold` whose block has not started.
    pub(crate) fn not_holding(&self, outcome: Result<Option<()>, TicketError>) {
        self.outcome("skipped", outcome.map(|result| assert!(result.is_none())));
    }

    pub(crate) fn place(&self, outcome: Result<Place, TicketError>) {
        match outcome {
            Ok(Place { place, waiters }) => self.send("place", json!({ "place": place, "waiters": waiters })),
            Err(error) => self.error(&error),
        }
    }

    pub(crate) fn status(&self, outcome: Result<KeyStatus, TicketError>) {
        match outcome {
            Ok(KeyStatus { leader, holders, waiters, .. }) => {
                let (token, value) = leader.map(|leader| (leader.token.to_string(), leader.value)).unzip();
                self.send(
                    "status",
                    json!({ "token": token, "value": value, "holders": holders, "waiters": waiters }),
                );
            }
            Err(error) => self.error(&error),
        }
    }

    pub(crate) fn leader(&self, outcome: Result<Option<Leader>, TicketError>) {
        match outcome {
            Ok(leader) => {
                let (token, value) = leader.map(|leader| (leader.token.to_string(), leader.value)).unzip();
                self.send("leader", json!({ "token": token, "value": value }));
            }
            Err(error) => self.error(&error),
        }
    }

    pub(crate) fn detached(&self, grants: Grants) {
        let json = match grants {
            Grants::One(grant) => grant.to_json(),
            Grants::All(grants) => {
                format!("[{}]", grants.iter().map(PortableGrant::to_json).collect::<Vec<_>>().join(","))
            }
        };
        self.send("done", json!({ "json": json }));
    }

    pub(crate) fn remaining(&self, remaining: Duration) {
        self.send("remaining", json!({ "remaining_ms": remaining.as_secs_f64() * 1000.0 }));
    }

    pub(crate) fn error(&self, error: &TicketError) {
        let mut message = error.to_string();
        let mut source = std::error::Error::source(error);
        while let Some(cause) = source {
            message += &format!(": {cause}");
            source = cause.source();
        }
        let text = |number: Option<u64>| number.map(|number| number.to_string());
        let (owner, token) = (text(error.owner()), text(error.token()));
        let others: Vec<_> = error.others().iter().map(|error| text(error.token())).collect();
        let mut fields =
            json!({ "message": message, "transient": error.is_transient(), "owner": owner, "token": token });
        fields["reason"] = json!(error.loss_reason().map(LossReason::as_str));
        if !others.is_empty() {
            fields["others"] = others.into();
        }
        self.send(error.kind().as_str(), fields);
    }

    /// Reports whether a monitored lock was lost or released.
    pub(crate) fn loss(&self, is_lost: bool, reason: Option<LossReason>) {
        let fields = json!({ "reason": reason.map(LossReason::as_str) });
        self.send(if is_lost { "lost" } else { "ended" }, fields);
    }

    pub(crate) fn connections(&self, connections: Vec<ConnectionStatus>) {
        let seen = |status: ConnectionStatus| {
            json!({
                "address": status.address,
                "open": status.open,
                "extension": status.extension,
                "leads": status.leads,
                "node": status.node.map(|node| node.to_string()),
                "last_error": status.last_error,
            })
        };
        let connections: Vec<Value> = connections.into_iter().map(seen).collect();
        self.send("connections", json!({ "connections": connections }));
    }
}
