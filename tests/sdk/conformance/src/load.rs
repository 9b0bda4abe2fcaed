//! Loads and validates the scenario files in a directory.

use std::collections::{BTreeSet, HashSet};
use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use serde::Deserialize;
use serde_json::Value;

use crate::expand::{self, WireVariants};
use crate::scenario::{
    AcquireRef, Call, ClientStep, Expected, Kind, Listen, Owner, Request, Response, Scenario, Step,
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    /// What the scenarios of this file have in common.
    about: String,
    scenarios: Vec<Value>,
}

/// A scenario with its parameters substituted. Address placeholders are still unresolved.
#[derive(Debug)]
pub(crate) struct Case {
    /// `scenario`, or `scenario[parameter=value,…]`.
    pub(crate) name: String,
    raw: Value,
}

/// Returns every case in `directory`, in file and scenario order.
pub(crate) fn all(directory: &Path, variants: WireVariants) -> Result<Vec<Case>> {
    read(directory, None, variants)
}

/// The case with that name.
pub(crate) fn find(directory: &Path, name: &str) -> Result<Case> {
    read(directory, Some(name), WireVariants::Run)?
        .pop()
        .with_context(|| format!("there is no case named {name:?}"))
}

/// Reads all cases, or only one. Each case runs in its own process, which would otherwise spend
/// most of its time loading the others.
fn read(directory: &Path, only: Option<&str>, variants: WireVariants) -> Result<Vec<Case>> {
    // `scenario`, or `scenario[label]`.
    let only =
        only.map(|case| case.strip_suffix(']').and_then(|case| case.split_once('[')).unwrap_or((case, "")));
    let mut files: Vec<_> = std::fs::read_dir(directory)
        .and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect())
        .with_context(|| format!("cannot list {}", directory.display()))?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    files.sort();
    ensure!(!files.is_empty(), "{} contains no .json file", directory.display());

    let mut names = HashSet::new();
    let mut cases = Vec::new();
    for path in files {
        let text =
            std::fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        if only.is_some_and(|(scenario, _)| !text.contains(&format!("\"{scenario}\""))) {
            continue;
        }
        let file: File = serde_json::from_str(&text).with_context(|| path.display().to_string())?;
        ensure!(!file.about.is_empty(), "{}: `about` is empty", path.display());
        for mut scenario in file.scenarios {
            let name = scenario.get("name").and_then(Value::as_str).unwrap_or_default().to_owned();
            let location = || format!("{}, scenario {name:?}", path.display());
            ensure!(names.insert(name.clone()), "{}: duplicate name", location());
            if only.is_some_and(|(scenario, _)| scenario != name) {
                continue;
            }
            expand::apply_defaults(&mut scenario).with_context(location)?;
            for (label, raw) in
                expand::cases(scenario, only.map(|(_, label)| label), variants).with_context(location)?
            {
                let name = if label.is_empty() { name.clone() } else { format!("{name}[{label}]") };
                let case = Case { name, raw };
                case.check().with_context(|| format!("{}, case {:?}", path.display(), case.name))?;
                cases.push(case);
            }
        }
    }
    Ok(cases)
}

impl Case {
    /// The name of the scenario, without the parameters.
    pub(crate) fn scenario_name(&self) -> &str {
        self.name.split_once('[').map_or(&self.name, |(scenario, _)| scenario)
    }

    /// A rough estimate of the duration: the sum of all pauses and lower time bounds.
    pub(crate) fn estimated_ms(&self) -> u64 {
        sum_of_waits(&self.raw)
    }

    /// Returns the scenario with each `{addr:NODE}` and `{port:NODE}` resolved.
    pub(crate) fn scenario(&self, address: impl Fn(&str) -> Option<SocketAddr>) -> Result<Scenario> {
        let mut value = self.raw.clone();
        fill_in(&mut value, &address)?;
        serde_path_to_error::deserialize(value).map_err(|error| {
            let path = error.path().to_string();
            anyhow!("at {path}: {}", error.into_inner())
        })
    }

