//! An executable specification of the lock engine, written for clarity rather than speed.
//!
//! It has one list of waiters, one map of locks and one list of tombstones, and answers every query
//! by a full scan. It was written from the rules and not from the engine, so that the two are
//! unlikely to share a bug.
//!
//! The state is speculative: it assumes that everything proposed will commit. The effects decided
//! between two seals form a batch, and a response that asserts something about the table (a gated
//! response) waits for that batch to commit.

mod events;
mod pipeline;
mod requests;
mod restore;

use std::collections::{BTreeMap, BTreeSet};

use ticketing_engine::{Answer, Config, ConnId, Effect, Input, Limits, Nanos, SECOND, Seq};

pub(crate) use self::pipeline::Response;
use self::pipeline::{Pipeline, SendWhen};

/// Tests use literals as keys.
pub(crate) type Key = &'static [u8];

const TOMBSTONE_SECS: u16 = 600;

/// A timer. The field order determines the firing order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    due: Nanos,
    kind: Kind,
    secs: u16,
    /// The order in which the timer was set.
    serial: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Wait,
    Grace,
    Lease,
    Tombstone,
}

#[derive(Clone, Copy, Debug)]
struct Lock {
    owner: u64,
    token: u64,
    /// Set when the grant commits.
    lease: Option<Timer>,
    /// In seconds.
    held_since: i64,
    /// An attach created this grant.
    is_claim: bool,
    /// The maximum hold time limited the lease of that attach.
    is_capped: bool,
    /// A verify returned this token, so a client may rely on it even if the acquiring connection is closed.
    verified: bool,
    /// The lease reported to the client, or `None` if the response will never be sent.
    reported_secs: Option<u8>,
}

impl Lock {
    fn new(now: Nanos, owner: u64, token: u64, lease_secs: u8) -> Self {
        Self {
            owner,
            token,
            lease: None,
            held_since: (now / SECOND).cast_signed(),
            is_claim: false,
            is_capped: false,
            verified: false,
            reported_secs: Some(lease_secs),
        }
    }

    /// The hold time in seconds, rounded up.
    fn held(&self, now: Nanos) -> u64 {
        (now.div_ceil(SECOND).cast_signed() - self.held_since).try_into().unwrap()
    }
}

#[derive(Clone, Copy, Debug)]
struct Waiter {
    conn: ConnId,
    owner: u64,
    key: Key,
    lease_secs: u8,
    received: Nanos,
    wait: Timer,
    /// The arrival number across all keys.
    arrival: u64,
    keeps_place: bool,
    is_replicated: bool,
}

#[derive(Clone, Copy, Debug)]
struct Tombstone {
    owner: u64,
    key: Key,
    by: Option<ConnId>,
    /// Set when the tombstone commits.
    age: Option<Timer>,
}

#[derive(Debug)]
pub(crate) struct Model {
    limits: Limits,
    /// `None` once all tokens are exhausted.
    next_token: Option<u64>,
    locks: BTreeMap<Key, Lock>,
    /// All waiters of all keys, in order of arrival.
    waiters: Vec<Waiter>,
    tombstones: Vec<Tombstone>,
    pipeline: Pipeline,
    /// Connections that can no longer receive responses.
    closed: BTreeSet<ConnId>,
    /// The closed connections whose clients may reattach, with their grace timers.
    detached: BTreeMap<ConnId, Timer>,
    /// Grants that wait for their owners, and the connection of each acquire.
    unclaimed: BTreeSet<(ConnId, u64, Key)>,
    grace_secs: u8,
    max_hold_secs: u64,
    renews: bool,
    next_arrival: u64,
    /// Waiters with a smaller arrival number are replicated, oldest first.
    old_before: u64,
    /// The next value of `old_before`.
    young_from: u64,
    /// Tokens granted to replicated waiters.
    was_replicated: BTreeSet<u64>,
    /// The latest receipt of an acquire that queued.
    latest_received: Nanos,
    timers_set: u64,
    drained: bool,
    retired: bool,
}

impl Model {
    pub(crate) fn new(config: &Config) -> Self {
        Self {
            limits: config.limits,
            next_token: Some(config.next_token.max(1)),
            locks: BTreeMap::new(),
            waiters: Vec::new(),
            tombstones: Vec::new(),
            pipeline: Pipeline::new(),
            closed: BTreeSet::new(),
            detached: BTreeMap::new(),
            unclaimed: BTreeSet::new(),
            grace_secs: config.place_grace_secs,
            max_hold_secs: config.max_hold_secs.into(),
            renews: config.renews,
            next_arrival: 1,
            old_before: 0,
            young_from: 0,
            was_replicated: BTreeSet::new(),
            latest_received: 0,
            timers_set: 0,
            drained: false,
            retired: false,
        }
    }

