//! The omniscient checker: it observes all processes in true time and trusts none of them.
//!
//! It keeps its own records of the log ([`log`]), of the responses that clients received
//! ([`clients`]), of the holders of each key ([`holders`]), of declared values ([`elections`]), and
//! of the leader's queues ([`queues`]). A disagreement between them is a violation.

mod broken;
mod clients;
mod elections;
pub(crate) mod holders;
pub(crate) mod log;
mod membership;
pub(crate) mod queues;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use ticketing_cluster::observer::Entry;
use ticketing_engine::{Epoch, Share};

use crate::time::{MILLISECOND, SECOND, Time};
pub(crate) use broken::Broken;
use holders::Holders;
use membership::Membership;

/// The maximum delay between a deadline and an available server's decision, for internal messages
/// and batching.
pub(crate) const PROMPT: Time = 250 * MILLISECOND;

/// The default grace period of queue entries after their connection closes.
pub(crate) const PLACE_GRACE: Time = 3 * SECOND;

/// Event counts, to check that a run exercised enough to be meaningful.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Count {
    /// Acquires that clients started.
    pub asked: u64,
    /// Acquires granted to a caller in time, including verified ones.
    pub granted: u64,
    /// Acquires that timed out.
    pub timed_out: u64,
    /// Acquires rejected as busy.
    pub busy: u64,
    /// Indeterminate acquires.
    pub uncertain: u64,
    /// Renewals.
    pub renewed: u64,
    /// Queue entries written to the log.
    pub places: u64,
    /// Indeterminate acquires that a verify resolved.
    pub verified: u64,
    /// Expired leases.
    pub expired: u64,
    /// Locks handed directly to the next waiter.
    pub handed_off: u64,
    /// Grants that their owners claimed on another connection.
    pub claimed: u64,
    /// Claims by an attach so late that the owner was already using the lock.
    pub superseded: u64,
    /// Shares granted while the key had other holders.
    pub shared: u64,
    /// Extensions that found their waiter.
    pub extended: u64,
    /// Values that were declared.
    pub declared: u64,
    /// Observations that returned a result.
    pub observed: u64,
    /// Entries that committed.
    pub committed: u64,
    /// Committed batches that were skipped.
    pub skipped: u64,
    /// Epochs started.
    pub epochs: u64,
    /// Snapshots that were installed.
    pub snapshots: u64,
    /// Auto-renewed locks that were lost.
    pub lost: u64,
    /// Nodes that joined under a new ID.
    pub replaced: u64,
    /// Membership plans that were committed.
    pub plans: u64,
    /// Faults of all kinds.
    pub faults: u64,
}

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
    /// When a node first applied it.
    applied_at: Time,
    /// When a server first decided that its lease had expired, and in which epoch.
    expired_at: Option<(Time, Option<Epoch>)>,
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
    /// Its client has sent a release.
    release_sent: bool,
    /// It replaced a grant that the same owner may still be using, so it may last its whole lease
    /// even if its response was never sent.
    is_claim: bool,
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
    /// When each grant was proposed. No lease starts earlier.
    proposals: BTreeMap<(Epoch, u64), Time>,
    last_token: u64,
    grants: BTreeMap<u64, Grant>,
    asks: BTreeMap<u64, Acquire>,
    /// The owner of each queue entry in the log.
    places: BTreeMap<u64, u64>,
    /// The entries that mark a grant as unclaimed.
    reservations: BTreeSet<u64>,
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
