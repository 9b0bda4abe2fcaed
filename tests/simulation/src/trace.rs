//! The trace of a run: a digest of all events, and the most recent ones as text.

use std::collections::VecDeque;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;

use ticketing_engine::{BatchOutcome, Epoch, Seq};

use crate::network::endpoint::Endpoint;
use crate::time::{SECOND, Time};

/// An event that helps to diagnose a failure.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Line {
    Began { nodes: u8, clients: u8, durable: bool },
    Down(Endpoint, &'static str),
    Up(Endpoint, u64),
    Draining(Endpoint),
    Paused(Endpoint),
    Resumed(Endpoint),
    Cut(Vec<(Endpoint, Endpoint)>),
    Healed(Vec<(Endpoint, Endpoint)>),
    Slow(Endpoint, Time),
    Broken { conn: u64, client: u8, slot: u8 },
    FailingProxy(u8, Time),
    Refusing(bool),
    Burst(bool),
    Calm,
    Elected { node: u64, slot: u8, term: u64, last: u64 },
    SteppedDown { slot: u8, term: u64 },
    Truncated { slot: u8, from: u64 },
    Installed { slot: u8, index: u64 },
    Replaced { old: u64, new: u64 },
    Release { slot: u8, reads: u8 },
    Upgraded,
    EpochBegan { slot: u8, epoch: Epoch, held: usize },
    EpochEnded { slot: u8, epoch: Epoch },
    Committed { index: u64, term: u64, what: String },
    BatchOutcome { slot: u8, epoch: Epoch, seq: Seq, outcome: BatchOutcome },
    Asked { client: u8, owner: u64, key: Arc<str>, wait: u32, lease: u8, limit: u16 },
    Granted { client: u8, owner: u64, token: u64, left_ms: u64, verified: bool },
    Refused { client: u8, owner: u64, why: &'static str },
    Releases { client: u8, token: u64 },
    Released { client: u8, token: u64, how: &'static str },
}

struct At(Time);

impl fmt::Display for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, micros) = (self.0 / SECOND, self.0 % SECOND / 1000);
        write!(f, "{:02}:{:02}:{:02}.{micros:06}", seconds / 3600, seconds / 60 % 60, seconds % 60)
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(slot) => write!(f, "node {slot}"),
            Self::Client(client) => write!(f, "client {client}"),
        }
    }
}

struct Links<'a>(&'a [(Endpoint, Endpoint)]);

impl fmt::Display for Links<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(from, to)| write!(f, " {from} -> {to};"))
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Began { nodes, clients, durable } => {
                let memory = if *durable { "durable" } else { "volatile" };
                write!(f, "{nodes} {memory} nodes, {clients} clients")
            }
            Self::Down(who, how) => write!(f, "{who}: down ({how})"),
            Self::Up(who, id) => write!(f, "{who}: up, id {id}"),
            Self::Draining(who) => write!(f, "{who}: drains"),
            Self::Paused(who) => write!(f, "{who}: paused"),
            Self::Resumed(who) => write!(f, "{who}: resumed"),
            Self::Cut(links) => write!(f, "cut:{}", Links(links)),
            Self::Healed(links) => write!(f, "healed:{}", Links(links)),
            Self::Slow(who, by) => write!(f, "{who}: slower by {} ms", by / 1_000_000),
            Self::Broken { conn, client, slot } => {
                write!(f, "connection {conn} of client {client} and node {slot} breaks")
            }
            Self::FailingProxy(client, lasts) => {
                write!(f, "the proxy of client {client} fails for {} ms", lasts / 1_000_000)
            }
            Self::Refusing(on) => {
                write!(f, "leaders {} writes", if *on { "reject some" } else { "accept all" })
            }
            Self::Burst(on) => write!(f, "a burst {}", if *on { "starts" } else { "ends" }),
            Self::Calm => f.write_str("no more faults"),
            Self::Elected { node, slot, term, last } => {
                write!(f, "node {slot}: elected, id {node}, term {term}, last entry {last}")
            }
            Self::SteppedDown { slot, term } => write!(f, "node {slot}: steps down in term {term}"),
            Self::Truncated { slot, from } => write!(f, "node {slot}: truncates its log at {from}"),
            Self::Installed { slot, index } => write!(f, "node {slot}: snapshot of {index}"),
            Self::Replaced { old, new } => write!(f, "voter {old} is replaced by {new}"),
            Self::Release { slot, reads } => {
                write!(f, "node {slot}: gets a release that reads records {reads}")
            }
            Self::Upgraded => f.write_str("the upgrade is finished"),
            Self::EpochBegan { slot, epoch, held } => write!(f, "node {slot}: {epoch} begins, {held} held"),
            Self::EpochEnded { slot, epoch } => write!(f, "node {slot}: {epoch} ends"),
            Self::Committed { index, term, what } => write!(f, "entry {index} of term {term}: {what}"),
            Self::BatchOutcome { slot, epoch, seq, outcome } => {
                write!(f, "node {slot}: {epoch} batch {seq}: {outcome:?}")
            }
            Self::Asked { client, owner, key, wait, lease, limit } => {
                write!(
                    f,
                    "client {client}: {owner:x} requests {key}, wait {wait}, lease {lease}, limit {limit}"
                )
            }
            Self::Granted { client, owner, token, left_ms, verified } => {
                let how = if *verified { "verified" } else { "granted" };
                write!(f, "client {client}: {owner:x} {how}, token {token}, {left_ms} ms left")
            }
            Self::Refused { client, owner, why } => write!(f, "client {client}: {owner:x} {why}"),
            Self::Releases { client, token } => write!(f, "client {client}: releases {token}"),
            Self::Released { client, token, how } => write!(f, "client {client}: {token} {how}"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Trace {
    lines: VecDeque<(Time, Line)>,
    max_lines: usize,
    digest: DefaultHasher,
}

impl Trace {
    /// A trace that keeps the last `max_lines` lines.
    pub(crate) fn new(max_lines: usize) -> Self {
        Self { lines: VecDeque::new(), max_lines: max_lines.max(1), digest: DefaultHasher::new() }
    }

    pub(crate) fn note(&mut self, now: Time, line: Line) {
        (now, &line).hash(&mut self.digest);
        if self.lines.len() == self.max_lines {
            self.lines.pop_front();
        }
        self.lines.push_back((now, line));
    }

    /// Equal for identical runs.
    pub(crate) fn digest(&self) -> u64 {
        self.digest.finish()
    }

    /// The most recent lines.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.lines.iter().map(|(at, line)| format!("{}  {line}", At(*at))).collect()
    }
}
