//! The requests of a session, from their submission to their fate.

use std::sync::Arc;

use ticketing_protocol::handshake::ACK_KEY;
use ticketing_protocol::{ClientFrame, Key};
use ticketing_timers::Timers;

use super::keepalive::Keepalive;
use super::leadership::{LeaderNotice, Redirects};
use super::outbox::{Entry, Outbox};
use super::pending::{Cutoff, PendingRequests, Sent, Slot, State};
use super::request::{CorrelationKey, Kind, Outcome, Reply, Request, UnansweredReason};
use crate::clock::{MILLISECOND, SECOND};

/// How long past its wait an acquire is awaited before it counts as lost.
const ANSWER_GRACE_SECS: u16 = 5;

/// The wait on the wire may be this much longer than what the caller has left
/// before it is worth a cancel.
const CUT_TOLERANCE: u64 = 100 * MILLISECOND;

/// All but the decoder, whose frames borrow what they were read from.
#[derive(Debug)]
pub(super) struct SessionState<R> {
    pub(super) requests: PendingRequests<R>,
    pub(super) outbox: Outbox,
    pub(super) timers: Timers<usize>,
    pub(super) keepalive: Keepalive,
    pub(super) extension: bool,
    /// How many requests the server owes an answer, records included.
    pub(super) owed: usize,
    /// When the bytes of the last `transmit` were given out.
    pub(super) offered_at: u64,
    /// The broker closes: only releases are taken.
    pub(super) closing: bool,
    /// The last notice that nobody has taken yet.
    pub(super) notice: Option<LeaderNotice>,
    /// Whether each `L` is acknowledged.
    pub(super) acknowledges: bool,
    /// Whether the last frame of this read was a `B`.
    pub(super) after_busy: bool,
    pub(super) redirects: Redirects,
}

/// Appends the frame of an entry, or nothing if its request is gone.
pub(super) fn encode<R>(requests: &PendingRequests<R>, entry: Entry, now: u64, out: &mut Vec<u8>) {
    let (index, serial) = match entry {
        Entry::Request { index, serial } | Entry::Cancel { index, serial } => (index, serial),
        Entry::KeepAlive => return out.push(b'\n'),
        Entry::Ack => {
            if let Ok(key) = Key::new(ACK_KEY) {
                ClientFrame::Cancel { owner: 0, key }.encode(out);
            }
            return;
        }
    };
    let Some(slot) = requests.get(index).filter(|slot| slot.serial == serial) else { return };
    // The key was checked where it came in.
    let Ok(key) = Key::new(&slot.request.key) else { return };
    match (entry, slot.request.correlation_key()) {
        (Entry::Cancel { .. }, CorrelationKey::Owner(owner)) => {
            ClientFrame::Cancel { owner, key }.encode(out)
        }
        (Entry::Cancel { .. } | Entry::KeepAlive | Entry::Ack, _) => {}
        (Entry::Request { .. }, _) => slot.request.message(key, now).encode(out),
    }
}

impl<R: Reply> SessionState<R> {
    /// Nothing has come for long: the other end may be gone, and with it whatever is sent
    /// there. No acquire leaves before it has answered something that changes nothing.
    /// Gives back how many of the first entries may leave.
    pub(super) fn probe(&mut self, now: u64) -> usize {
        let Some((place, key)) = self.first_acquire() else { return usize::MAX };
        let others_go_first = self.outbox.entries().take(place).any(|entry| self.is_live(entry));
        if others_go_first || !self.keepalive.probe(now) {
            return place;
        }
        // Nobody waits under the owner 0, and 0 is no token.
        let kind = if self.extension { Kind::Place { owner: 0 } } else { Kind::Release { token: 0 } };
        let (index, serial) = self.requests.insert(Request { key, kind, until: u64::MAX }, None);
        self.outbox.push_first(Entry::Request { index, serial });
        1
    }

    /// The first acquire that waits to be sent: its place and its key.
    fn first_acquire(&self) -> Option<(usize, Arc<str>)> {
        self.outbox.entries().enumerate().find_map(|(place, entry)| match entry {
            Entry::Request { index, .. } if self.is_live(entry) => {
                let slot = self.requests.get(index).filter(|slot| slot.is_acquire())?;
                Some((place, Arc::clone(&slot.request.key)))
            }
            Entry::Request { .. } | Entry::Cancel { .. } | Entry::KeepAlive | Entry::Ack => None,
        })
    }

