//! One connection after its handshake, as a plain value: requests and bytes in,
//! bytes and fates out. No socket, no clock, no task: time is an argument, so a
//! test moves it by hand and sees every rule.
//!
//! Each request has exactly one fate. Which one hangs on a single fact, kept by
//! the outbox: whether a byte of it was handed to the socket. Before that it is
//! free to go elsewhere; after that only a bound answer says anything.

mod keepalive;
mod leadership;
mod outbox;
mod pending;
mod request;
mod responses;
mod state;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use ticketing_protocol::{Decoder, Extensions, ToClient};
use ticketing_timers::Timers;

use crate::connection_error::{At, ConnectionError};
use keepalive::Keepalive;
use leadership::Redirects;
pub(crate) use leadership::{LeaderNotice, Leadership};
use outbox::{Entry, Outbox};
use pending::{PendingRequests, Sent, State};
use request::CorrelationKey;
pub(crate) use request::USABLE_LEASE_PER_MILLE;
pub(crate) use request::{Kind, Outcome, Reply, Request, UnansweredReason};
use state::{SessionState, encode};

/// One connection after its handshake.
#[derive(Debug)]
pub(crate) struct Session<R> {
    decoder: Decoder<ToClient>,
    state: SessionState<R>,
}

impl<R: Reply> Session<R> {
    /// A session whose handshake is over.
    pub(crate) fn new(now: u64, extensions: Extensions) -> Self {
        let state = SessionState {
            requests: PendingRequests::new(),
            outbox: Outbox::default(),
            timers: Timers::new(),
            keepalive: Keepalive::new(now, extensions.has(Extensions::PLACES)),
            extension: extensions.has(Extensions::FIRST),
            owed: 0,
            offered_at: now,
            closing: false,
            notice: None,
            acknowledges: false,
            after_busy: false,
            redirects: Redirects::default(),
        };
        Self { decoder: Decoder::with(extensions), state }
    }

    /// Acknowledges each `L` from now on. The caller must [`learn`](Self::learn) from a notice before it
    /// transmits again: the acknowledgement guarantees that no acquire follows one that names another leader.
    pub(crate) const fn acknowledge_notices(&mut self) {
        self.state.acknowledges = true;
    }

    /// Takes a request in. Nothing is sent before [`Session::transmit`].
    pub(crate) fn submit(&mut self, now: u64, request: Request, mut reply: R) {
        let state = &mut self.state;
        let too_late = state.closing && !matches!(request.kind, Kind::Release { .. });
        if request.until <= now
            || too_late
            || state.keepalive.is_elsewhere()
            || state.requests.clashes(&request)
        {
            reply.tell(&request, Outcome::Unsent);
            return;
        }
        let until = request.until;
        let (index, serial) = state.requests.insert(request, Some(reply));
        state.arm(index, now, until);
        state.outbox.push(Entry::Request { index, serial });
    }

    /// The caller of this acquire or attach has gone.
    pub(crate) fn abandon(&mut self, owner: u64, key: &str) {
        let correlation_key = CorrelationKey::Owner(owner);
        if let Some(index) = self.state.requests.bound(correlation_key, key, |_| true) {
            self.state.discard(index);
            self.state.cancel(index);
        } else if let Some(index) = self.state.requests.queued(correlation_key, key) {
            self.state.drop_unsent(index);
        }
    }

