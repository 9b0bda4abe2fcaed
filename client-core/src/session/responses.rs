//! Matches server frames to pending requests.

use ticketing_protocol::frame::Response;
use ticketing_protocol::{Key, RejectCode};

use super::leadership::{LeaderNotice, Redirects};
use super::outbox::Entry;
use super::pending::{Cutoff, Sent};
use super::request::CorrelationKey::{Owner, Token};
use super::request::{CorrelationKey, Kind, Outcome, Reply, Request, UnansweredReason};
use super::state::{PROBE_KEY, SessionState};
use crate::types::connection_error::ConnectionError;
use crate::types::holder::Holder;
use crate::types::key_status::{KeyStatus, Leader};
use crate::types::share::Share;

const fn any(_: Kind) -> bool {
    true
}

const fn is_renewal(kind: Kind) -> bool {
    matches!(kind, Kind::Renew { .. })
}

impl<R: Reply> SessionState<R> {
    /// # Errors
    /// A fatal error; the session must be closed.
    pub(super) fn handle_frame(&mut self, frame: Response<'_>) -> Result<(), ConnectionError> {
        let after_rejection = std::mem::take(&mut self.after_rejection);
        let holder = self.holder.take();
        let timed_out = |owner| Outcome::TimedOut(holder.filter(|holder| holder.is_for(owner)));
        match frame {
            Response::Granted { token, owner, key } => self.granted(token, owner, 0, None, key),
            Response::GrantedUntil { token, owner, ends_ms, key } => {
                self.granted(token, owner, ends_ms, None, key)
            }
            Response::TimedOut { owner, key } => {
                self.complete(Owner(owner), key, "T", Kind::can_queue, |_, _| timed_out(owner))
            }
            Response::Busy { owner, key } => {
                self.after_rejection = true;
                self.complete(Owner(owner), key, "B", any, |_, sent| {
                    // The client cancelled this waiter at its deadline, so report a timeout.
                    if sent.cutoff == Cutoff::Done { timed_out(owner) } else { Outcome::Busy }
                })
            }
            Response::Released { token, key } => {
                let releases = |kind| matches!(kind, Kind::Release { .. });
                self.complete(Token(token), key, "R", releases, |_, _| Outcome::Released)
            }
            Response::ReleaseDeferred { token, delay_ms, key } => {
                let defers = |kind| matches!(kind, Kind::DeferRelease { .. });
                self.complete(Token(token), key, "H", defers, |_, _| Outcome::ReleaseDeferred(delay_ms))
            }
            Response::Adopted { lease: lease_secs, token, owner, key } => {
                let adopts = |kind| matches!(kind, Kind::Adopt { .. });
                self.complete(Owner(owner), key, "I", adopts, |_, _| Outcome::Adopted { token, lease_secs })
            }
            Response::NotHeld { token, key } => {
                self.complete(Token(token), key, "N", any, |_, _| Outcome::NotHeld)
            }
            Response::Place { owner: 0, key, .. } if self.probes > 0 && key.as_str() == PROBE_KEY => {
                self.probes -= 1;
                Ok(())
            }
            Response::Place { owner, place, waiters, key } => {
                let outcome = Outcome::Place { place, waiters };
                self.complete(CorrelationKey::Place(owner), key, "P", any, |_, _| outcome)
            }
            Response::Moved { address } => {
                self.redirects.count += usize::from(!after_rejection);
                self.redirects.has_new = true;
                self.has_no_leader = address.is_empty();
                self.notice = Some(LeaderNotice::Moved(address.into()));
                Ok(())
            }
            Response::Leader { address } => {
                self.has_no_leader = address.is_empty();
                self.notice = Some(LeaderNotice::Leader(address.into()));
                if self.acknowledges {
                    self.outbox.push(Entry::Ack);
                }
                Ok(())
            }
            Response::Error { reason } => Err(ConnectionError::refused(reason)),
            Response::Elsewhere { owner, key } => {
                self.complete(Owner(owner), key, "W", Kind::is_acquire, |_, _| Outcome::Elsewhere)
            }
            Response::Unknown { owner, key } => {
                let attaches = |kind| matches!(kind, Kind::Attach { .. });
                self.complete(Owner(owner), key, "U", attaches, |_, _| Outcome::Unknown)
            }
            Response::Renewed { token, ends_ms, key } => self.renewed(token, ends_ms, key),
            Response::ShareGranted { token, owner, ends_ms, generation, slot, limit, key } => {
                self.granted(token, owner, ends_ms, Some(Share { generation, slot, limit }), key)
            }
            Response::WaitExtended { owner, position, waiters, key } => {
                self.wait_extended(owner, position, waiters, key)
            }
            Response::Rejected { op, code, id, key } => {
                self.after_rejection = code == RejectCode::NOT_LEADER;
                let correlation_key = match op {
                    b'D' | b'H' | b'K' | b'R' => Token(id),
                    b'P' => CorrelationKey::Place(id),
                    b'X' => CorrelationKey::Extend(id),
                    _ => Owner(id),
                };
                let has_op = |kind: Kind| kind.op() == op;
                self.complete(correlation_key, key, "F", has_op, |_, _| Outcome::Rejected(code))
            }
            Response::Declared { token, key } => {
                let declares = |kind| matches!(kind, Kind::Declare { .. });
                self.complete(Token(token), key, "D", declares, |_, _| Outcome::Declared)
            }
            Response::Observed { id, token, holders, waiters, key, value } => {
                let value = value.map(|value| value.as_str().to_owned()).unwrap_or_default();
                let status =
                    KeyStatus { leader: (token != 0).then_some(Leader { value, token }), holders, waiters };
                let observes = |kind| matches!(kind, Kind::Observe { .. });
                self.complete(Owner(id), key, "O", observes, |_, _| Outcome::Observed(status))
            }
            Response::Member { index, position, count, address } => {
                self.members.push(index, position, count, address);
                Ok(())
            }
            Response::Holder(report) => {
                self.holder = Some(Holder::new(report));
                Ok(())
            }
            Response::Revoked { token } => {
                self.revoked.push(token);
                Ok(())
            }
            _ => Err(ConnectionError::Unsolicited("a frame of an unknown extension")),
        }
    }

