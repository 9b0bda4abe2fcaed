//! One connection after its handshake, as a plain value: requests and bytes in,
//! bytes and fates out. No socket, no clock, no task: time is an argument, so a
//! test moves it by hand and sees every rule.
//!
//! Each request has exactly one fate. Which one hangs on a single fact, kept by
//! the outbox: whether a byte of it was handed to the socket. Before that it is
//! free to go elsewhere; after that only a bound answer says anything.

mod answers;
mod book;
mod leadership;
mod ledger;
mod outbox;
mod pulse;
mod request;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use ticketing_protocol::{Decoder, Extensions, ToClient};
use ticketing_timers::Timers;

use crate::connection_error::{At, ConnectionError};
use book::{Book, encode};
use leadership::TurnedAway;
pub(crate) use leadership::{LeaderNotice, Leadership};
use ledger::{Ledger, Sent, State};
use outbox::{Entry, Outbox};
use pulse::Pulse;
use request::Bond;
pub(crate) use request::COUNTED_PER_MILLE;
pub(crate) use request::{Fate, Kind, Reply, Request, Why};

/// One connection after its handshake.
#[derive(Debug)]
pub(crate) struct Session<R> {
    decoder: Decoder<ToClient>,
    book: Book<R>,
}

impl<R: Reply> Session<R> {
    /// A session whose handshake is over.
    pub(crate) fn new(now: u64, extensions: Extensions) -> Self {
        let book = Book {
            ledger: Ledger::new(),
            outbox: Outbox::default(),
            timers: Timers::new(),
            pulse: Pulse::new(now, extensions.has(Extensions::PLACES)),
            extension: extensions.has(Extensions::FIRST),
            owed: 0,
            offered_at: now,
            closing: false,
            notice: None,
            acknowledges: false,
            after_busy: false,
            turned_away: TurnedAway::default(),
        };
        Self { decoder: Decoder::with(extensions), book }
    }

    /// Acknowledges each `L` from now on. The caller must [`learn`](Self::learn) from a notice before it
    /// transmits again: the acknowledgement guarantees that no acquire follows one that names another leader.
    pub(crate) const fn acknowledge_notices(&mut self) {
        self.book.acknowledges = true;
    }

    /// Takes a request in. Nothing is sent before [`Session::transmit`].
    pub(crate) fn submit(&mut self, now: u64, request: Request, mut reply: R) {
        let book = &mut self.book;
        let too_late = book.closing && !matches!(request.kind, Kind::Release { .. });
        if request.until <= now || too_late || book.pulse.is_elsewhere() || book.ledger.clashes(&request) {
            reply.tell(&request, Fate::Unsent);
            return;
        }
        let until = request.until;
        let (index, serial) = book.ledger.insert(request, Some(reply));
        book.arm(index, now, until);
        book.outbox.push(Entry::Request { index, serial });
    }

    /// The caller of this acquire or attach has gone.
    pub(crate) fn give_up(&mut self, owner: u64, key: &str) {
        let bond = Bond::Owner(owner);
        if let Some(index) = self.book.ledger.bound(bond, key, |_| true) {
            self.book.let_go(index);
            self.book.cancel(index);
        } else if let Some(index) = self.book.ledger.queued(bond, key) {
            self.book.drop_unsent(index);
        }
    }