    pub(crate) fn handle(&mut self, now: Nanos, input: Input<'static>) {
        match input {
            Input::Request(conn, request) => self.request(now, conn, request),
            Input::HalfClosed(conn) => drop(self.remove_waiters(|waiter| waiter.conn == conn)),
            Input::Closed(conn) => self.close(now, conn),
            Input::Detached(conn) => self.detach(now, conn),
            Input::Unclaimed { connection, token, key } => {
                if !self.retired && self.is_revocable(token, key) {
                    self.keep_unclaimed(now, connection, token, key);
                }
            }
            Input::Undelivered { token, key } => self.undelivered(now, token, key),
            Input::Tick => self.tick(now),
            Input::Committed(seq) => self.committed(now, seq),
            Input::Refused(seq) => self.lost(seq, rejection(self.was_replicated.clone())),
            Input::Unknown(seq) => self.lost(seq, |_, _| Answer::CloseUnknown),
            Input::Renewals(enabled) => self.renews = enabled,
            Input::WritePlaces => self.write_places(now, false),
            Input::WriteAllPlaces => self.write_places(now, true),
            Input::Drain => self.drain_server(),
            Input::Retire => self.retire(),
        }
    }

    pub(crate) fn seal(&mut self) -> Option<(Seq, Vec<Effect<'static>>)> {
        self.pipeline.seal()
    }

    pub(crate) fn drain(&mut self) -> Vec<Response> {
        self.pipeline.drain(&self.closed)
    }

    pub(crate) fn next_deadline(&self) -> Option<Nanos> {
        if self.retired { None } else { self.earliest_timer().map(|timer| timer.due) }
    }

    /// `None`: exhausted.
    pub(crate) const fn next_token(&self) -> Option<u64> {
        self.next_token
    }

    /// Returns the key's token in the speculative state.
    pub(crate) fn current_token(&self, key: Key) -> Option<u64> {
        self.locks.get(key).map(|lock| lock.token)
    }

    pub(crate) fn held(&self) -> usize {
        self.locks.len()
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiters.len()
    }

    pub(crate) fn tombstone_count(&self) -> usize {
        self.tombstones.len()
    }

    pub(crate) fn pending(&self) -> usize {
        self.pipeline.pending()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pipeline.is_idle()
    }
}

/// Building blocks for requests and events.
impl Model {
    /// Ends the key's grant and hands the key to the next waiter in the same step.
    fn end(&mut self, now: Nanos, key: Key, expired: bool) {
        let ended = self.locks.remove(key).unwrap().token;
        if self.out_of_tokens() {
            // Reject all waiters, including those that have timed out.
            self.reject(|waiter| waiter.key == key, Self::respond);
        }
        while let Some(&Waiter { conn, owner, lease_secs, received, wait, arrival, is_replicated, .. }) =
            self.waiters.iter().find(|waiter| waiter.key == key)
        {
            self.remove_waiters(|waiter| waiter.arrival == arrival);
            if wait.due <= now {
                self.respond(conn, key, Answer::TimedOut { owner, key });
            } else {
                let token = self.take_token();
                self.was_replicated.extend(is_replicated.then_some(token));
                self.effect(Effect::HandOff { key, ended, expired, owner, token, lease_secs });
                self.grant(now, conn, (owner, key, token), (received, lease_secs));
                return;
            }
        }
        self.effect(if expired {
            Effect::Expire { key, token: ended }
        } else {
            Effect::Release { key, token: ended }
        });
    }

    fn grant(
        &mut self,
        now: Nanos,
        conn: ConnId,
        (owner, key, token): (u64, Key, u64),
        (received, lease_secs): (Nanos, u8),
    ) {
        self.locks.insert(key, Lock::new(now, owner, token, lease_secs));
        let ends_ms = ends_ms(now, received, lease_secs);
        self.respond_after_commit(conn, key, Answer::Granted { token, owner, ends_ms, key });
    }