    fn granted(
        &mut self,
        token: u64,
        owner: u64,
        ends_ms: u32,
        share: Option<Share>,
        key: Key<'_>,
    ) -> Result<(), ConnectionError> {
        self.complete(Owner(owner), key, "a grant", any, |request, sent| Outcome::Granted {
            token,
            ends_at: request.ends_at(sent.origin, ends_ms),
            share,
        })
    }

    /// Extensions are answered in order. If one found the waiter, the server measures the lease from its
    /// receipt, so the client may measure it from when it was sent. Otherwise it may have crossed the grant,
    /// which is still measured from the previous origin.
    fn wait_extended(
        &mut self,
        owner: u64,
        place: u32,
        waiters: u32,
        key: Key<'_>,
    ) -> Result<(), ConnectionError> {
        let oldest = self.requests.sent(CorrelationKey::Extend(owner), key.as_str(), any).next();
        let Some((mut slot, extension)) = oldest.and_then(|(index, sent)| Some((self.take(index)?, sent)))
        else {
            return Err(ConnectionError::Unsolicited("X"));
        };
        if place > 0
            && let Some(index) = self.requests.find_sent(Owner(owner), key.as_str(), Kind::can_queue)
            && let Some(acquire) = self.requests.get_mut(index).and_then(|slot| slot.sent.as_mut())
        {
            acquire.origin = acquire.origin.max(extension.at);
            acquire.wait_ends_at = acquire.wait_ends_at.max(extension.wait_ends_at);
        }
        slot.notify(Outcome::Place { place, waiters });
        Ok(())
    }

    /// Renewals of a token are answered in order, but an `M` does not say which response it replaces.
    /// This response may thus belong to the oldest pending renewal, so the lease is measured from that
    /// one. The result goes to the caller that is still waiting.
    fn renewed(&mut self, token: u64, ends_ms: u32, key: Key<'_>) -> Result<(), ConnectionError> {
        let first = self.requests.sent(Token(token), key.as_str(), is_renewal).next();
        let awaited = self.requests.find_sent(Token(token), key.as_str(), is_renewal);
        let (Some((first, since)), Some(awaited)) = (first, awaited) else {
            return Err(ConnectionError::Unsolicited("K"));
        };
        if let Some(slot) = self.requests.get_mut(awaited) {
            let ends_at = slot.request.ends_at(since.at, ends_ms);
            slot.notify(if ends_ms == 0 { Outcome::NotRenewed } else { Outcome::Renewed { ends_at } });
            // The remaining slot takes over the role of the removed one.
            if first != awaited
                && let Some(sent) = &mut slot.sent
            {
                self.outstanding -= usize::from(sent.outstanding && !since.outstanding);
                self.outstanding += usize::from(!sent.outstanding && since.outstanding);
                sent.outstanding = since.outstanding;
            }
            self.make_tombstone(awaited);
        }
        drop(self.take(first));
        Ok(())
    }

    /// Completes the request that a response matches.
    fn complete(
        &mut self,
        correlation_key: CorrelationKey,
        key: Key<'_>,
        frame_name: &'static str,
        accepts: impl Fn(Kind) -> bool,
        outcome: impl FnOnce(&Request, Sent) -> Outcome,
    ) -> Result<(), ConnectionError> {
        if let Some(index) = self.requests.find_sent(correlation_key, key.as_str(), accepts)
            && let Some(slot) = &mut self.take(index)
            && let Some(sent) = slot.sent
        {
            slot.notify(outcome(&slot.request, sent));
            return Ok(());
        }
        Err(ConnectionError::Unsolicited(frame_name))
    }

    /// Reroutes the verifies and the requests with a token that this server will not answer. All are safe to
    /// retry. Tombstones remain to match late responses.
    pub(super) fn redirect_outstanding(&mut self, now: u64) {
        if !self.redirects.start_grace(now) {
            return;
        }
        let is_outstanding = |&index: &usize| {
            self.requests.get(index).is_some_and(|slot| {
                let needs_leader =
                    slot.request.kind.has_token() || matches!(slot.request.kind, Kind::Verify { .. });
                needs_leader && slot.sent.is_some_and(|sent| sent.outstanding)
            })
        };
        let outstanding = self.requests.indices().into_iter().filter(is_outstanding).collect::<Vec<_>>();
        if self.redirects.count < outstanding.len() && !self.redirects.is_due(now) {
            return;
        }
        self.redirects = Redirects::default();
        for index in outstanding {
            let Some(slot) = self.requests.get_mut(index) else { continue };
            let Some(sent) = &mut slot.sent else { continue };
            let outcome = Outcome::Unanswered { sent_at: sent.at, why: UnansweredReason::Moved };
            sent.outstanding = false;
            self.outstanding -= 1;
            if sent.awaited {
                slot.notify(outcome);
                self.make_tombstone(index);
            } else if !slot.has_caller() {
                drop(self.take(index));
            }
        }
    }
}
