//! The engine's public API. The logic is in `requests` and `transitions`.

pub(crate) mod blocker;
mod check;
pub(crate) mod decider;
mod history;
pub(crate) mod inspect;
mod late_grants;
mod quotas;
mod reservation;
mod restore;
mod transitions;

use std::collections::{BTreeMap, BTreeSet};

use ticketing_timers::Timers;

use crate::collections::hash::Seed;
use crate::collections::key_arena::Keyed as _;
use crate::config::{Config, EngineLimits};
use crate::engine::blocker::ContendedKey;
use crate::replication::pipeline::{Batch, Pipeline, if_rejected, if_unknown};
use crate::state::connections::Connections;
use crate::state::deferrals::Deferrals;
use crate::state::grant::GrantId;
use crate::state::hold_events::Recording;
use crate::state::ids::LockId;
use crate::state::locks::Locks;
use crate::state::observers::Observers;
use crate::state::skips::Skips;
use crate::state::tenants::Tenants;
use crate::state::tombstones::Tombstones;
use crate::state::waiters::Waiters;
use crate::types::{Answer, ConnId, Input, Nanos};

/// Prefetching pays off only above this many locks. Fewer fit in the CPU cache.
const PREFETCH_THRESHOLD: usize = 16_384;

/// Whether the engine accepts acquires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Serving,
    /// New acquires are rejected. Other requests are served.
    Draining,
    /// The engine makes no further decisions.
    Retired,
}

/// Whether a drain is followed by a restart or a successor with the same log, so that it can spare the clients that reattach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Restart {
    NotExpected,
    Expected,
    /// The drain has started. The engine keeps serving, but rejects the acquires of all other clients.
    Imminent,
}

/// An engine's gauges and counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Keys that are held now.
    pub held: u64,
    /// Exclusive grants and shares that are held now. [`EngineLimits::held`] bounds this number.
    pub holders: u64,
    /// Shares that are held now.
    pub shares: u64,
    /// Observers that are waiting now.
    pub observers: u64,
    /// Acquires that are queued now.
    pub waiters: u64,
    /// Queue entries that have been proposed for replication, whether or not they have committed.
    pub places: u64,
    /// Current tombstones.
    pub tombstones: u64,
    /// Connections that have sent a request and are not closed, or that have pending responses.
    pub connections: u64,
    /// Grants decided.
    pub granted: u64,
    /// Releases decided, hand-offs included.
    pub released: u64,
    /// Leases that were renewed.
    pub renewed: u64,
    /// Grants revoked because their connection ended before the response was sent. They also count
    /// as released.
    pub given_back: u64,
    /// Leases that expired before their work had finished. The end of a minimum hold counts as a release.
    pub expired: u64,
    /// Acquires that timed out, including zero-wait attempts on a held key.
    pub timed_out: u64,
    /// Waiters that timed out or were cancelled, as at a client's deadline. Election candidates do not count.
    pub failed_waits: u64,
    /// Acquires rejected with `Busy`.
    pub busy: u64,
    /// Observers rejected with `Busy`.
    pub observers_rejected: u64,
    /// Releases with a token that does not hold the key, excluding the probe token 0.
    pub not_held: u64,
}

impl Stats {
    /// Sums the counters and takes the gauges from `later`.
    pub(crate) const fn and_then(self, later: Self) -> Self {
        Self {
            granted: self.granted + later.granted,
            released: self.released + later.released,
            renewed: self.renewed + later.renewed,
            given_back: self.given_back + later.given_back,
            expired: self.expired + later.expired,
            timed_out: self.timed_out + later.timed_out,
            failed_waits: self.failed_waits + later.failed_waits,
            busy: self.busy + later.busy,
            observers_rejected: self.observers_rejected + later.observers_rejected,
            not_held: self.not_held + later.not_held,
            ..later
        }
    }
}

