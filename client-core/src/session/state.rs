//! The lifecycle of a session's requests, from submission to outcome.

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

/// How long after its wait an unanswered acquire is considered lost.
const RESPONSE_GRACE_SECS: u16 = 5;

/// How far the wait on the wire may exceed the caller's deadline without needing a cancel.
const CUTOFF_TOLERANCE: u64 = 100 * MILLISECOND;

/// Session state, separate from the decoder because decoded frames borrow from it.
#[derive(Debug)]
pub(super) struct SessionState<R> {
    pub(super) requests: PendingRequests<R>,
    pub(super) outbox: Outbox,
    pub(super) timers: Timers<usize>,
    pub(super) keepalive: Keepalive,
    pub(super) extension: bool,
    /// Number of responses expected from the server, including those for tombstones.
    pub(super) outstanding: usize,
    /// The time of the last `transmit`.
    pub(super) offered_at: u64,
    /// The client is closing, and only releases and the verifies that precede them are accepted.
    pub(super) closing: bool,
    /// The latest leader notice, until it is taken.
    pub(super) notice: Option<LeaderNotice>,
    /// Whether each `L` is acknowledged.
    pub(super) acknowledges: bool,
    /// Whether the last frame of this read was a `B`.
    pub(super) after_busy: bool,
    pub(super) redirects: Redirects,
}

/// Appends the frame of an entry, or nothing if the entry is stale.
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
    // The key has already been validated.
    let Ok(key) = Key::new(&slot.request.key) else { return };
    match (entry, slot.request.correlation_key()) {
        (Entry::Cancel { .. }, CorrelationKey::Owner(owner)) => {
            ClientFrame::Cancel { owner, key }.encode(out);
        }
        (Entry::Cancel { .. } | Entry::KeepAlive | Entry::Ack, _) => {}
        (Entry::Request { .. }, _) => slot.request.message(key, now).encode(out),
    }
}

impl<R: Reply> SessionState<R> {
    /// Holds acquires back until the server responds to a side-effect-free probe. After a long silence
    /// the connection may be dead, and an acquire sent on it would be indeterminate. Returns how many
    /// leading entries may be sent.
    pub(super) fn probe(&mut self, now: u64) -> usize {
        let Some((position, key)) = self.first_acquire() else { return usize::MAX };
        let others_go_first = self.outbox.entries().take(position).any(|entry| self.is_live(entry));
        if others_go_first || !self.keepalive.probe(now) {
            return position;
        }
        // Neither owner 0 nor token 0 is ever in use.
        let kind = if self.extension { Kind::Place { owner: 0 } } else { Kind::Release { token: 0 } };
        let (index, serial) = self.requests.insert(Request { key, kind, until: u64::MAX }, None);
        self.outbox.push_first(Entry::Request { index, serial });
        1
    }

    /// The outbox position and key of the first unsent acquire.
    fn first_acquire(&self) -> Option<(usize, Arc<str>)> {
        self.outbox.entries().enumerate().find_map(|(position, entry)| match entry {
            Entry::Request { index, .. } if self.is_live(entry) => {
                let slot = self.requests.get(index).filter(|slot| slot.is_acquire())?;
                Some((position, Arc::clone(&slot.request.key)))
            }
            Entry::Request { .. } | Entry::Cancel { .. } | Entry::KeepAlive | Entry::Ack => None,
        })
    }

    /// Records that the first byte of a frame was written.
    pub(super) fn mark_sent(&mut self, entry: Entry, at: u64) {
        let Entry::Request { index, .. } = entry else { return };
        if !self.is_live(entry) {
            return;
        }
        let Some(slot) = self.requests.get_mut(index) else { return };
        let wait_secs = slot.request.wait_secs(at);
        let wire_end = at.saturating_add(u64::from(wait_secs) * SECOND);
        let late = wire_end > slot.request.until.saturating_add(CUTOFF_TOLERANCE);
        let acquire = slot.is_acquire();
        // Only the server knows when the wait of an attach expires.
        let late = late || matches!(slot.request.kind, Kind::Attach { .. });
        let cutoff =
            if acquire && wait_secs > 0 && late && self.extension { Cutoff::Due } else { Cutoff::No };
        let awaited = slot.has_caller();
        slot.state =
            State::Sent(Sent { at, wait_secs, awaited, outstanding: true, cutoff, cancelled: false });
        self.outstanding += 1;
        self.keepalive.pending(at, true);
        if acquire && cutoff == Cutoff::No {
            self.arm(index, at, overdue_at(at, wait_secs));
        }
    }

