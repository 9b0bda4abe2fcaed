//! The lifecycle of a session's requests, from submission to outcome.

use std::sync::Arc;

use ticketing_protocol::handshake::ACK_KEY;
use ticketing_protocol::{Key, frame};
use ticketing_timers::Timers;

use super::keepalive::Keepalive;
use super::leadership::{LeaderNotice, Redirects};
use super::members::MemberFrames;
use super::outbox::{Entry, Outbox};
use super::pending::{Check, Cutoff, PendingRequests, Sent, Slot};
use super::request::{CorrelationKey, Kind, Outcome, Reply, Request, UnansweredReason};
use crate::system::clock::{MILLISECOND, SECOND};
use crate::types::holder::Holder;

/// How long after its wait an unanswered acquire is considered lost.
const RESPONSE_GRACE: u64 = 5 * SECOND;

/// A request with a token that has been overdue for this long is also sent on another connection.
const STALL_AFTER: u64 = 600 * MILLISECOND;

/// How often the wait of an `S` acquire is extended. Each extension asks for up to 255 s, so several can be
/// missed. It also bounds the drift margin of the grant, which is measured from the last one.
const EXTEND_INTERVAL: u64 = 60 * SECOND;

/// How far the wait on the wire may exceed the caller's deadline without needing a cancel.
const CUTOFF_TOLERANCE: u64 = 100 * MILLISECOND;

/// A response waits for earlier commits of its key, so probes use one that applications are unlikely to lock.
pub(super) const PROBE_KEY: &str = "?";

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
    /// Number of unanswered probe entries. They are not outstanding, so they start no timeout.
    pub(super) probes: usize,
    /// A request with a token has become overdue.
    pub(super) has_overdue: bool,
    /// The time of the last `transmit`.
    pub(super) offered_at: u64,
    /// The client is closing, and only renewals, releases and the verifies that precede them are accepted.
    pub(super) closing: bool,
    /// The latest leader notice, until it is taken.
    pub(super) notice: Option<LeaderNotice>,
    /// Whether the latest leader notice has no address.
    pub(super) has_no_leader: bool,
    /// Whether each `L` is acknowledged.
    pub(super) acknowledges: bool,
    /// Whether the last frame of this read was a `B` or `F` that a non-leader follows with its own `M`.
    pub(super) after_rejection: bool,
    /// The holder report in the last frame, which belongs to the next one.
    pub(super) holder: Option<Box<Holder>>,
    pub(super) redirects: Redirects,
    pub(super) members: MemberFrames,
    /// The tokens of revocation notices, until they are taken.
    pub(super) revoked: Vec<u64>,
}

/// Appends the frame of an entry, or nothing if the entry is stale.
pub(super) fn encode<R>(requests: &PendingRequests<R>, entry: Entry, now: u64, out: &mut Vec<u8>) {
    let (index, serial) = match entry {
        Entry::Request { index, serial } | Entry::Cancel { index, serial } => (index, serial),
        Entry::KeepAlive => return out.push(b'\n'),
        Entry::Probe => {
            if let Ok(key) = Key::new(PROBE_KEY) {
                frame::Request::Place { owner: 0, key }.encode(out);
            }
            return;
        }
        Entry::Ack => {
            if let Ok(key) = Key::new(ACK_KEY) {
                frame::Request::Cancel { owner: 0, key }.encode(out);
            }
            return;
        }
    };
    let Some(slot) = requests.get(index).filter(|slot| slot.serial == serial) else { return };
    // The key has already been validated.
    let Ok(key) = Key::new(&slot.request.key) else { return };
    match (entry, slot.request.correlation_key()) {
        (Entry::Cancel { .. }, CorrelationKey::Owner(owner)) => {
            frame::Request::Cancel { owner, key }.encode(out);
        }
        (Entry::Cancel { .. } | Entry::KeepAlive | Entry::Ack | Entry::Probe, _) => {}
        (Entry::Request { .. }, _) => {
            if let Some(frame) = slot.request.frame(key, now) {
                frame.encode(out);
            }
        }
    }
}