/// The lock engine. See the [crate's documentation](crate) for how to drive it.
///
/// The caller runs a loop: handle the inputs, seal a batch, commit it, and drain the responses.
/// [`Input::Committed`] can itself produce effects, because a grant to a closed connection passes
/// to the next waiter. A caller that commits synchronously therefore seals until no batch is left:
///
/// ```
/// use ticketing_engine::{Config, Engine, Input};
/// # let (mut engine, now) = (Engine::new(Config::default()), 0);
/// engine.handle(now, Input::Tick);
/// while let Some(batch) = engine.seal() {
///     engine.handle(now, Input::Committed(batch.seq()));
///     engine.recycle(batch);
/// }
/// engine.drain(|connection, answer| println!("to {connection:?}: {answer:?}"));
/// ```
///
/// One batch issues at most one token per input, one per timer that a tick expires, one per grant
/// that commits while the batch is open, and one per waiter that is admitted to a shared key.
#[derive(Debug)]
pub struct Engine {
    pub(crate) limits: EngineLimits,
    pub(crate) seed: Seed,
    pub(crate) mode: Mode,
    pub(crate) restart: Restart,
    pub(crate) locks: Locks,
    pub(crate) leases: Timers<GrantId>,
    /// The entry number of each grant's [reservation](crate::engine::reservation).
    pub(crate) reservations: BTreeMap<GrantId, u64>,
    pub(crate) deferrals: Deferrals,
    pub(crate) waiters: Waiters,
    /// The generation and lock ID of each shared key whose first waiter fits. Ordering by
    /// generation makes the output independent of how lock IDs are allocated.
    pub(crate) admissible: BTreeSet<(u64, LockId)>,
    pub(crate) observers: Observers,
    pub(crate) skips: Skips,
    /// The time of the last input that left admissions or notifications for the next one.
    pub(crate) backlog_at: Nanos,
    /// The longest restored queue, and the number of restored waiters. The previous leader may have had higher limits.
    pub(crate) restored_queues: (u32, usize),
    pub(crate) connections: Connections,
    pub(crate) place_grace_secs: u8,
    pub(crate) max_hold_secs: u32,
    pub(crate) tombstones: Tombstones,
    /// `None` unless quotas are set.
    pub(crate) tenants: Option<Box<Tenants>>,
    pub(crate) pipeline: Pipeline,
    /// `None` once all tokens are exhausted.
    pub(crate) next_token: Option<u64>,
    pub(crate) stats: Stats,
    pub(crate) recording: Recording,
}