    /// Handles the expiry of a request's timer.
    pub(super) fn on_timer(&mut self, now: u64, index: usize) {
        let Some(slot) = self.requests.get_mut(index) else { return };
        slot.timer = None;
        let until = slot.request.until;
        if std::mem::take(&mut slot.checks_stall) && now < until {
            if let (Some(sent), Some(reply)) = (slot.sent(), &mut slot.reply) {
                self.keepalive.missed_response(sent.at);
                reply.stalled();
            }
            return self.arm(index, now, until);
        }
        match &mut slot.state {
            State::Queued => self.unsent(index),
            State::Sent(sent) if sent.cutoff == Cutoff::Due => {
                sent.cutoff = Cutoff::Done;
                let (at, wait_secs) = (sent.at, sent.wait_secs);
                self.cancel(index);
                self.arm(index, at, overdue_at(at, wait_secs));
            }
            State::Sent(sent) => {
                let outcome = Outcome::Unanswered { sent_at: sent.at, why: UnansweredReason::Overdue };
                sent.awaited = false;
                slot.notify(outcome);
            }
        }
    }

    /// Turns a sent request into a tombstone, which no caller awaits.
    pub(super) fn make_tombstone(&mut self, index: usize) {
        let Some(slot) = self.requests.get_mut(index) else { return };
        if let State::Sent(sent) = &mut slot.state {
            sent.awaited = false;
        }
        if let Some(timer) = slot.timer.take() {
            self.timers.cancel(timer);
        }
    }

    /// Queues a cancel that removes an acquire from the server's queue.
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

    /// Completes a request that was never sent.
    pub(super) fn unsent(&mut self, index: usize) {
        if let Some(mut slot) = self.take(index) {
            if !slot.has_caller() {
                self.keepalive.abort_probe();
            }
            slot.notify(Outcome::Unsent);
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

    /// Removes a request and cancels its timer.
    pub(super) fn take(&mut self, index: usize) -> Option<Slot<R>> {
        let slot = self.requests.remove(index)?;
        if let Some(timer) = slot.timer {
            self.timers.cancel(timer);
        }
        self.outstanding -= usize::from(slot.sent().is_some_and(|sent| sent.outstanding));
        Some(slot)
    }

    /// Sets or replaces the timer of a request.
    pub(super) fn arm(&mut self, index: usize, now: u64, at: u64) {
        let Some(slot) = self.requests.get_mut(index) else { return };
        if let Some(timer) = slot.timer.take() {
            self.timers.cancel(timer);
        }
        // Express the deadline as whole seconds after a time near `now`, so that each timer list stays
        // ordered.
        let secs = u16::try_from(at.saturating_sub(now).div_ceil(SECOND)).unwrap_or(u16::MAX);
        let secs = secs.min(ticketing_timers::MAX_SECS);
        slot.timer = Some(self.timers.set(at.saturating_sub(u64::from(secs) * SECOND), secs, index));
    }
}

/// When a sent acquire is considered lost.
fn overdue_at(at: u64, wait_secs: u8) -> u64 {
    at.saturating_add(u64::from(u16::from(wait_secs) + RESPONSE_GRACE_SECS) * SECOND)
}

/// Whether the entry's request is still pending.
fn is_live<R>(requests: &PendingRequests<R>, entry: Entry) -> bool {
    match entry {
        Entry::Request { index, serial } | Entry::Cancel { index, serial } => {
            requests.get(index).is_some_and(|slot| slot.serial == serial)
        }
        Entry::KeepAlive | Entry::Ack => true,
    }
}