    /// The first byte of a frame is gone.
    pub(super) fn handed_over(&mut self, entry: Entry, at: u64) {
        let Entry::Request { index, .. } = entry else { return };
        if !self.is_live(entry) {
            return;
        }
        let Some(slot) = self.requests.get_mut(index) else { return };
        let wait_secs = slot.request.wait_secs(at);
        let wire_end = at.saturating_add(u64::from(wait_secs) * SECOND);
        let late = wire_end > slot.request.until.saturating_add(CUT_TOLERANCE);
        let acquire = slot.is_acquire();
        // Only the server knows when the wait of an attach ends.
        let late = late || matches!(slot.request.kind, Kind::Attach { .. });
        let cut = if acquire && wait_secs > 0 && late && self.extension { Cutoff::Due } else { Cutoff::No };
        let awaited = slot.has_caller();
        slot.state = State::Sent(Sent { at, wait_secs, awaited, owed: true, cut, cancelled: false });
        self.owed += 1;
        self.keepalive.pending(at, true);
        if acquire && cut == Cutoff::No {
            self.arm(index, at, overdue_at(at, wait_secs));
        }
    }

    /// The timer of a request has run out.
    pub(super) fn due(&mut self, index: usize) {
        let Some(slot) = self.requests.get_mut(index) else { return };
        slot.timer = None;
        match &mut slot.state {
            State::Queued => self.unsent(index),
            State::Sent(sent) if sent.cut == Cutoff::Due => {
                sent.cut = Cutoff::Done;
                let (at, wait_secs) = (sent.at, sent.wait_secs);
                self.cancel(index);
                self.arm(index, at, overdue_at(at, wait_secs));
            }
            State::Sent(sent) => {
                let outcome = Outcome::Unanswered { sent_at: sent.at, why: UnansweredReason::Overdue };
                sent.awaited = false;
                slot.tell(outcome);
            }
        }
    }

    /// Keeps a request that was sent as a record: nobody awaits it any more.
    pub(super) fn discard(&mut self, index: usize) {
        let Some(slot) = self.requests.get_mut(index) else { return };
        if let State::Sent(sent) = &mut slot.state {
            sent.awaited = false;
        }
        if let Some(timer) = slot.timer.take() {
            self.timers.cancel(timer);
        }
    }

    /// Asks the server to take an acquire out of its queue.
    pub(super) fn cancel(&mut self, index: usize) {
        let Some(slot) = self.requests.get_mut(index) else { return };
        let acquire = slot.is_acquire();
        if let State::Sent(sent) = &mut slot.state
            && self.extension
            && acquire
            && !sent.cancelled
        {
            sent.cancelled = true;
            self.outbox.push(Entry::Cancel { index, serial: slot.serial });
        }
    }

    /// Ends a request of which nothing was sent.
    pub(super) fn unsent(&mut self, index: usize) {
        if let Some(mut slot) = self.take(index) {
            if !slot.has_caller() {
                self.keepalive.abort_probe();
            }
            slot.tell(Outcome::Unsent);
        }
        self.note_stale();
    }

    pub(super) fn drop_unsent(&mut self, index: usize) {
        drop(self.take(index));
        self.note_stale();
    }

    fn note_stale(&mut self) {
        let Self { requests, outbox, .. } = self;
        outbox.note_stale(|entry| is_live(requests, entry));
    }

    pub(super) fn is_live(&self, entry: Entry) -> bool {
        is_live(&self.requests, entry)
    }

    /// Takes a request out, timer and all.
    pub(super) fn take(&mut self, index: usize) -> Option<Slot<R>> {
        let slot = self.requests.remove(index)?;
        if let Some(timer) = slot.timer {
            self.timers.cancel(timer);
        }
        self.owed -= usize::from(slot.sent().is_some_and(|sent| sent.owed));
        Some(slot)
    }

    /// Sets the one timer of a request.
    pub(super) fn arm(&mut self, index: usize, now: u64, at: u64) {
        let Some(slot) = self.requests.get_mut(index) else { return };
        if let Some(timer) = slot.timer.take() {
            self.timers.cancel(timer);
        }
        // Whole seconds ahead of a moment near now, so that timers of one list come in order.
        let secs = u16::try_from(at.saturating_sub(now).div_ceil(SECOND)).unwrap_or(u16::MAX);
        let secs = secs.min(ticketing_timers::MAX_SECS);
        slot.timer = Some(self.timers.set(at.saturating_sub(u64::from(secs) * SECOND), secs, index));
    }
}

/// When an acquire that was handed over counts as lost.
fn overdue_at(at: u64, wait_secs: u8) -> u64 {
    at.saturating_add(u64::from(u16::from(wait_secs) + ANSWER_GRACE_SECS) * SECOND)
}

/// Whether an entry still has its request.
fn is_live<R>(requests: &PendingRequests<R>, entry: Entry) -> bool {
    match entry {
        Entry::Request { index, serial } | Entry::Cancel { index, serial } => {
            requests.get(index).is_some_and(|slot| slot.serial == serial)
        }
        Entry::KeepAlive | Entry::Ack => true,
    }
}