impl Engine {
    /// Creates an empty engine.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let seed = Seed(config.hash_seed);
        Self {
            limits: config.limits,
            seed,
            mode: Mode::Serving,
            restart: Restart::NotExpected,
            locks: Locks::new(seed),
            leases: Timers::new(),
            reservations: BTreeMap::new(),
            deferrals: Deferrals::default(),
            waiters: Waiters::new(seed),
            admissible: BTreeSet::new(),
            observers: Observers::default(),
            skips: Skips::default(),
            backlog_at: 0,
            restored_queues: (0, 0),
            connections: Connections::new(),
            place_grace_secs: config.place_grace_secs,
            max_hold_secs: config.max_hold_secs,
            tombstones: Tombstones::new(seed),
            tenants: None,
            pipeline: Pipeline::new(seed),
            next_token: Some(config.next_token.max(1)),
            stats: Stats::default(),
            recording: Recording::Off,
        }
    }

    /// Processes an input that occurred at `now`. Leases are measured from `now`, so it must never
    /// decrease and must not precede the receipt time of any request handled so far.
    pub fn handle(&mut self, now: Nanos, input: Input<'_>) {
        match input {
            Input::Request(connection, request) => self.request(now, connection, request),
            Input::HalfClosed(connection) => self.stop_waiting(now, connection),
            Input::Closed(connection) => self.closed(now, connection),
            Input::Detached(connection) => self.detached(now, connection),
            Input::Undelivered { token, key } => self.undelivered(now, token, key),
            Input::Unclaimed { connection, token, key } => self.unclaimed(now, connection, token, key),
            Input::Tick => self.tick(now),
            Input::Committed(seq) => self.committed(now, seq),
            Input::Refused(seq) => self.lost(seq, if_rejected),
            Input::Unknown(seq) if fault!(UnknownIsRefused) => self.lost(seq, if_rejected),
            Input::Unknown(seq) if fault!(UnknownIsApplied) => self.committed(now, seq),
            Input::Unknown(seq) => self.lost(seq, if_unknown),
            Input::WritePlaces => self.write_places(now),
            Input::WriteAllPlaces => self.write_all_places(now),
            Input::Drain => self.start_draining(),
            Input::Retire => self.retire(),
        }
        if self.has_backlog() {
            self.process_backlog(now);
        }
        self.pipeline.cut();
    }

    /// Not inlined, because exclusive locks never need it.
    #[inline(never)]
    fn process_backlog(&mut self, now: Nanos) {
        self.admit_waiters(now);
        self.notify_observers();
        self.backlog_at = now;
    }

    /// Returns whether there may be waiters to admit or observers to notify.
    fn has_backlog(&self) -> bool {
        !self.admissible.is_empty() || self.observers.has_changes()
    }

    /// Prefetches the state for the keys of upcoming requests, so that the cache misses overlap. It
    /// affects only performance.
    pub fn expect<'k>(&mut self, keys: impl Iterator<Item = &'k [u8]>) {
        if self.locks.len() > PREFETCH_THRESHOLD {
            self.locks.prefetch(keys);
        }
    }

    /// Seals the open batch and returns it for replication, or `None` if there is nothing to
    /// replicate. More than about 1 MiB of effects is split into several batches, one per call.
    pub fn seal(&mut self) -> Option<Batch> {
        self.pipeline.seal()
    }

    /// Recycles the buffers of a batch.
    pub fn recycle(&mut self, batch: Batch) {
        self.pipeline.recycle(batch);
    }

    /// Emits every response that is ready.
    ///
    /// The responses of one batch are emitted in decision order, except that those which need no
    /// commit may overtake those which do.
    pub fn drain(&mut self, mut out: impl FnMut(ConnId, Answer<'_>)) {
        self.drain_unless(|_, _| false, |connection, answer, _| out(connection, answer));
    }

    /// Like [`Engine::drain`], but skips responses whose connection and key match `held_back`.
    pub(crate) fn drain_unless(
        &mut self,
        held_back: impl Fn(ConnId, &[u8]) -> bool,
        mut out: impl FnMut(ConnId, Answer<'_>, Option<ContendedKey<'_>>),
    ) {
        let Self { pipeline, connections, locks, deferrals, .. } = self;
        pipeline.drain(connections, held_back, |pending, answer| {
            let is_contended = pending.is_withdrawal || matches!(answer, Answer::TimedOut { .. });
            let contended = is_contended.then(|| ContendedKey { key: answer.key(), locks, deferrals });
            out(pending.connection, answer, contended);
        });
    }

    /// Returns whether a response for this connection and key is decided but not yet sent.
    pub(crate) fn has_pending(&self, connection: ConnId, key: &[u8]) -> bool {
        self.pipeline.has_pending(connection, key)
    }

    /// Returns whether this connection has a response that is decided but not yet sent.
    #[must_use]
    pub fn has_pending_responses(&self, connection: ConnId) -> bool {
        self.connections.has_pending(connection)
    }

    /// Returns when the next [`Input::Tick`] is due, or `None` if no timer is set. It is already due
    /// if the last input reached [`EngineLimits::wakeups_per_input`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Nanos> {
        earliest(self.next_timer(), self.has_backlog().then_some(self.backlog_at))
    }

    pub(crate) fn next_timer(&self) -> Option<Nanos> {
        let Self { waiters, leases, connections, tombstones, observers, .. } = self;
        let deadlines = [
            waiters.next_deadline(),
            leases.next_deadline(),
            self.deferrals.next().map(|(_, time)| time),
            connections.next_deadline(),
            tombstones.next_deadline(),
            observers.next_deadline(),
        ];
        deadlines.into_iter().fold(None, earliest)
    }

    /// Returns when the next waiter or observer times out.
    pub(crate) fn next_timeout(&self) -> Option<Nanos> {
        earliest(self.waiters.next_deadline(), self.observers.next_deadline())
    }

    /// Returns the next token to be issued, or `u64::MAX` if tokens are exhausted.
    #[must_use]
    pub fn next_token(&self) -> u64 {
        self.next_token.unwrap_or(u64::MAX)
    }

    /// Returns the number of sealed batches that still await an outcome or a call to [`Engine::drain`].
    #[must_use]
    pub fn pending(&self) -> usize {
        self.pipeline.pending_batches()
    }

    /// Returns whether nothing is pending: no batch awaits its outcome, no response awaits a
    /// [`drain`](Engine::drain), and there is nothing to seal. A retired engine that is idle can be
    /// dropped.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.pipeline.is_idle()
    }

    /// Returns whether [`Input::WritePlaces`] has work to do, now or on a later call.
    #[must_use]
    pub fn wants_places_written(&self) -> bool {
        self.place_grace_secs > 0 && self.waiters.wants_to_write()
    }

    /// Returns whether [`Input::WritePlaces`] has work to do immediately, because more waiters were
    /// due than the last call could replicate.
    #[must_use]
    pub fn is_behind_with_places(&self) -> bool {
        self.waiters.replicated() < self.places_limit() && self.waiters.is_behind()
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.mode == Mode::Retired
    }

    /// Returns the gauges and counters.
    #[must_use]
    pub fn stats(&self) -> Stats {
        Stats {
            held: self.locks.len() as u64,
            holders: self.locks.grant_count() as u64,
            shares: self.locks.share_count() as u64,
            observers: self.observers.len() as u64,
            waiters: self.waiters.len() as u64,
            places: self.waiters.replicated() as u64,
            tombstones: self.tombstones.len() as u64,
            connections: self.connections.len() as u64,
            ..self.stats
        }
    }
}

fn earliest(one: Option<Nanos>, other: Option<Nanos>) -> Option<Nanos> {
    one.zip(other).map(|(one, other)| one.min(other)).or(one).or(other)
}
