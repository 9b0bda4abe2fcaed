//! The judge: it sees all processes at once, in true time, and believes none of them.
//!
//! It keeps its own books: what is in the log ([`log`]), what clients were told and
//! what they may believe ([`clients`]), and who waits for what at the node that leads
//! ([`queues`]). Where two of them disagree, a rule is broken.

mod clients;
mod log;
pub(crate) mod queues;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use ticketing_engine::Epoch;

use crate::cluster::log::Entry;
use crate::time::{MILLISECOND, SECOND, Time};

/// What may pass between the moment at which something is due and the moment at
/// which a server that can has decided it: messages inside of it, and turns.
pub(crate) const PROMPT: Time = 250 * MILLISECOND;

/// How long places outlive their connection, by default.
pub(crate) const PLACE_GRACE: Time = 3 * SECOND;

/// What went wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The rule.
    pub rule: &'static str,
    /// What broke it.
    pub text: String,
}

/// How much happened. A run in which nothing happens proves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Count {
    /// Acquires that clients began.
    pub asked: u64,
    /// Of them: granted to a caller in time, verified ones included.
    pub granted: u64,
    /// Of them: their wait ran out.
    pub timed_out: u64,
    /// Of them: refused.
    pub busy: u64,
    /// Of them: without an answer.
    pub uncertain: u64,
    /// Leases that became longer.
    pub renewed: u64,
    /// Places that were written to the log.
    pub places: u64,
    /// Uncertain ones that a verify cleared up.
    pub verified: u64,
    /// Leases that ran out.
    pub expired: u64,
    /// Locks that went straight to the next in line.
    pub handed_off: u64,
    /// Grants that their owners got anew on another connection.
    pub claimed: u64,
    /// Of them: by an attach that was so late that its owner was at work already.
    pub superseded: u64,
    /// Entries that committed.
    pub committed: u64,
    /// Of them: batches that did not count.
    pub skipped: u64,
    /// Epochs that began.
    pub epochs: u64,
    /// Snapshots that were installed.
    pub snapshots: u64,
    /// Upgrades of the whole cluster.
    pub upgrades: u64,
    /// Voters that were replaced.
    pub replaced: u64,
    /// Faults of all kinds.
    pub faults: u64,
}

/// How a client is told that it did not get a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum No {
    TimedOut,
    Busy,
    /// The verdict of a verify.
    NotAcquired,
}

/// An acquire, from its first byte on.
#[derive(Debug)]
struct Ask {
    client: (u8, u32),
    key: Arc<str>,
    /// The greatest token that anybody had been told before.
    newer_than: u64,
    /// Its client was told that it never will be granted.
    refused: Option<No>,
    /// A server was asked how it stands.
    verified: bool,
    /// Its place was in the log. Its last word waits for no commit, so that another leader may still
    /// give it its turn, of which it never hears.
    had_place: bool,
    /// It is there.
    has_place: bool,
    /// An attach may arrive whose connection is over for its client.
    has_lost_attach: bool,
    token: Option<u64>,
    /// Its caller has taken this grant.
    kept: Option<u64>,
}

/// A grant that is in the log.
#[derive(Debug)]
struct Grant {
    key: Box<[u8]>,
    owner: u64,
    lease: Time,
    epoch: Epoch,
    ended: Option<End>,
    /// When the engine that granted it heard that it was applied.
    heard_at: Option<Time>,
    /// When a server first decided that its lease is over, and in which epoch.
    run_out: Option<(Time, Option<Epoch>)>,
    /// Up to when a server has decided to renew its lease, whatever came of it.
    renewed_until: Option<Time>,
    /// When its caller asked to give it back.
    release_at: Option<Time>,
    /// In this epoch no byte of its answer left.
    undelivered: Option<Epoch>,
    /// The same, but its owner may come back for it, up to when, in this epoch.
    kept: Option<(Time, Epoch)>,
    /// Its client has read that it was granted.
    heard: bool,
    /// Its client has sent a release.
    given_back: bool,
    /// It took the place of one of the same owner, which may be at work with that: so it may last for its
    /// whole lease though its answer never left.
    is_claim: bool,
    /// Who may act on it, and up to when.
    holder: Option<((u8, u32), Time)>,
}

/// How a grant has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Expired,
    GivenBack,
    /// An attach that may have been late has got the key anew. Whoever acts on the old grant can neither
    /// renew nor release it, and the new one must keep all others out for as long as the old one would have.
    Superseded,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    broken: Option<Broken>,
    pub(crate) count: Count,
    /// The log as somebody applied it, from entry 1 on, with what the table was then.
    entries: Vec<(Entry, u64, ticketing_engine::Progress)>,
    /// A member of the release before, which cannot read all records.
    pub(crate) lagging: Option<u64>,
    /// The latest epoch that has begun.
    epoch: Option<Epoch>,
    last_token: u64,
    grants: BTreeMap<u64, Grant>,
    asks: BTreeMap<u64, Ask>,
    /// The owner of each place in the log.
    places: BTreeMap<u64, u64>,
    /// The current token of each key that is held.
    held: BTreeMap<Box<[u8]>, u64>,
    /// Tokens that somebody may act on.
    holders: Vec<u64>,
    /// Grants whose answers never left, with the epoch and the connection, which has not parted yet.
    unclaimed: Vec<(Epoch, u64, u64)>,
    /// For each slot: since when its lease of a token has been running, in true time.
    running: BTreeMap<u8, BTreeMap<u64, Time>>,
    /// The greatest token that anybody was told.
    told: u64,
    /// The cluster has lost its memory: nothing may be decided any more.
    pub(crate) is_over: bool,
    /// The last entry that one of the lost voters had: its acknowledgement may still be on its way.
    pub(crate) last_acknowledged: u64,
}

impl Ledger {
    /// Notes that a rule is broken. The first one counts.
    pub(crate) fn fail(&mut self, rule: &'static str, text: String) {
        self.broken.get_or_insert(Broken { rule, text });
    }

    pub(crate) const fn broken(&self) -> Option<&Broken> {
        self.broken.as_ref()
    }
}
