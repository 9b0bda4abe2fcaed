//! The lock engine as a specification that runs: slow, and as plain as possible.
//!
//! One list of waiters, one table of locks, one list of tombstones, and every
//! question is answered by looking at all of it. It was written from the rules,
//! not from the engine, so that the two agree only where both are right.
//!
//! The table is decided ahead: it shows what will be true once everything that
//! was proposed has committed. What is decided between two seals is a turn. Its
//! effects leave together as a batch, and an answer that is a definite word
//! about the table (a gated one) waits for that batch to commit.

mod events;
mod requests;
mod restore;
mod turns;

use std::collections::{BTreeMap, BTreeSet};

use ticketing_engine::{Answer, Config, ConnId, Effect, Input, Limits, Nanos, SECOND, Seq};

pub(crate) use self::turns::Said;
use self::turns::{Leaves, Turns};

/// Tests name keys by literals.
pub(crate) type Key = &'static [u8];

const TOMBSTONE_SECS: u16 = 600;

/// When something is due. The order of the fields is the order of firing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    due: Nanos,
    kind: Kind,
    secs: u16,
    /// The how-manieth timer it is.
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
    /// A verify was told this token: somebody may rely on it, whatever became of
    /// the connection that asked for the lock.
    verified: bool,
    /// The lease that its client is told; `None`: it never will be.
    told_secs: Option<u8>,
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
            told_secs: Some(lease_secs),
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
    /// How many came before, over all keys.
    arrival: u64,
    keeps_place: bool,
    is_written: bool,
}

#[derive(Clone, Copy, Debug)]
struct Tombstone {
    owner: u64,
    key: Key,
    by: Option<ConnId>,
    /// Set when the burial commits.
    age: Option<Timer>,
}

#[derive(Debug)]
pub(crate) struct Model {
    limits: Limits,
    /// `None`: the last token of all was given out.
    next_token: Option<u64>,
    locks: BTreeMap<Key, Lock>,
    /// All waiters of all keys, in order of arrival.
    waiters: Vec<Waiter>,
    tombstones: Vec<Tombstone>,
    turns: Turns,
    /// Nobody is there to be told anything.
    closed: BTreeSet<ConnId>,
    /// Of them: those whose clients may come back, and until when.
    away: BTreeMap<ConnId, Timer>,
    /// Grants that wait for their owners, and the connection of each acquire.
    unclaimed: BTreeSet<(ConnId, u64, Key)>,
    grace_secs: u8,
    max_hold_secs: u64,
    renews: bool,
    next_arrival: u64,
    /// Places of those who came before are written, the first ones first.
    old_before: u64,
    /// Those of these are when that is done.
    young_from: u64,
    /// Tokens of those who had a place in the log.
    had_place: BTreeSet<u64>,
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
            turns: Turns::new(),
            closed: BTreeSet::new(),
            away: BTreeMap::new(),
            unclaimed: BTreeSet::new(),
            grace_secs: config.place_grace_secs,
            max_hold_secs: config.max_hold_secs.into(),
            renews: config.renews,
            next_arrival: 1,
            old_before: 0,
            young_from: 0,
            had_place: BTreeSet::new(),
            latest_received: 0,
            timers_set: 0,
            drained: false,
            retired: false,
        }
    }

    pub(crate) fn handle(&mut self, now: Nanos, input: Input<'static>) {
        match input {
            Input::Request(conn, request) => self.request(now, conn, request),
            Input::HalfClosed(conn) => drop(self.take_out(|waiter| waiter.conn == conn)),
            Input::Closed(conn) => self.close(now, conn),
            Input::Parted(conn) => self.part(now, conn),
            Input::Unclaimed { connection, token, key } => {
                if !self.retired && self.relies_on_nobody(token, key) {
                    self.keep(now, connection, token, key);
                }
            }
            Input::Undelivered { token, key } => self.undelivered(now, token, key),
            Input::Tick => self.tick(now),
            Input::Committed(seq) => self.committed(now, seq),
            Input::Refused(seq) => self.lost(seq, refusal(self.had_place.clone())),
            Input::Unknown(seq) => self.lost(seq, |_, _| Answer::CloseUnknown),
            Input::Renewals(made) => self.renews = made,
            Input::WritePlaces => self.write_places(now, false),
            Input::WriteAllPlaces => self.write_places(now, true),
            Input::Drain => self.drain_server(),
            Input::Retire => self.retire(),
        }
    }

    pub(crate) fn seal(&mut self) -> Option<(Seq, Vec<Effect<'static>>)> {
        self.turns.seal()
    }

    pub(crate) fn drain(&mut self) -> Vec<Said> {
        self.turns.drain(&self.closed)
    }

    pub(crate) fn next_deadline(&self) -> Option<Nanos> {
        if self.retired { None } else { self.earliest_timer().map(|timer| timer.due) }
    }

    /// `None`: exhausted.
    pub(crate) const fn next_token(&self) -> Option<u64> {
        self.next_token
    }

    /// The token under which the key is held, as far as it was decided.
    pub(crate) fn current_token(&self, key: Key) -> Option<u64> {
        self.locks.get(key).map(|lock| lock.token)
    }

    pub(crate) fn held(&self) -> usize {
        self.locks.len()
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiters.len()
    }

    pub(crate) fn buried(&self) -> usize {
        self.tombstones.len()
    }

    pub(crate) fn pending(&self) -> usize {
        self.turns.pending()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.turns.is_idle()
    }
}

