//! The pending requests, found by what an answer names: the key, and the owner or the token.

use hashbrown::HashMap;
use slab::Slab;
use ticketing_timers::TimerId;

use super::request::{CorrelationKey, Kind, Outcome, Reply, Request};

/// One request that is not over.
#[derive(Debug)]
pub(super) struct Slot<R> {
    pub(super) request: Request,
    /// Nobody waits for the answer of a question that the session asks for itself.
    reply: Option<R>,
    pub(super) state: State,
    pub(super) timer: Option<TimerId>,
    /// Tells this request from a later one in the same place.
    pub(super) serial: u64,
    /// The next request with the same bond, in the order of submission.
    next: Option<usize>,
}

/// How far a request has come.
#[derive(Clone, Copy, Debug)]
pub(super) enum State {
    /// Not one byte was handed to the socket.
    Queued,
    /// A byte was.
    Sent(Sent),
}

/// What is known of a request that was handed to the socket.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    /// The moment just before its first byte was handed over.
    pub(super) at: u64,
    /// The wait that was asked for.
    pub(super) wait_secs: u8,
    /// Whether somebody still waits for the answer. If not, this is the record
    /// of a request that was given up, kept so that its answer stays bound.
    pub(super) awaited: bool,
    /// Whether the server is to say something about it. It has said all that it
    /// will about a release or a verify once it said that it does not lead.
    pub(super) owed: bool,
    pub(super) cut: Cutoff,
    /// Whether a cancel was queued behind it.
    pub(super) cancelled: bool,
}

/// Whether the core itself takes an acquire out of the server's queue, because
/// the wait on the wire, in whole seconds, is longer than what the caller has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cutoff {
    No,
    /// At the caller's deadline.
    Due,
    /// The cancel is on its way; if the waiter leaves the queue, its wait ran out.
    Done,
}

impl<R> Slot<R> {
    /// What is known since the first byte was handed over.
    pub(super) const fn sent(&self) -> Option<Sent> {
        match self.state {
            State::Queued => None,
            State::Sent(sent) => Some(sent),
        }
    }

    /// Whether it may wait in a queue, and be granted the lock.
    pub(super) const fn is_acquire(&self) -> bool {
        matches!(self.request.kind, Kind::Acquire { .. } | Kind::Attach { .. })
    }

    /// Whether somebody wants to know how it ends.
    pub(super) const fn has_caller(&self) -> bool {
        self.reply.is_some()
    }
}

impl<R: Reply> Slot<R> {
    pub(super) fn tell(&mut self, outcome: Outcome) {
        if let Some(reply) = &mut self.reply {
            reply.tell(&self.request, outcome);
        }
    }
}

/// The table of all of them.
#[derive(Debug)]
pub(super) struct PendingRequests<R> {
    slots: Slab<Slot<R>>,
    /// The first request of each bond. Owners are unique; a token can be
    /// renewed and released by several callers at once.
    heads: HashMap<CorrelationKey, usize>,
    serial: u64,
}

impl<R> PendingRequests<R> {
    pub(super) fn new() -> Self {
        Self { slots: Slab::new(), heads: HashMap::new(), serial: 0 }
    }

    pub(super) fn get(&self, index: usize) -> Option<&Slot<R>> {
        self.slots.get(index)
    }

    pub(super) fn get_mut(&mut self, index: usize) -> Option<&mut Slot<R>> {
        self.slots.get_mut(index)
    }

    /// Whether an answer could not be told from that of a request that is here:
    /// the owner of an acquire is unique, and attach and verify have the answers of their acquire.
    pub(super) fn clashes(&self, request: &Request) -> bool {
        let Some(&head) = self.heads.get(&request.correlation_key()) else { return false };
        match request.kind {
            Kind::Acquire { .. } | Kind::Attach { .. } => true,
            Kind::Verify { .. } => {
                self.chain(head).any(|index| self.slots.get(index).is_some_and(Slot::is_acquire))
            }
            Kind::Place { .. } | Kind::Renew { .. } | Kind::Release { .. } => false,
        }
    }

    pub(super) fn indices(&self) -> Vec<usize> {
        self.slots.iter().map(|(index, _)| index).collect()
    }

    /// Takes in a request that is not sent yet; returns its index and serial.
    pub(super) fn insert(&mut self, request: Request, reply: Option<R>) -> (usize, u64) {
        let correlation_key = request.correlation_key();
        self.serial += 1;
        let serial = self.serial;
        let slot = Slot { request, reply, state: State::Queued, timer: None, serial, next: None };
        let index = self.slots.insert(slot);
        match self.heads.get(&correlation_key).copied() {
            None => {
                self.heads.insert(correlation_key, index);
            }
            Some(head) => {
                let last = self.chain(head).last().unwrap_or(head);
                if let Some(slot) = self.slots.get_mut(last) {
                    slot.next = Some(index);
                }
            }
        }
        (index, serial)
    }

    /// The request that an answer belongs to: of those that it fits, the first that was
    /// sent and is still awaited, else the first record.
    ///
    /// Awaited ones come first because whatever the server says about a lock
    /// is as true for them: a release that was asked for again may see the
    /// answer of the first try.
    pub(super) fn bound(
        &self,
        correlation_key: CorrelationKey,
        key: &str,
        fits: impl Fn(Kind) -> bool,
    ) -> Option<usize> {
        let head = self.heads.get(&correlation_key).copied()?;
        let mut record = None;
        for index in self.chain(head) {
            let slot = self.slots.get(index)?;
            match slot.state {
                State::Sent(sent) if *slot.request.key == *key && fits(slot.request.kind) => {
                    if sent.awaited {
                        return Some(index);
                    }
                    record = record.or(Some(index));
                }
                State::Sent(_) | State::Queued => {}
            }
        }
        record
    }

    /// The renewal that was sent first of all that are open for a token, and when.
    pub(super) fn first_renewal(&self, token: u64, key: &str) -> Option<(usize, Sent)> {
        let head = self.heads.get(&CorrelationKey::Token(token)).copied()?;
        self.chain(head).find_map(|index| {
            let slot = self.slots.get(index)?;
            let is_meant = matches!(slot.request.kind, Kind::Renew { .. }) && *slot.request.key == *key;
            Some((index, slot.sent().filter(|_| is_meant)?))
        })
    }

    /// The first request with this bond and key of which nothing was sent.
    pub(super) fn queued(&self, correlation_key: CorrelationKey, key: &str) -> Option<usize> {
        let head = self.heads.get(&correlation_key).copied()?;
        self.chain(head).find(|&index| {
            self.slots.get(index).is_some_and(|slot| slot.sent().is_none() && *slot.request.key == *key)
        })
    }

    /// Takes a request out.
    pub(super) fn remove(&mut self, index: usize) -> Option<Slot<R>> {
        let slot = self.slots.try_remove(index)?;
        let correlation_key = slot.request.correlation_key();
        let head = self.heads.get(&correlation_key).copied()?;
        if head != index {
            let before = self.chain(head).find(|&other| self.next(other) == Some(index));
            if let Some(before) = before.and_then(|before| self.slots.get_mut(before)) {
                before.next = slot.next;
            }
        } else if let Some(next) = slot.next {
            self.heads.insert(correlation_key, next);
        } else {
            self.heads.remove(&correlation_key);
        }
        Some(slot)
    }

    fn next(&self, index: usize) -> Option<usize> {
        self.slots.get(index).and_then(|slot| slot.next)
    }

    fn chain(&self, head: usize) -> impl Iterator<Item = usize> + '_ {
        std::iter::successors(Some(head), |&index| self.next(index))
    }
}
