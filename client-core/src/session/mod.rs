//! Sans-IO state machine of one connection after its handshake.
//!
//! Requests and bytes go in; bytes and outcomes come out. Time is an argument, so tests control it.
//!
//! Each request has exactly one outcome, which depends on whether any of its bytes were written to the
//! socket. The outbox tracks this. An unsent request can be rerouted. Once it is sent, only a matching
//! response determines its result.

mod keepalive;
mod leadership;
mod members;
mod outbox;
mod pending;
mod request;
mod responses;
mod state;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use ticketing_protocol::Extensions;
use ticketing_protocol::frame::{Response, ResponseDecoder};
use ticketing_protocol::limits::FRAME_TIMEOUT;
use ticketing_timers::Timers;

use crate::system::clock::{MILLISECOND, nanos};
use crate::types::connection_error::{At, ConnectionError};
use crate::types::holder::Holder;
use keepalive::Keepalive;
pub(crate) use keepalive::Urgency;
use leadership::Redirects;
pub(crate) use leadership::{LeaderNotice, LeaderStatus};
use members::MemberFrames;
pub(crate) use members::{MAX_MEMBERS, MemberList};
use outbox::{Entry, Outbox};
use pending::{Check, PendingRequests, Sent};
use request::CorrelationKey;
pub(crate) use request::USABLE_LEASE_PER_MILLE;
pub(crate) use request::{Kind, Outcome, Reply, Request, UnansweredReason};
use state::{SessionState, encode};

/// A request with a token that has no response after this long causes a probe. A silent connection is replaced
/// 300 ms later, which outlasts a TCP retransmission and still completes the request within a second.
const OVERDUE_AFTER: u64 = 400 * MILLISECOND;

/// One connection after its handshake.
#[derive(Debug)]
pub(crate) struct Session<R> {
    decoder: ResponseDecoder,
    /// When the partly received frame must be complete, or `u64::MAX`.
    frame_deadline: u64,
    state: SessionState<R>,
}

impl<R: Reply> Session<R> {
    /// Creates a session for a connection that has completed its handshake.
    pub(crate) fn new(now: u64, extensions: Extensions) -> Self {
        let state = SessionState {
            requests: PendingRequests::new(),
            outbox: Outbox::default(),
            timers: Timers::new(),
            keepalive: Keepalive::new(now, extensions),
            extension: extensions.has(Extensions::FIRST),
            outstanding: 0,
            probes: 0,
            has_overdue: false,
            offered_at: now,
            closing: false,
            notice: None,
            has_no_leader: false,
            acknowledges: false,
            after_rejection: false,
            redirects: Redirects::default(),
            members: MemberFrames::default(),
            revoked: Vec::new(),
            holder: None,
        };
        Self { decoder: ResponseDecoder::with(extensions), frame_deadline: u64::MAX, state }
    }

    /// Enables acknowledgement of each `L`.
    ///
    /// The caller must apply a notice with [`set_leadership`](Self::set_leadership) before it transmits
    /// again: acknowledging a notice that names another leader guarantees that no acquire follows.
    pub(crate) const fn acknowledge_notices(&mut self) {
        self.state.acknowledges = true;
    }

    /// Queues a request. Nothing is sent before [`Session::transmit`].
    pub(crate) fn submit(&mut self, now: u64, request: Request, mut reply: R) {
        let state = &mut self.state;
        let rejected = state.closing
            && !matches!(
                request.kind,
                Kind::Release { .. }
                    | Kind::DeferRelease { .. }
                    | Kind::Renew { .. }
                    | Kind::Verify { .. }
                    | Kind::Adopt { .. }
            );
        if request.until <= now
            || rejected
            || state.keepalive.is_elsewhere()
            || state.requests.conflicts(&request)
        {
            reply.notify(&request, Outcome::Unsent);
            return;
        }
        let (until, kind) = (request.until, request.kind);
        let (index, serial) = state.requests.insert(request, Some(reply));
        let overdue_at = now.saturating_add(OVERDUE_AFTER);
        if kind.has_token()
            && overdue_at < until
            && let Some(slot) = state.requests.get_mut(index)
        {
            slot.check = Check::Overdue;
            // A zero duration selects a timer list without later deadlines, so the timer is appended.
            state.arm(index, overdue_at, overdue_at);
        } else {
            state.arm(index, now, until);
        }
        state.outbox.push(Entry::Request { index, serial });
        if matches!(kind, Kind::Attach { .. }) {
            state.extend_wait(index, true);
        }
    }

    /// Cancels an acquire, attach or observation whose caller has gone away.
    pub(crate) fn abandon(&mut self, owner: u64, key: &str) {
        let correlation_key = CorrelationKey::Owner(owner);
        if let Some(index) = self.state.requests.find_sent(correlation_key, key, |_| true) {
            self.state.make_tombstone(index);
            self.state.cancel(index);
        } else if let Some(index) = self.state.requests.queued(correlation_key, key) {
            self.state.drop_unsent(index);
        }
    }