    /// Removes the matching waiters and rejects each.
    fn reject(
        &mut self,
        matches: impl Fn(&Waiter) -> bool,
        respond: impl Fn(&mut Self, ConnId, Key, Answer<'static>),
    ) {
        for Waiter { conn, owner, key, is_replicated, .. } in self.remove_waiters(matches) {
            // The next leader has this waiter's queue entry.
            let is_kept = self.retired && is_replicated;
            let busy = Answer::Busy { owner, key };
            respond(self, conn, key, if is_kept { Answer::Elsewhere { owner, key } } else { busy });
        }
    }

    /// Removes the matching waiters and returns them in arrival order.
    fn remove_waiters(&mut self, matches: impl Fn(&Waiter) -> bool) -> Vec<Waiter> {
        let leaving = self.waiters.extract_if(.., |waiter| matches(waiter)).collect::<Vec<_>>();
        for waiter in leaving.iter().filter(|waiter| waiter.is_replicated && !self.retired) {
            self.pipeline.effect(Effect::Leave { place: waiter.arrival });
        }
        leaving
    }

    fn reject_all(&mut self, matches: impl Fn(&Waiter) -> bool) {
        let sweep = self.pipeline.begin_sweep();
        self.reject(matches, Self::respond);
        self.pipeline.end_sweep(sweep);
    }

    fn queue(&self, key: Key) -> impl Iterator<Item = &Waiter> {
        self.waiters.iter().filter(move |waiter| waiter.key == key)
    }

    fn has_tombstone(&self, owner: u64, key: Key) -> bool {
        self.tombstones.iter().any(|tomb| tomb.owner == owner && tomb.key == key)
    }

    fn has_room(&self, conn: ConnId, owner: u64, key: Key) -> bool {
        let within = |count: usize, limit: u32| count < limit as usize;
        let limits = &self.limits;
        within(self.pending_acquires(conn), limits.in_flight_per_connection)
            && if self.locks.contains_key(key) {
                within(self.queue(key).count(), limits.waiters_per_key)
                    && within(self.waiters.len(), limits.waiters)
                    && within(
                        self.queue(key).filter(|waiter| waiter.owner == owner).count(),
                        Limits::SAME_OWNER,
                    )
            } else {
                within(self.locks.len(), limits.held)
            }
    }

    /// Acquires of a connection that wait, or whose grant has not committed yet.
    fn pending_acquires(&self, conn: ConnId) -> usize {
        let queued = self.waiters.iter().filter(|waiter| waiter.conn == conn).count();
        queued + self.pipeline.grants_in_flight(conn)
    }

    const fn out_of_tokens(&self) -> bool {
        self.next_token.is_none()
    }

    fn take_token(&mut self) -> u64 {
        let token = self.next_token.unwrap();
        self.next_token = token.checked_add(1);
        token
    }

    fn timer(&mut self, from: Nanos, kind: Kind, secs: u16) -> Timer {
        self.timers_set += 1;
        Timer { due: from.saturating_add(u64::from(secs) * SECOND), kind, secs, serial: self.timers_set }
    }

    fn earliest_timer(&self) -> Option<Timer> {
        let waits = self.waiters.iter().map(|waiter| waiter.wait);
        let leases = self.locks.values().filter_map(|lock| lock.lease);
        let ages = self.tombstones.iter().filter_map(|tomb| tomb.age);
        waits.chain(leases).chain(self.detached.values().copied()).chain(ages).min()
    }

    fn effect(&mut self, effect: Effect<'static>) {
        self.pipeline.effect(effect);
    }

    /// Sends a response that is true whatever commits.
    fn respond(&mut self, to: ConnId, key: Key, answer: Answer<'static>) {
        self.pipeline.respond(to, key, answer, SendWhen::Immediately);
    }

    fn respond_after_commit(&mut self, to: ConnId, key: Key, answer: Answer<'static>) {
        self.pipeline.respond(to, key, answer, SendWhen::AfterCommit);
    }

    /// Sends a response without a commit, but after earlier responses for the same connection and key.
    fn respond_in_order(&mut self, to: ConnId, key: Key, answer: Answer<'static>) {
        let when = if self.retired { SendWhen::Immediately } else { SendWhen::WithBatch };
        self.pipeline.respond(to, key, answer, when);
    }
}

/// Returns the lease plus the time since the request was received.
fn ends_ms(now: Nanos, received: Nanos, lease_secs: u8) -> u32 {
    let passed_ms = (now - received) / 1_000_000;
    u32::try_from(passed_ms + u64::from(lease_secs) * 1_000).unwrap_or(u32::MAX)
}

/// Returns the replacement for a gated response whose batch was never appended. A replicated waiter
/// keeps its queue entry.
fn rejection(was_replicated: BTreeSet<u64>) -> impl Fn(Key, Answer<'static>) -> Answer<'static> {
    move |key, answer| match answer {
        Answer::Granted { owner, token, .. } if was_replicated.contains(&token) => {
            Answer::Elsewhere { owner, key }
        }
        Answer::Granted { owner, .. } => Answer::Busy { owner, key },
        Answer::Claimed { owner, .. } | Answer::Unknown { owner, .. } => Answer::Elsewhere { owner, key },
        _ => Answer::NotLeader,
    }
}