impl<R: Reply> SessionState<R> {
    /// Holds acquires back until the server responds to a side-effect-free probe. After a long silence
    /// the connection may be dead, and an acquire sent on it would be indeterminate. Returns how many
    /// leading entries may be sent.
    pub(super) fn probe(&mut self, now: u64) -> usize {
        let Some((position, key)) = self.first_acquire() else { return usize::MAX };
        let others_go_first = self.outbox.entries().take(position).any(|entry| self.requests.is_live(entry));
        if others_go_first || !self.keepalive.probe(now) {
            return position;
        }
        // Neither owner 0 nor token 0 is ever in use.
        let kind = if self.extension { Kind::Place { owner: 0 } } else { Kind::Release { token: 0 } };
        let (index, serial) = self.requests.insert(Request::new(key, kind, u64::MAX), None);
        self.outbox.push_first(Entry::Request { index, serial });
        1
    }

    /// The outbox position and key of the first unsent acquire.
    fn first_acquire(&self) -> Option<(usize, Arc<str>)> {
        self.outbox.entries().enumerate().find_map(|(position, entry)| match entry {
            Entry::Request { index, .. } if self.requests.is_live(entry) => {
                let slot = self.requests.get(index).filter(|slot| slot.is_acquire())?;
                Some((position, Arc::clone(&slot.request.key)))
            }
            Entry::Request { .. } | Entry::Cancel { .. } | Entry::KeepAlive | Entry::Ack | Entry::Probe => {
                None
            }
        })
    }

    /// Records that the first byte of a frame was written.
    pub(super) fn mark_sent(&mut self, entry: Entry, at: u64) {
        let Entry::Request { index, .. } = entry else { return };
        if !self.requests.is_live(entry) {
            return;
        }
        let Some(slot) = self.requests.get_mut(index) else { return };
        let wait_secs = slot.request.wait_secs(at);
        let wait_ends_at = at.saturating_add(u64::from(wait_secs) * SECOND);
        let (kind, until, acquire) = (slot.request.kind, slot.request.until, slot.is_acquire());
        let is_extensible = kind.extensible().is_some();
        // Only the server knows when the wait of an attach expires.
        let late = wait_ends_at > until.saturating_add(CUTOFF_TOLERANCE)
            || is_extensible
            || matches!(kind, Kind::Attach { .. });
        let cutoff = if kind.can_queue() && wait_secs > 0 && late && self.extension {
            Cutoff::Due
        } else {
            Cutoff::No
        };
        slot.sent = Some(Sent {
            at,
            origin: at,
            wait_ends_at,
            awaited: slot.has_caller(),
            outstanding: true,
            cutoff,
            cancelled: false,
        });
        self.outstanding += 1;
        self.keepalive.pending(at, true);
        if acquire && cutoff == Cutoff::No {
            self.arm(index, at, overdue_at(wait_ends_at));
        } else if is_extensible {
            self.arm(index, at, at.saturating_add(EXTEND_INTERVAL).min(until));
        }
    }

    /// Queues an extension of the wait of an `S` acquire, unless one is pending. After an attach (`has_moved`),
    /// it is always sent and repeats the limit: the last change may not have been logged, and a pending
    /// extension precedes the attach.
    pub(super) fn extend_wait(&mut self, index: usize, has_moved: bool) {
        let Some(Slot { request, .. }) = self.requests.get(index) else { return };
        let Some((owner, limit)) = request.kind.extensible() else { return };
        if !has_moved && self.requests.has_own(CorrelationKey::Extend(owner)) {
            return;
        }
        let limit = if has_moved && limit > 1 { limit } else { 0 };
        let kind = Kind::Extend { owner, wait_secs: u8::MAX, limit };
        let extension = Request::new(Arc::clone(&request.key), kind, request.until);
        let (index, serial) = self.requests.insert(extension, None);
        self.outbox.push(Entry::Request { index, serial });
    }

