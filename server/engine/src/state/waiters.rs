//! All waiters, indexed by ID, owner, connection and deadline.

use ticketing_timers::{TimerId, Timers};

use crate::collections::hash::Seed;
use crate::collections::store::Store;
use crate::invariant::{DebugExpect as _, ensure};
use crate::state::connections::{Connection, Connections};
use crate::state::ids::{LockId, WaiterId};
use crate::state::unreplicated::UnreplicatedWaiters;
use crate::types::{ConnId, MILLISECOND, Nanos, SECOND};

/// One queued acquire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiter {
    pub(crate) connection: ConnId,
    pub(crate) owner: u64,
    /// When its acquire arrived, or its latest attach or extension.
    pub(crate) received: Nanos,
    /// The wait before `received`, for the history.
    earlier_wait_secs: u16,
    /// Position in the queue of its key.
    pub(crate) position: u64,
    /// The arrival number across all keys. It is also the number of the queue entry in the log.
    pub(crate) arrival: u64,
    /// The ID of the lock that it waits for.
    pub(crate) lock: LockId,
    pub(crate) wait_secs: u8,
    pub(crate) lease_secs: u8,
    /// The requested limit, or 0 for a plain acquire, which is exclusive and cannot be extended.
    pub(crate) limit: u16,
    /// The client can reattach to its queue entry.
    pub(crate) keeps_place: bool,
    /// The queue entry is in the log, or will be once the pending batches commit.
    pub(crate) is_replicated: bool,
    /// The wait timer; see [`Waiters::deadline`].
    timer: TimerId,
    /// The links in its connection's list of waiters.
    previous: WaiterId,
    next: WaiterId,
}

impl Waiter {
    /// The time in the queue. It may exclude the time before a failover.
    pub(crate) fn wait_ms(&self, now: Nanos) -> u64 {
        // A difference of truncated times has no bias, so that many short waits add up correctly.
        (now / MILLISECOND).saturating_sub(self.received / MILLISECOND)
            + u64::from(self.earlier_wait_secs) * 1000
    }

    fn set_received(&mut self, received: Nanos) {
        // A restored waiter may have no real receipt time.
        if self.connection != ConnId::FORMER {
            let secs = (received / SECOND).saturating_sub(self.received / SECOND);
            self.earlier_wait_secs =
                self.earlier_wait_secs.saturating_add(secs.try_into().unwrap_or(u16::MAX));
        }
        self.received = received;
    }
}

/// The parameters of a new acquire.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewWaiter {
    pub(crate) connection: ConnId,
    pub(crate) owner: u64,
    pub(crate) received: Nanos,
    pub(crate) wait_secs: u8,
    pub(crate) lease_secs: u8,
    /// See [`Waiter::limit`].
    pub(crate) limit: u16,
    pub(crate) keeps_place: bool,
}

/// The parameters of an attach to an existing queue entry or grant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReattachingWaiter {
    pub(crate) connection: ConnId,
    pub(crate) owner: u64,
    pub(crate) received: Nanos,
    pub(crate) lease_secs: u8,
}

#[derive(Debug)]
pub(crate) struct Waiters {
    /// Indexed by owner and lock. An owner may have several waiters.
    store: Store<Waiter, WaiterId>,
    timers: Timers<WaiterId>,
    /// The latest receipt time of any waiter. Requests from two connections may be handled out of
    /// receipt order. A wait then runs from the later time, which keeps the timer lists sorted at
    /// no cost and never shortens a wait.
    latest_received: Nanos,
    next_arrival: u64,
    /// The waiters to be replicated. `None` until replication is first requested.
    unreplicated: Option<UnreplicatedWaiters>,
    /// Waiters with a smaller arrival number are old enough to be replicated.
    old_before: u64,
    /// The next value of `old_before`, which applies once those waiters are replicated.
    young_from: u64,
    /// The number of replicated queue entries.
    replicated: usize,
    seed: Seed,
}