    /// Ends the wait of a sent acquire or attach early, if the server can cancel it.
    pub(crate) fn withdraw(&mut self, owner: u64, key: &str) {
        let index = self.state.requests.find_sent(CorrelationKey::Owner(owner), key, |_| true);
        if let Some(index) = index.filter(|_| self.state.extension) {
            self.state.cut_off(index);
        }
    }

    /// Whether the server is overdue with a response or a keep-alive, so that other sessions are preferable.
    pub(crate) fn is_stalled(&self, now: u64) -> bool {
        self.state.keepalive.is_stalled(now)
    }

    /// During an outage, returns when the server missed a keep-alive, or `now` if it reports that there is no leader.
    /// A slow response is not an outage, because a healthy server is also slow while thousands of waiters leave a queue.
    pub(crate) fn outage_start(&self, now: u64) -> Option<u64> {
        // Version 1 does not require a server to update its leader notice.
        let has_no_leader = self.state.has_no_leader && self.state.extension;
        self.state.keepalive.keep_alive_missed_at(now).or(has_no_leader.then_some(now))
    }

    /// Whether a request with a token has become overdue since the last call.
    pub(crate) fn take_overdue(&mut self) -> bool {
        std::mem::take(&mut self.state.has_overdue)
    }

    /// Sends a probe, unless one is pending. Without a response, the session becomes [silent](Self::is_silent).
    pub(crate) fn probe(&mut self, now: u64, urgency: Urgency) {
        let state = &mut self.state;
        // A closing client soon abandons its releases.
        if state.keepalive.expect_response(now, if state.closing { Urgency::Urgent } else { urgency }) {
            state.probes += 1;
            state.outbox.push_first(Entry::Probe);
        }
    }

    /// Whether a probe is overdue, so that the connection may be dead.
    pub(crate) fn is_silent(&self) -> bool {
        self.state.keepalive.is_silent()
    }

    /// Whether the outbox has anything to write.
    pub(crate) fn has_unsent(&self) -> bool {
        !self.state.outbox.is_empty()
    }

    /// Whether more than one request is queued or awaits its response.
    pub(crate) fn has_concurrent_requests(&self) -> bool {
        self.state.requests.len() > 1
    }

    /// Whether there is nothing to write and no outstanding response.
    pub(crate) fn is_idle(&self) -> bool {
        self.state.outstanding == 0 && self.state.outbox.is_empty()
    }

    /// Returns the next bytes to write, if any. They count as sent only after [`Session::wrote`].
    pub(crate) fn transmit(&mut self, now: u64) -> &[u8] {
        self.state.offered_at = now;
        let has_queued = !self.state.outbox.is_empty();
        if self.state.keepalive.should_send(now, has_queued) {
            self.state.outbox.push(Entry::KeepAlive);
        }
        let max_entries =
            if self.state.keepalive.needs_probe(now) { self.state.probe(now) } else { usize::MAX };
        let SessionState { requests, outbox, .. } = &mut self.state;
        outbox.fill(max_entries, |entry, out| encode(requests, entry, now, out))
    }

    /// Records that the socket accepted this many bytes of the last `transmit`.
    pub(crate) fn wrote(&mut self, bytes: usize) {
        let state = &mut self.state;
        // Use the time of `transmit`, not of the completed write: a lease must be measured from before
        // the server could have seen the request.
        let at = state.offered_at;
        state.keepalive.wrote(at);
        state.outbox.advance(bytes);
        while let Some(entry) = state.outbox.pop_written() {
            state.mark_sent(entry, at);
        }
    }

    /// Records a failed write that may have sent any bytes of the last `transmit`.
    pub(crate) fn maybe_wrote(&mut self) {
        self.wrote(self.state.outbox.unwritten().len());
    }

    /// Records that the write would block.
    pub(crate) fn write_blocked(&mut self, now: u64) {
        self.state.keepalive.blocked(now);
    }

    /// Records that everything has been written and flushed.
    pub(crate) fn write_idle(&mut self) {
        self.state.keepalive.unblocked();
    }

    /// Processes received bytes.
    ///
    /// # Errors
    /// A fatal error; the session must be closed.
    pub(crate) fn read(&mut self, now: u64, bytes: &[u8]) -> Result<(), ConnectionError> {
        let Self { decoder, frame_deadline, state } = self;
        let first = !decoder.is_mid_frame() && bytes.first() == Some(&b'\n');
        state.after_rejection = false;
        // Frames after a fatal one are ignored.
        let mut outcome = Ok(());
        let read = decoder.feed(bytes, |frame| {
            *frame_deadline = u64::MAX;
            if outcome.is_ok() {
                outcome = state.handle_frame(frame);
            }
        });
        if decoder.is_mid_frame() {
            *frame_deadline = now.saturating_add(nanos(FRAME_TIMEOUT)).min(*frame_deadline);
        } else {
            *frame_deadline = u64::MAX;
        }
        // Detect a keep-alive after a frame: no text field starts with LF, and only M, L, Q and Z may be empty.
        let last = !decoder.is_mid_frame() && bytes.ends_with(b"\n\n");
        state.keepalive.on_read(now, first || last);
        state.redirect_outstanding(now);
        state.keepalive.pending(now, state.outstanding > 0);
        outcome.and(read.map_err(ConnectionError::Malformed))
    }