    /// Whether something waits to be written.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.state.outbox.is_empty()
    }

    /// Whether nothing is pending, on either side.
    pub(crate) fn is_idle(&self) -> bool {
        self.state.owed == 0 && self.state.outbox.is_empty()
    }

    /// The next bytes to write; empty: nothing. None of them counts as handed
    /// over before [`Session::wrote`] says so.
    pub(crate) fn transmit(&mut self, now: u64) -> &[u8] {
        self.state.offered_at = now;
        let behind = !self.state.outbox.is_empty();
        if self.state.keepalive.sign(now, behind) {
            self.state.outbox.push(Entry::KeepAlive);
        }
        let most = if self.state.keepalive.is_quiet(now) { self.state.probe(now) } else { usize::MAX };
        let SessionState { requests, outbox, .. } = &mut self.state;
        outbox.fill(most, |entry, out| encode(requests, entry, now, out))
    }

    /// The socket took this many of the bytes of the last `transmit`.
    pub(crate) fn wrote(&mut self, bytes: usize) {
        let state = &mut self.state;
        // The time of `transmit`, not of its outcome: a lease must be counted
        // from a moment before the server could have seen the request.
        let at = state.offered_at;
        state.keepalive.wrote(at);
        state.outbox.took(bytes);
        while let Some(entry) = state.outbox.pop_written() {
            state.handed_over(entry, at);
        }
    }

    /// A write failed, and any of the bytes of the last `transmit` may have left.
    pub(crate) fn maybe_wrote(&mut self) {
        self.wrote(self.state.outbox.unwritten().len());
    }

    /// The socket takes nothing now.
    pub(crate) fn write_blocked(&mut self, now: u64) {
        self.state.keepalive.blocked(now);
    }

    /// All that was to be written has left.
    pub(crate) fn write_idle(&mut self) {
        self.state.keepalive.unblocked();
    }

    /// Bytes came in.
    ///
    /// # Errors
    /// The reason to give the session up.
    pub(crate) fn read(&mut self, now: u64, bytes: &[u8]) -> Result<(), ConnectionError> {
        let Self { decoder, state } = self;
        let first = !decoder.is_mid_frame() && bytes.first() == Some(&b'\n');
        state.after_busy = false;
        // A frame behind a fatal one counts for nothing.
        let mut outcome = Ok(());
        let read = decoder.feed(bytes, |frame| {
            if outcome.is_ok() {
                outcome = state.answer(frame);
            }
        });
        // Behind a frame: no text begins with LF, and only M and L may have none.
        let last = !decoder.is_mid_frame() && bytes.ends_with(b"\n\n");
        state.keepalive.heard(now, first || last);
        state.redirect_unsent(now);
        state.keepalive.pending(now, state.owed > 0);
        outcome.and(read.map_err(ConnectionError::Malformed))
    }

    /// Does what is due.
    ///
    /// # Errors
    /// The reason to give the session up.
    pub(crate) fn handle_timeout(&mut self, now: u64) -> Result<(), ConnectionError> {
        while let Some(index) = self.state.timers.pop_due(now) {
            self.state.due(index);
        }
        if self.state.redirects.is_due(now) {
            self.state.redirect_unsent(now);
            self.state.keepalive.pending(now, self.state.owed > 0);
        }
        self.state.keepalive.check(now)
    }

    /// When to call [`Session::handle_timeout`] and [`Session::transmit`] next, if nothing happens before.
    pub(crate) fn next_deadline(&self) -> u64 {
        let state = &self.state;
        let timers = state.timers.next_deadline().unwrap_or(u64::MAX);
        timers.min(state.keepalive.next_deadline()).min(state.redirects.next_deadline())
    }

    /// The server's last notice about who leads, if it is new.
    pub(crate) fn take_notice(&mut self) -> Option<LeaderNotice> {
        self.state.notice.take()
    }

    /// Takes note of who leads, which other servers may have said.
    pub(crate) fn learn(&mut self, now: u64, leadership: Leadership) {
        self.state.keepalive.learn(now, leadership);
        if leadership == Leadership::Elsewhere {
            self.give_back_unsent();
        }
    }

    /// Gives back every request of which no byte was handed over: they can go elsewhere.
    fn give_back_unsent(&mut self) {
        for entry in self.state.outbox.entries().collect::<Vec<_>>() {
            if let Entry::Request { index, .. } = entry
                && self.state.is_live(entry)
            {
                self.state.unsent(index);
            }
        }
    }

    /// The broker closes: no acquire begins any more, and waiters leave the
    /// queue where the server lets them.
    pub(crate) fn drain(&mut self) {
        self.state.closing = true;
        for index in self.state.requests.indices() {
            let Some(slot) = self.state.requests.get(index) else { continue };
            match (slot.request.kind, slot.state) {
                (Kind::Release { .. }, _) => {}
                (_, State::Queued) => self.state.unsent(index),
                (_, State::Sent(_)) => self.state.cancel(index),
            }
        }
    }

    /// The connection is over; everyone still waiting is told.
    pub(crate) fn end(&mut self, why: &Arc<At<ConnectionError>>) {
        for index in self.state.requests.indices() {
            let Some(mut slot) = self.state.take(index) else { continue };
            match slot.state {
                State::Queued => slot.tell(Outcome::Unsent),
                State::Sent(Sent { at, awaited: true, .. }) => {
                    let outcome =
                        Outcome::Unanswered { sent_at: at, why: UnansweredReason::Lost(Arc::clone(why)) };
                    slot.tell(outcome);
                }
                State::Sent(_) => {}
            }
        }
    }
}