    fn check(&self) -> Result<()> {
        let nodes = self.raw.get("nodes").and_then(Value::as_object).context("no `nodes`")?;
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 1));
        let scenario = self.scenario(|name| nodes.contains_key(name).then_some(anywhere))?;
        let valid = |name: &str| {
            name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_')) && !name.is_empty()
        };
        ensure!(valid(&scenario.name), "a scenario name must be snake_case");
        ensure!(scenario.protects.ends_with('.'), "`protects` must be a sentence that ends with a full stop");
        check_signals(&scenario)?;
        check_owners(&scenario)?;
        check_calls(&scenario)
    }
}

fn sum_of_waits(value: &Value) -> u64 {
    let field = |(name, value): (&String, &Value)| match name.as_str() {
        "pause_ms" | "expect_silence_ms" | "not_before_ms" => value.as_u64().unwrap_or(0),
        _ => sum_of_waits(value),
    };
    match value {
        Value::Array(list) => list.iter().map(sum_of_waits).sum(),
        Value::Object(object) => object.iter().map(field).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => 0,
    }
}

fn fill_in(value: &mut Value, address: &impl Fn(&str) -> Option<SocketAddr>) -> Result<()> {
    match value {
        Value::String(text) => *text = filled_in(text, address)?,
        Value::Array(list) => list.iter_mut().try_for_each(|item| fill_in(item, address))?,
        Value::Object(object) => object.values_mut().try_for_each(|item| fill_in(item, address))?,
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    Ok(())
}

fn filled_in(text: &str, address: &impl Fn(&str) -> Option<SocketAddr>) -> Result<String> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('{') {
        let (placeholder, tail) =
            after.split_once('}').with_context(|| format!("{text:?}: unclosed brace"))?;
        out += before;
        let (what, node) = placeholder
            .split_once(':')
            .with_context(|| format!("undefined placeholder {{{placeholder}}}"))?;
        let address =
            address(node).with_context(|| format!("{{{placeholder}}}: there is no node {node:?}"))?;
        match what {
            "addr" => out += &address.to_string(),
            "port" => out += &address.port().to_string(),
            _ => bail!("undefined placeholder {{{placeholder}}}"),
        }
        rest = tail;
    }
    out += rest;
    Ok(out)
}

/// Every awaited signal must be raised by some step, or the case would hang.
fn check_signals(scenario: &Scenario) -> Result<()> {
    let (mut raised, mut awaited) = (BTreeSet::new(), BTreeSet::new());
    for node in scenario.nodes.values() {
        if let Listen::After(signal) = &node.listen {
            awaited.insert(signal);
        }
        for step in node.connections.iter().flatten() {
            #[expect(clippy::wildcard_enum_match_arm, reason = "no other step uses signals")]
            match step {
                Step::Signal(signal) => drop(raised.insert(signal)),
                Step::Await(signal) => drop(awaited.insert(signal)),
                Step::Since(since) => drop(awaited.insert(&since.signal)),
                _ => {}
            }
        }
    }
    for step in &scenario.client {
        #[expect(clippy::wildcard_enum_match_arm, reason = "no other step uses signals")]
        match step {
            ClientStep::Signal(signal) => drop(raised.insert(signal)),
            ClientStep::Await(signal) => drop(awaited.insert(signal)),
            ClientStep::Since(since) => drop(awaited.insert(&since.signal)),
            _ => {}
        }
    }
    match awaited.difference(&raised).next() {
        Some(signal) => bail!("no step raises the signal {signal:?}"),
        None => Ok(()),
    }
}