    /// Handles the expiry of a request's timer.
    pub(super) fn on_timer(&mut self, now: u64, index: usize) {
        let Some(slot) = self.requests.get_mut(index) else { return };
        slot.timer = None;
        let until = slot.request.until;
        let check = std::mem::replace(&mut slot.check, Check::Deadline);
        if check == Check::Overdue && now < until {
            slot.check = Check::Stall;
            self.has_overdue = true;
            return self.arm(index, now, now.saturating_add(STALL_AFTER).min(until));
        }
        if check == Check::Stall && now < until {
            if let (Some(sent), Some(reply)) = (slot.sent, &mut slot.reply) {
                self.keepalive.missed_response(sent.at);
                reply.stalled();
            }
            return self.arm(index, now, until);
        }
        match &mut slot.sent {
            None => self.unsent(index),
            Some(sent) if sent.cutoff == Cutoff::Due && now >= until => self.cut_off(index),
            Some(sent) if sent.cutoff == Cutoff::Due && now < overdue_at(sent.wait_ends_at) => {
                let next = now.saturating_add(EXTEND_INTERVAL).min(overdue_at(sent.wait_ends_at));
                self.extend_wait(index, false);
                self.arm(index, now, next.min(until));
            }
            Some(sent) => {
                let outcome = Outcome::Unanswered { sent_at: sent.at, why: UnansweredReason::Overdue };
                sent.awaited = false;
                slot.notify(outcome);
            }
        }
    }

    /// Cancels a waiter, whose outcome is then a timeout or a grant that was already decided.
    pub(super) fn cut_off(&mut self, index: usize) {
        let Some(sent) = self.requests.get_mut(index).and_then(|slot| slot.sent.as_mut()) else {
            return;
        };
        sent.cutoff = Cutoff::Done;
        let (origin, overdue_at) = (sent.origin, overdue_at(sent.wait_ends_at));
        self.cancel(index);
        self.arm(index, origin, overdue_at);
    }

    /// Turns a sent request into a tombstone, which no caller awaits.
    pub(super) fn make_tombstone(&mut self, index: usize) {
        let Some(slot) = self.requests.get_mut(index) else { return };
        if let Some(sent) = &mut slot.sent {
            sent.awaited = false;
        }
        if let Some(timer) = slot.timer.take() {
            self.timers.cancel(timer);
        }
    }

    /// Queues a cancel that removes an acquire from the server's queue, or ends a long poll.
    pub(super) fn cancel(&mut self, index: usize) {
        let Some(slot) = self.requests.get_mut(index) else { return };
        let waits = slot.request.kind.can_queue() || matches!(slot.request.kind, Kind::Observe { .. });
        if let Some(sent) = &mut slot.sent
            && self.extension
            && waits
            && !sent.cancelled
        {
            sent.cancelled = true;
            self.outbox.push(Entry::Cancel { index, serial: slot.serial });
        }
    }

    /// Completes a request that was never sent.
    pub(super) fn unsent(&mut self, index: usize) {
        if let Some(mut slot) = self.take(index) {
            if !slot.has_caller() && !matches!(slot.request.kind, Kind::Extend { .. }) {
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
        self.outbox.note_stale(|entry| self.requests.is_live(entry));
    }

    /// Removes a request and cancels its timer.
    #[inline]
    pub(super) fn take(&mut self, index: usize) -> Option<Slot<R>> {
        let slot = self.requests.get(index)?;
        if let Some(timer) = slot.timer {
            self.timers.cancel(timer);
        }
        self.outstanding -= usize::from(slot.sent.is_some_and(|sent| sent.outstanding));
        self.requests.remove(index)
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
const fn overdue_at(wait_ends_at: u64) -> u64 {
    wait_ends_at.saturating_add(RESPONSE_GRACE)
}