    /// Whether something waits to be written.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.book.outbox.is_empty()
    }

    /// Whether nothing is pending, on either side.
    pub(crate) fn is_idle(&self) -> bool {
        self.book.owed == 0 && self.book.outbox.is_empty()
    }

    /// The next bytes to write; empty: nothing. None of them counts as handed
    /// over before [`Session::wrote`] says so.
    pub(crate) fn transmit(&mut self, now: u64) -> &[u8] {
        self.book.offered_at = now;
        let behind = !self.book.outbox.is_empty();
        if self.book.pulse.sign(now, behind) {
            self.book.outbox.push(Entry::KeepAlive);
        }
        let most = if self.book.pulse.is_quiet(now) { self.book.try_out(now) } else { usize::MAX };
        let Book { ledger, outbox, .. } = &mut self.book;
        outbox.fill(most, |entry, out| encode(ledger, entry, now, out))
    }

    /// The socket took this many of the bytes of the last `transmit`.
    pub(crate) fn wrote(&mut self, bytes: usize) {
        let book = &mut self.book;
        // The time of `transmit`, not of its outcome: a lease must be counted
        // from a moment before the server could have seen the request.
        let at = book.offered_at;
        book.pulse.wrote(at);
        book.outbox.took(bytes);
        while let Some(entry) = book.outbox.pop_gone() {
            book.handed_over(entry, at);
        }
    }

    /// A write failed, and any of the bytes of the last `transmit` may have left.
    pub(crate) fn wrote_perhaps(&mut self) {
        self.wrote(self.book.outbox.unwritten().len());
    }

    /// The socket takes nothing now.
    pub(crate) fn write_blocked(&mut self, now: u64) {
        self.book.pulse.blocked(now);
    }

    /// All that was to be written has left.
    pub(crate) fn write_idle(&mut self) {
        self.book.pulse.unblocked();
    }

    /// Bytes came in.
    ///
    /// # Errors
    /// The reason to give the session up.
    pub(crate) fn read(&mut self, now: u64, bytes: &[u8]) -> Result<(), ConnectionError> {
        let Self { decoder, book } = self;
        let first = !decoder.is_mid_frame() && bytes.first() == Some(&b'\n');
        book.after_busy = false;
        // A frame behind a fatal one counts for nothing.
        let mut outcome = Ok(());
        let read = decoder.feed(bytes, |frame| {
            if outcome.is_ok() {
                outcome = book.answer(frame);
            }
        });
        // Behind a frame: no text begins with LF, and only M and L may have none.
        let last = !decoder.is_mid_frame() && bytes.ends_with(b"\n\n");
        book.pulse.heard(now, first || last);
        book.send_elsewhere(now);
        book.pulse.pending(now, book.owed > 0);
        outcome.and(read.map_err(ConnectionError::Malformed))
    }

    /// Does what is due.
    ///
    /// # Errors
    /// The reason to give the session up.
    pub(crate) fn on_time(&mut self, now: u64) -> Result<(), ConnectionError> {
        while let Some(index) = self.book.timers.pop_due(now) {
            self.book.due(index);
        }
        if self.book.turned_away.is_due(now) {
            self.book.send_elsewhere(now);
            self.book.pulse.pending(now, self.book.owed > 0);
        }
        self.book.pulse.check(now)
    }

    /// When to call [`Session::on_time`] and [`Session::transmit`] next, if nothing happens before.
    pub(crate) fn next_deadline(&self) -> u64 {
        let book = &self.book;
        let timers = book.timers.next_deadline().unwrap_or(u64::MAX);
        timers.min(book.pulse.next_deadline()).min(book.turned_away.next_deadline())
    }

    /// The server's last notice about who leads, if it is new.
    pub(crate) fn take_notice(&mut self) -> Option<LeaderNotice> {
        self.book.notice.take()
    }

    /// Takes note of who leads, which other servers may have said.
    pub(crate) fn learn(&mut self, now: u64, leadership: Leadership) {
        self.book.pulse.learn(now, leadership);
        if leadership == Leadership::Elsewhere {
            self.give_back_unsent();
        }
    }

    /// Gives back every request of which no byte was handed over: they can go elsewhere.
    fn give_back_unsent(&mut self) {
        for entry in self.book.outbox.entries().collect::<Vec<_>>() {
            if let Entry::Request { index, .. } = entry
                && self.book.is_live(entry)
            {
                self.book.unsent(index);
            }
        }
    }

    /// The broker closes: no acquire begins any more, and waiters leave the
    /// queue where the server lets them.
    pub(crate) fn wind_down(&mut self) {
        self.book.closing = true;
        for index in self.book.ledger.indices() {
            let Some(slot) = self.book.ledger.get(index) else { continue };
            match (slot.request.kind, slot.state) {
                (Kind::Release { .. }, _) => {}
                (_, State::Queued) => self.book.unsent(index),
                (_, State::Sent(_)) => self.book.cancel(index),
            }
        }
    }

    /// The connection is over; everyone still waiting is told.
    pub(crate) fn end(&mut self, why: &Arc<At<ConnectionError>>) {
        for index in self.book.ledger.indices() {
            let Some(mut slot) = self.book.take(index) else { continue };
            match slot.state {
                State::Queued => slot.tell(Fate::Unsent),
                State::Sent(Sent { at, awaited: true, .. }) => {
                    let fate = Fate::Unanswered { sent_at: at, why: Why::Lost(Arc::clone(why)) };
                    slot.tell(fate);
                }
                State::Sent(_) => {}
            }
        }
    }
}