impl Waiters {
    pub(crate) fn new(seed: Seed) -> Self {
        Self {
            store: Store::default(),
            timers: Timers::new(),
            latest_received: 0,
            next_arrival: 1,
            unreplicated: None,
            old_before: 0,
            young_from: 0,
            replicated: 0,
            seed,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.store.len()
    }

    /// Returns the number of replicated queue entries.
    pub(crate) const fn replicated(&self) -> usize {
        self.replicated
    }

    pub(crate) fn get(&self, id: WaiterId) -> Option<&Waiter> {
        self.store.get(id)
    }

    /// Returns an exclusive upper bound on the IDs in use.
    pub(crate) fn end(&self) -> u32 {
        self.store.end()
    }

    /// Returns the waiters of a connection, newest first.
    pub(crate) fn of_connection(&self, connection: &Connection) -> impl Iterator<Item = &Waiter> {
        std::iter::successors(self.get(connection.first_waiter), |waiter| self.get(waiter.next))
    }

    pub(crate) fn moved(&mut self, id: WaiterId, position: u64) {
        if let Some(waiter) = self.store.get_mut(id).debug_expect("the waiter exists") {
            waiter.position = position;
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Nanos> {
        self.timers.next_deadline()
    }

    /// Returns when a current waiter times out.
    pub(crate) fn deadline(&self, waiter: &Waiter) -> Option<Nanos> {
        self.timers.get(waiter.timer).map(|(deadline, _)| deadline)
    }

    /// Returns the waiter that timed out earliest, if any has, without removing it.
    pub(crate) fn due(&self, now: Nanos) -> Option<WaiterId> {
        self.timers.due(now).copied()
    }

    /// Returns the waiters of this owner for this lock, in arbitrary order.
    pub(crate) fn of_owner(&self, owner: u64, lock: LockId) -> impl Iterator<Item = (WaiterId, &Waiter)> {
        let found = self.store.with_hash(self.seed.of_owner(owner, lock.0));
        found.filter(move |(_, waiter)| waiter.owner == owner && waiter.lock == lock)
    }

    /// Inserts a waiter and returns its ID. `join` adds the ID to the key's queue and returns its position.
    pub(crate) fn insert(
        &mut self,
        new_waiter: NewWaiter,
        lock: LockId,
        connections: &mut Connections,
        join: impl FnOnce(WaiterId) -> u64,
    ) -> WaiterId {
        let NewWaiter { connection, owner, received, wait_secs, lease_secs, limit, keeps_place } = new_waiter;
        self.latest_received = self.latest_received.max(received);
        let id = self.store.next_id();
        let next = self.link(id, connections.entry(connection));
        let wait_secs = if fault!(WaitsTimeOutEarly) { wait_secs - 1 } else { wait_secs };
        let waiter = Waiter {
            connection,
            owner,
            received,
            earlier_wait_secs: 0,
            position: join(id),
            arrival: self.next_arrival,
            lock,
            wait_secs,
            lease_secs,
            limit,
            keeps_place,
            is_replicated: false,
            timer: self.timers.set(self.latest_received, u16::from(wait_secs), id),
            previous: WaiterId::NONE,
            next,
        };
        self.next_arrival += 1;
        let seed = self.seed;
        self.store.insert(waiter, |waiter| seed.of_owner(waiter.owner, waiter.lock.0));
        if let Some(unreplicated) = self.unreplicated.as_mut().filter(|_| keeps_place) {
            let is_present = |id, arrival| self.store.get(id).is_some_and(|waiter| waiter.arrival == arrival);
            unreplicated.push(id, waiter.arrival);
            unreplicated.prune(self.store.len(), is_present);
        }
        id
    }

    /// Makes a waiter wait until at least `wait_secs` after `received`.
    ///
    /// Its reported lease end then counts from `received`. Clients subtract a fraction of that time
    /// for clock drift, which after a long wait would exceed the lease.
    pub(crate) fn extend(&mut self, id: WaiterId, received: Nanos, wait_secs: u8) {
        let Some(waiter) = self.store.get_mut(id).debug_expect("the waiter exists") else { return };
        waiter.set_received(received);
        self.latest_received = self.latest_received.max(received);
        let wanted = self.latest_received.saturating_add(u64::from(wait_secs) * SECOND);
        if self.timers.get(waiter.timer).is_some_and(|(deadline, _)| deadline < wanted) {
            self.timers.cancel(waiter.timer);
            waiter.timer = self.timers.set(self.latest_received, u16::from(wait_secs), id);
        }
    }

    /// Replaces a waiter's limit and returns its previous state, unless the old or the new limit is exclusive.
    pub(crate) fn change_limit(&mut self, id: WaiterId, limit: u16) -> Option<Waiter> {
        let waiter = self.store.get_mut(id).filter(|waiter| waiter.limit > 1 && limit > 1)?;
        Some(std::mem::replace(waiter, Waiter { limit, ..*waiter }))
    }

    /// Allocates the number of a log entry that belongs to no waiter.
    pub(crate) const fn take_entry_number(&mut self) -> u64 {
        self.next_arrival += 1;
        self.next_arrival - 1
    }

    /// Makes all later entry numbers greater than `place`.
    pub(crate) fn skip_entry_number(&mut self, place: u64) {
        self.next_arrival = self.next_arrival.max(place.saturating_add(1));
    }

    /// Returns whether [`Waiters::write_next`] has work, now or later. It initially returns true
    /// even without waiters, because arrivals are tracked only after the first request to
    /// replicate.
    pub(crate) fn wants_to_write(&self) -> bool {
        self.unreplicated.as_ref().is_none_or(|unreplicated| !unreplicated.is_empty())
    }

    /// Makes the waiters that were present at the previous call old enough to be replicated. Does
    /// nothing while an older waiter is still unreplicated.
    pub(crate) fn age(&mut self) {
        if self.next_old().is_none() {
            self.collect_unreplicated();
            self.old_before = std::mem::replace(&mut self.young_from, self.next_arrival);
        }
    }

    /// Makes all waiters old enough to be replicated.
    pub(crate) fn age_all(&mut self) {
        self.collect_unreplicated();
        (self.old_before, self.young_from) = (self.next_arrival, self.next_arrival);
    }

    fn collect_unreplicated(&mut self) {
        if self.unreplicated.is_none() {
            let waits = self.store.iter().filter(|(_, waiter)| waiter.keeps_place && !waiter.is_replicated);
            let mut waits = waits.map(|(id, waiter)| (id, waiter.arrival)).collect::<Vec<_>>();
            waits.sort_unstable_by_key(|&(_, arrival)| arrival);
            self.unreplicated = Some(waits.into_iter().collect());
        }
    }

    /// Returns whether a waiter is due for replication. That waiter may have left since.
    pub(crate) fn is_behind(&self) -> bool {
        let next = self.unreplicated.as_ref().and_then(UnreplicatedWaiters::first);
        next.is_some_and(|(_, arrival)| arrival < self.old_before)
    }

    /// Marks the next due waiter as replicated and returns it.
    pub(crate) fn write_next(&mut self) -> Option<Waiter> {
        let id = self.next_old()?;
        let waiter = self.store.get_mut(id)?;
        waiter.is_replicated = true;
        self.replicated += if fault!(CountsQueueEntriesTwice) { 2 } else { 1 };
        self.unreplicated.as_mut()?.pop();
        Some(*waiter)
    }

    /// Returns the oldest waiter that is due for replication.
    fn next_old(&mut self) -> Option<WaiterId> {
        let unreplicated = self.unreplicated.as_mut()?;
        loop {
            let (id, arrival) = unreplicated.first().filter(|&(_, arrival)| arrival < self.old_before)?;
            if self.store.get(id).is_some_and(|waiter| waiter.arrival == arrival) {
                return Some(id);
            }
            unreplicated.pop();
        }
    }

    /// Marks a waiter as restored from the log, with entry number `place`.
    pub(crate) fn restored(&mut self, id: WaiterId, place: u64) {
        if let Some(waiter) = self.store.get_mut(id).debug_expect("the waiter exists") {
            (waiter.arrival, waiter.is_replicated) = (place, true);
            self.replicated += 1;
            self.skip_entry_number(place);
        }
    }

    /// Removes a waiter from every index except its key's queue.
    pub(crate) fn remove(&mut self, id: WaiterId, connections: &mut Connections) -> Option<Waiter> {
        let seed = self.seed;
        let waiter = self.store.remove(id, |waiter| seed.of_owner(waiter.owner, waiter.lock.0))?;
        self.timers.cancel(waiter.timer);
        self.replicated -= usize::from(waiter.is_replicated);
        self.unlink(&waiter, connections);
        Some(waiter)
    }

    /// Moves a waiter to another connection. Its queue position and deadline do not change.
    pub(crate) fn move_to(
        &mut self,
        id: WaiterId,
        reattaching: ReattachingWaiter,
        connections: &mut Connections,
    ) {
        let Some(&before) = self.store.get(id).debug_expect("the waiter exists") else { return };
        self.unlink(&before, connections);
        let state = connections.entry(reattaching.connection);
        state.has_attached = true;
        let next = self.link(id, state);
        if let Some(waiter) = self.store.get_mut(id).debug_expect("the waiter exists") {
            let ReattachingWaiter { connection, received, lease_secs, .. } = reattaching;
            waiter.set_received(received);
            *waiter = Waiter { connection, lease_secs, previous: WaiterId::NONE, next, ..*waiter };
        }
    }

    /// Pushes a waiter onto a connection's list and returns the previous head.
    fn link(&mut self, id: WaiterId, connection: &mut Connection) -> WaiterId {
        connection.in_flight += 1;
        let next = std::mem::replace(&mut connection.first_waiter, id);
        if let Some(next) = self.store.get_mut(next) {
            next.previous = id;
        }
        next
    }

    /// Unlinks a waiter from its connection's list.
    fn unlink(&mut self, waiter: &Waiter, connections: &mut Connections) {
        match self.store.get_mut(waiter.previous) {
            Some(previous) => previous.next = waiter.next,
            None => connections.entry(waiter.connection).first_waiter = waiter.next,
        }
        if let Some(next) = self.store.get_mut(waiter.next) {
            next.previous = waiter.previous;
        }
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        self.store.check(|waiter| self.seed.of_owner(waiter.owner, waiter.lock.0))?;
        self.timers.check()?;
        let is_timed = |(id, waiter): (WaiterId, &Waiter)| {
            self.timers.get(waiter.timer).is_some_and(|(_, &timed)| timed == id)
        };
        ensure(self.store.iter().all(is_timed), "each wait has a timer")?;
        ensure(self.timers.len() == self.len(), "each wait timer belongs to a waiter")?;
        let replicated = self.store.iter().filter(|(_, waiter)| waiter.is_replicated).count();
        ensure(self.replicated == replicated, "the replicated queue entry count is correct")?;
        let Some(unreplicated) = &self.unreplicated else { return Ok(()) };
        let is_next = |(id, waiter): (WaiterId, &Waiter)| {
            waiter.is_replicated
                || !waiter.keeps_place
                || unreplicated.iter().any(|next| next == (id, waiter.arrival))
        };
        ensure(self.store.iter().all(is_next), "each reattachable waiter is replicated or scheduled to be")
    }

    /// Checks a connection's list of waiters and returns its length.
    pub(crate) fn check_list(&self, connection: ConnId, first: WaiterId) -> Result<u32, &'static str> {
        let (mut count, mut previous, mut next) = (0, WaiterId::NONE, first);
        while next != WaiterId::NONE {
            let waiter = self.store.get(next).ok_or("each entry in a connection's list is a waiter")?;
            let is_linked = (waiter.connection, waiter.previous) == (connection, previous);
            ensure(is_linked, "a connection's list is doubly linked and has only its own waiters")?;
            (count, previous, next) = (count + 1, next, waiter.next);
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_waiter_takes_64_bytes() {
        assert!(size_of::<Option<Waiter>>() <= 64);
    }
}