/// A response may only refer to an owner that an expected acquire binds.
fn check_owners(scenario: &Scenario) -> Result<()> {
    let mut bound = BTreeSet::new();
    let mut used = BTreeSet::new();
    let mut request = |request: &Request| {
        let (owners, owner) = match request {
            Request::Acquire { owner, .. }
            | Request::AcquireWithLimit { owner, .. }
            | Request::Chained { owner, .. }
            | Request::Observe { owner, .. } => (&mut bound, owner),
            Request::Adopt(it) => (&mut bound, &it.owner),
            Request::Cancel(it) | Request::Place(it) | Request::Verify(it) => (&mut used, &it.owner),
            Request::Attach { owner, .. } | Request::Extend { owner, .. } => (&mut used, owner),
            Request::Renew { .. } | Request::Release(_) | Request::Defer(_) | Request::Declare { .. } => {
                return;
            }
        };
        if let Owner::Named(name) = owner {
            owners.insert(name.clone());
        }
    };
    let mut responses = Vec::new();
    for step in scenario.nodes.values().flat_map(|node| &node.connections).flatten() {
        #[expect(clippy::wildcard_enum_match_arm, reason = "no other step contains frames")]
        match step {
            Step::Expect(frame) => request(frame),
            Step::ExpectAll(frames) => frames.iter().for_each(&mut request),
            Step::Cut(cut) => request(&cut.frame),
            Step::Send(frames) => responses.extend(frames),
            Step::SendPieces(pieces) => responses.extend(&pieces.frames),
            _ => {}
        }
    }
    for response in responses {
        if let Response::Granted { owner: Owner::Named(name), .. }
        | Response::GrantedUntil { owner: Owner::Named(name), .. }
        | Response::Share { owner: Owner::Named(name), .. }
        | Response::Observed { owner: Owner::Named(name), .. }
        | Response::TimedOut(AcquireRef { owner: Owner::Named(name), .. })
        | Response::Busy(AcquireRef { owner: Owner::Named(name), .. })
        | Response::Extended { owner: Owner::Named(name), .. }
        | Response::Rejected { owner: Owner::Named(name), .. }
        | Response::Holder { owner: Owner::Named(name), .. }
        | Response::Place { owner: Owner::Named(name), .. } = response
        {
            used.insert(name.clone());
        }
    }
    match used.difference(&bound).next() {
        Some(owner) => bail!("no expected acquire binds the owner {owner:?}"),
        None => Ok(()),
    }
}

/// Calls must have unique names, refer only to earlier calls, and have exactly one expected outcome.
/// Only a block can be exited, and only once.
fn check_calls(scenario: &Scenario) -> Result<()> {
    let mut known = HashSet::new();
    let mut blocks = HashSet::new();
    let mut open = BTreeSet::new();
    for step in &scenario.client {
        let expected = match step {
            ClientStep::Do(step) => {
                let name = step.name();
                if let Some(earlier) = step.call.of() {
                    ensure!(
                        known.contains(earlier),
                        "{name:?} refers to {earlier:?}, which is not an earlier call"
                    );
                }
                if let Some(broker) = step.call.broker() {
                    ensure!(
                        known.contains(broker),
                        "{name:?} uses {broker:?}, which no earlier call created"
                    );
                }
                ensure!(known.insert(name), "two calls are named {name:?}; rename one with `as`");
                if let Call::Exit(block) | Call::Fail(block) = &step.call {
                    ensure!(blocks.remove(block.as_str()), "{block:?} is not a running block");
                }
                blocks.extend(step.call.is_block().then_some(name));
                if step.is.is_none() && !step.call.is_instant() {
                    open.insert(name);
                }
                step.is.as_ref()
            }
            ClientStep::Outcome(outcome) => {
                let name = outcome.of.as_str();
                ensure!(open.remove(name), "{name:?} is not a pending call");
                Some(&outcome.is)
            }
            ClientStep::Until(until) => {
                let broker = until.broker.as_str();
                ensure!(known.contains(broker), "`until` uses {broker:?}, which no earlier call created");
                None
            }
            ClientStep::Signal(_)
            | ClientStep::Await(_)
            | ClientStep::Since(_)
            | ClientStep::PauseMs(_)
            | ClientStep::WriteCertificate(_)
            | ClientStep::WriteCaFile(_) => None,
        };
        expected.map_or(Ok(()), check_expected)?;
    }
    match open.first() {
        Some(name) => bail!("the call {name:?} has no expected outcome"),
        None => Ok(()),
    }
}

fn check_expected(Expected(details): &Expected) -> Result<()> {
    ensure!(!details.is_empty(), "the list of expected outcomes is empty");
    for detail in details {
        ensure!(
            detail.says.is_empty() || detail.kind.is_error(),
            "`says` applies only to errors, not to {:?}",
            detail.kind
        );
        ensure!(
            detail.kind == Kind::NotHeld || detail.reason.is_some() == (detail.kind == Kind::Lost),
            "`reason` is required for `lost`, optional for `not_held`, and applies to no other outcome"
        );
    }
    Ok(())
}