    /// Processes bytes that arrive after [`Session::end`], and reports each acquire that they reject, with its owner.
    /// Returns `false` if they are malformed.
    pub(crate) fn read_late(&mut self, bytes: &[u8], mut rejected: impl FnMut(u64, Outcome)) -> bool {
        let holder = &mut self.state.holder;
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "no other frame is acted on after the session's end"
        )]
        let report = |frame: Response<'_>| match frame {
            Response::Holder(report) => *holder = Some(Holder::new(report)),
            Response::TimedOut { owner, .. } => {
                rejected(owner, Outcome::TimedOut(holder.take_if(|holder| holder.is_for(owner))));
            }
            Response::Busy { owner, .. } => rejected(owner, Outcome::Busy),
            Response::Rejected { op: b'A' | b'S', code, id, .. } => rejected(id, Outcome::Rejected(code)),
            _ => {}
        };
        self.decoder.feed(bytes, report).is_ok()
    }

    /// Whether a caller waits for the response to an acquire that was sent.
    pub(crate) fn awaits_acquire(&self) -> bool {
        let requests = &self.state.requests;
        let mut slots = requests.indices().into_iter().filter_map(|index| requests.get(index));
        !self.state.closing
            && slots.any(|slot| slot.is_acquire() && slot.sent.is_some_and(|sent| sent.awaited))
    }

    /// Fires expired timers.
    ///
    /// # Errors
    /// A fatal error; the session must be closed.
    pub(crate) fn handle_timeout(&mut self, now: u64) -> Result<(), ConnectionError> {
        while let Some(index) = self.state.timers.pop_due(now) {
            self.state.on_timer(now, index);
        }
        if self.state.redirects.is_due(now) {
            self.state.redirect_outstanding(now);
            self.state.keepalive.pending(now, self.state.outstanding > 0);
        }
        if self.frame_deadline <= now {
            return Err(ConnectionError::FrameTimeout);
        }
        self.state.keepalive.check(now)
    }

    /// The latest time at which to call [`Session::handle_timeout`] and [`Session::transmit`] again.
    pub(crate) fn next_deadline(&self) -> u64 {
        let state = &self.state;
        let timers = state.timers.next_deadline().unwrap_or(u64::MAX);
        timers
            .min(self.frame_deadline)
            .min(state.keepalive.next_deadline())
            .min(state.redirects.next_deadline())
    }

    /// Takes the server's latest leader notice, if there is a new one.
    pub(crate) fn take_notice(&mut self) -> Option<LeaderNotice> {
        self.state.notice.take()
    }

    /// Takes the server's latest complete member list, if there is a new one.
    pub(crate) const fn take_members(&mut self) -> Option<MemberList> {
        self.state.members.complete.take()
    }

    /// Takes the tokens of the grants that the server has reported as revoked. They may belong to any client.
    pub(crate) fn take_revoked(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.state.revoked)
    }

    /// Applies a leadership change, which may originate from another server's notice.
    pub(crate) fn set_leadership(&mut self, now: u64, leadership: LeaderStatus) {
        self.state.keepalive.set_leadership(now, leadership);
        if leadership == LeaderStatus::Elsewhere {
            self.return_unsent();
        }
    }

    /// Completes every unsent request as `Unsent`, so that its caller can reroute it.
    fn return_unsent(&mut self) {
        for entry in self.state.outbox.entries().collect::<Vec<_>>() {
            if let Entry::Request { index, .. } = entry
                && self.state.requests.is_live(entry)
            {
                self.state.unsent(index);
            }
        }
    }

    /// Starts a graceful shutdown: rejects new acquires, and cancels waiters if the server supports it.
    pub(crate) fn drain(&mut self) {
        self.state.closing = true;
        for index in self.state.requests.indices() {
            let Some(slot) = self.state.requests.get(index) else { continue };
            match (slot.request.kind, slot.sent) {
                (
                    Kind::Release { .. }
                    | Kind::DeferRelease { .. }
                    | Kind::Renew { .. }
                    | Kind::Adopt { .. },
                    _,
                ) => {}
                (_, None) => self.state.unsent(index),
                (_, Some(_)) => self.state.cancel(index),
            }
        }
    }

    /// Completes all pending requests after the connection has closed.
    pub(crate) fn end(&mut self, why: &Arc<At<ConnectionError>>) {
        for index in self.state.requests.indices() {
            let Some(mut slot) = self.state.take(index) else { continue };
            match slot.sent {
                None => slot.notify(Outcome::Unsent),
                Some(Sent { at, awaited: true, .. }) => {
                    // The server is reachable, but the caller cannot verify on a closed client.
                    if self.state.closing && matches!(why.what, ConnectionError::Replaced) {
                        slot.reply.iter_mut().for_each(|reply| reply.orphaned(&slot.request));
                    }
                    let outcome =
                        Outcome::Unanswered { sent_at: at, why: UnansweredReason::Lost(Arc::clone(why)) };
                    slot.notify(outcome);
                }
                Some(_) => slot.reply.iter_mut().for_each(|reply| reply.orphaned(&slot.request)),
            }
        }
    }
}
