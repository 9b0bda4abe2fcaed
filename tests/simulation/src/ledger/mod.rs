//! The omniscient checker: it observes all processes in true time and trusts none of them.
//!
//! It keeps its own records of the log ([`log`]), of the responses that clients received
//! ([`clients`]), of the holders of each key ([`holders`]), of declared values ([`elections`]), and
//! of the leader's queues ([`queues`]). A disagreement between them is a violation.

mod broken;
mod clients;
mod count;
pub(crate) mod deferrals;
mod elections;
mod forced;
pub(crate) mod holders;
mod holds;
pub(crate) mod log;
mod membership;
pub(crate) mod queues;
pub(crate) mod quotas;
mod sets;
mod snapshots;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use ticketing_cluster::observer::Entry;
use ticketing_engine::{Epoch, Share};

use crate::time::{MILLISECOND, SECOND, Time};
pub(crate) use broken::Broken;
pub use count::Count;
use deferrals::Deferral;
use holders::Holders;
use membership::Membership;
use sets::Set;
use snapshots::Reference;

/// The maximum delay between a deadline and an available server's decision, for internal messages
/// and batching.
pub(crate) const PROMPT: Time = 250 * MILLISECOND;

/// The default grace period of queue entries after their connection closes.
pub(crate) const PLACE_GRACE: Time = 3 * SECOND;

/// The time in which a waiter finds a new leader.
pub(crate) const REATTACH_TIME: Time = SECOND;

/// A definitive failure of an acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    TimedOut,
    Busy,
    /// The verdict of a verify.
    NotAcquired,
}

/// An acquire, from its first byte on.
#[derive(Debug)]
struct Acquire {
    client: (u8, u32),
    key: Arc<str>,
    /// The highest token that any client had received before it started.
    newer_than: u64,
    /// Its client learned that it will never be granted.
    refused: Option<Rejection>,
    /// Its client received a timeout.
    timed_out: bool,
    /// It is one attempt of a campaign, so the history does not contain it.
    is_campaign: bool,
    /// A verify for it reached a server.
    verified: bool,
    /// It had a queue entry in the log. Its final response does not wait for a commit, so another
    /// leader may still grant it without the client's knowledge.
    had_place: bool,
    /// That entry still exists.
    has_place: bool,
    /// An attach may still arrive on a connection that the client considers closed.
    has_lost_attach: bool,
    /// The limit of its last change, if that was confirmed.
    confirmed_limit: Option<u16>,
    token: Option<u64>,
    /// The grant that its caller accepted.
    kept: Option<u64>,
}

/// A grant that is in the log.
#[derive(Debug)]
struct Grant {
    key: Box<[u8]>,
    owner: u64,
    lease: Time,
    /// `None` if the grant is exclusive.
    share: Option<Share>,
    /// The end of its first lease, counted from the commit.
    first_end: Time,
    epoch: Epoch,
    ended: Option<End>,
    /// When a node first applied its end.
    ended_at: Time,
    /// The earliest time at which the first grant of its acquire was decided. The hold counts from the decision.
    held_since: Time,
    /// The hold time in its last renewal record.
    held_secs: u32,
    /// The end of its minimum hold.
    not_before: Time,
    deferral: Option<Deferral>,
    /// The operator's requests that may have released it.
    forced_releases: u32,
    /// A deposed leader has confirmed it after its end.
    has_stale_confirmation: bool,
    /// When a node first applied it.
    applied_at: Time,
    /// When a server first decided that its lease had expired, and in which epoch.
    expired_at: Option<(Time, Option<Epoch>)>,
    /// A later epoch decided that before the owner had time to reattach.
    expired_before_reattach: bool,
    /// The latest expiry that any server decided on in a renewal, whether or not it committed.
    renewed_until: Option<Time>,
    /// When its caller requested the release.
    release_at: Option<Time>,
    /// The epoch in which no byte of its response was sent.
    undelivered: Option<Epoch>,
    /// The same, but its owner may claim it until this time, in this epoch.
    kept: Option<(Time, Epoch)>,
    /// Its client received the grant.
    received: bool,
    /// When that first happened.
    received_at: Time,
    /// How often a client has sent a release, immediate or deferred.
    releases_sent: u32,
    /// It replaced a grant that the same owner may still be using, so it may last its whole lease
    /// even if its response was never sent.
    is_claim: bool,
    /// A claim or an adoption has continued it under a new token.
    is_replaced: bool,
    /// The client that may act on it, and until when.
    holder: Option<((u8, u32), Time)>,
}

/// A key's leader from the time when a node first applied the change. Token 0 means no leader.
#[derive(Debug)]
struct Term {
    since: Time,
    token: u64,
    value: Box<[u8]>,
}

/// How a grant has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Expired,
    Released,
    /// Released while a request of the operator was in flight.
    Forced,
    /// An attach, possibly a late one, was granted the key again. The holder of the old grant can
    /// neither renew nor release it, and the new grant must exclude others for as long as the old
    /// one would have.
    Superseded,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    broken: Option<Broken>,
    pub(crate) count: Count,
    /// The applied log from index 0, with the table's hash and progress after each entry.
    entries: Vec<(Entry, u64, ticketing_engine::Progress)>,
    /// The latest epoch.
    pub(crate) epoch: Option<Epoch>,
    /// From the earliest time of each grant's decision to its proposal. No lease starts before the proposal.
    proposals: BTreeMap<(Epoch, u64), Range<Time>>,
    last_token: u64,
    grants: BTreeMap<u64, Grant>,
    asks: BTreeMap<u64, Acquire>,
    /// The token that each adopting owner takes over.
    pub(crate) adoptions: BTreeMap<u64, u64>,
    /// The owner of each queue entry in the log.
    places: BTreeMap<u64, u64>,
    /// The entries that mark a grant as unclaimed.
    reservations: BTreeSet<u64>,
    /// The entries that mark a deferred release.
    markers: BTreeSet<u64>,
    /// The holders according to the log.
    held: Holders,
    /// The successive leaders of each key.
    terms: BTreeMap<Box<[u8]>, Vec<Term>>,
    /// Tokens that a caller may act on.
    holders: Vec<u64>,
    /// Undelivered grants, with their epoch and their still-open connection.
    unclaimed: Vec<(Epoch, u64, u64)>,
    /// For each slot, the latest possible start of each token's local lease, in true time.
    running: BTreeMap<u8, BTreeMap<u64, Time>>,
    /// The highest token that any client has received.
    max_observed: u64,
    /// The calls for several keys that are in progress, by ID.
    sets: BTreeMap<u64, Set>,
    last_set: u64,
    /// The `--max-hold` that some nodes have.
    pub(crate) max_hold_secs: Option<u32>,
    /// The requests that a limit or a quota has rejected.
    limited: BTreeSet<u64>,
    /// The keys for which a leader has admitted a waiting observer.
    watches: BTreeSet<Box<[u8]>>,
    reference: Reference,
    pub(crate) membership: Membership,
    /// An operator has abandoned the cluster. The log of its successor is not recorded.
    pub(crate) is_closed: bool,
    /// A quorum has lost its state, so nothing more may commit.
    pub(crate) state_lost: bool,
    /// The last entry that any lost voter had. Its acknowledgement may still be in flight.
    pub(crate) last_acknowledged: u64,
}

impl Ledger {
    /// Records a violation. Only the first one is kept.
    pub(crate) fn fail(&mut self, rule: &'static str, text: String) {
        self.broken.get_or_insert(Broken { rule, text });
    }

    pub(crate) const fn broken(&self) -> Option<&Broken> {
        self.broken.as_ref()
    }
}