/// What requests and events are made of.
impl Model {
    /// The lock of this key ends, and in the same step its next waiter has it.
    fn end(&mut self, now: Nanos, key: Key, expired: bool) {
        let ended = self.locks.remove(key).unwrap().token;
        if self.out_of_tokens() {
            // All of them, also those whose wait is over.
            self.dismiss(|waiter| waiter.key == key, Self::say);
        }
        while let Some(&Waiter { conn, owner, lease_secs, received, wait, arrival, is_written, .. }) =
            self.waiters.iter().find(|waiter| waiter.key == key)
        {
            self.take_out(|waiter| waiter.arrival == arrival);
            if wait.due <= now {
                self.say(conn, key, Answer::TimedOut { owner, key });
            } else {
                let token = self.take_token();
                self.had_place.extend(is_written.then_some(token));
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
        self.say_once_committed(conn, key, Answer::Granted { token, owner, ends_ms, key });
    }

    /// Takes waiters out of their queues, each with a refusal.
    fn dismiss(
        &mut self,
        who: impl Fn(&Waiter) -> bool,
        say: impl Fn(&mut Self, ConnId, Key, Answer<'static>),
    ) {
        for Waiter { conn, owner, key, is_written, .. } in self.take_out(who) {
            // Another leader has its place.
            let is_kept = self.retired && is_written;
            let busy = Answer::Busy { owner, key };
            say(self, conn, key, if is_kept { Answer::Elsewhere { owner, key } } else { busy });
        }
    }

    /// Those who leave, in the order in which they came.
    fn take_out(&mut self, who: impl Fn(&Waiter) -> bool) -> Vec<Waiter> {
        let leaving = self.waiters.extract_if(.., |waiter| who(waiter)).collect::<Vec<_>>();
        for waiter in leaving.iter().filter(|waiter| waiter.is_written && !self.retired) {
            self.turns.effect(Effect::Leave { place: waiter.arrival });
        }
        leaving
    }

    fn refuse_waiters(&mut self, who: impl Fn(&Waiter) -> bool) {
        let sweep = self.turns.begin_sweep();
        self.dismiss(who, Self::say);
        self.turns.end_sweep(sweep);
    }

    fn queue(&self, key: Key) -> impl Iterator<Item = &Waiter> {
        self.waiters.iter().filter(move |waiter| waiter.key == key)
    }

    fn is_buried(&self, owner: u64, key: Key) -> bool {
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
        queued + self.turns.grants_in_flight(conn)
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
        waits.chain(leases).chain(self.away.values().copied()).chain(ages).min()
    }

    fn effect(&mut self, effect: Effect<'static>) {
        self.turns.effect(effect);
    }

    /// Says something that nobody's commit can make untrue.
    fn say(&mut self, to: ConnId, key: Key, answer: Answer<'static>) {
        self.turns.say(to, key, answer, Leaves::AtOnce);
    }

    fn say_once_committed(&mut self, to: ConnId, key: Key, answer: Answer<'static>) {
        self.turns.say(to, key, answer, Leaves::OnceCommitted);
    }

    /// Says at once what became of a request, but for one thing: what a connection
    /// asked about a key before is answered before.
    fn say_in_turn(&mut self, to: ConnId, key: Key, answer: Answer<'static>) {
        let leaves = if self.retired { Leaves::AtOnce } else { Leaves::WithTurn };
        self.turns.say(to, key, answer, leaves);
    }
}

/// The lease, and what has passed since the request came.
fn ends_ms(now: Nanos, received: Nanos, lease_secs: u8) -> u32 {
    let passed_ms = (now - received) / 1_000_000;
    u32::try_from(passed_ms + u64::from(lease_secs) * 1_000).unwrap_or(u32::MAX)
}

/// What a gated answer becomes when its batch certainly never was appended. Whoever had a place has it
/// again.
fn refusal(had_place: BTreeSet<u64>) -> impl Fn(Key, Answer<'static>) -> Answer<'static> {
    move |key, answer| match answer {
        Answer::Granted { owner, token, .. } if had_place.contains(&token) => {
            Answer::Elsewhere { owner, key }
        }
        Answer::Granted { owner, .. } => Answer::Busy { owner, key },
        Answer::Claimed { owner, .. } | Answer::Unknown { owner, .. } => Answer::Elsewhere { owner, key },
        _ => Answer::NotLeader,
    }
}
