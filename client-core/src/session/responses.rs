//! What each frame of the server means for the requests that are pending.

use ticketing_protocol::{ServerFrame, ServerMessage};

use super::leadership::{LeaderNotice, Redirects};
use super::outbox::Entry;
use super::pending::{Cutoff, Sent, State};
use super::request::{CorrelationKey, Kind, Outcome, Reply, Request, UnansweredReason};
use super::state::SessionState;
use crate::connection_error::ConnectionError;

const fn is_attach(kind: Kind) -> bool {
    matches!(kind, Kind::Attach { .. })
}

const fn waits(kind: Kind) -> bool {
    matches!(kind, Kind::Acquire { .. } | Kind::Attach { .. })
}

const fn is_renewal(kind: Kind) -> bool {
    matches!(kind, Kind::Renew { .. })
}

impl<R: Reply> SessionState<R> {
    /// # Errors
    /// The reason to give the session up.
    pub(super) fn answer(&mut self, message: ServerMessage<'_>) -> Result<(), ConnectionError> {
        let after_busy = std::mem::take(&mut self.after_busy);
        let frame = match message {
            ServerMessage::Frame(frame) => frame,
            ServerMessage::Elsewhere { owner, key } => {
                return self.settle(CorrelationKey::Owner(owner), key.as_str(), "W", waits, |_, _| {
                    Outcome::Elsewhere
                });
            }
            ServerMessage::Unknown { owner, key } => {
                return self.settle(CorrelationKey::Owner(owner), key.as_str(), "U", is_attach, |_, _| {
                    Outcome::Unknown
                });
            }
            ServerMessage::Renewed { token, ends_ms, key } => {
                return self.renewed(token, ends_ms, key.as_str());
            }
        };
        match frame {
            ServerFrame::Granted { token, owner, key } => self.granted(token, owner, 0, key.as_str()),
            ServerFrame::GrantedUntil { token, owner, ends_ms, key } => {
                self.granted(token, owner, ends_ms, key.as_str())
            }
            ServerFrame::TimedOut { owner, key } => {
                self.settle(CorrelationKey::Owner(owner), key.as_str(), "T", waits, |_, _| Outcome::TimedOut)
            }
            ServerFrame::Busy { owner, key } => {
                self.after_busy = true;
                self.settle(
                    CorrelationKey::Owner(owner),
                    key.as_str(),
                    "B",
                    |_| true,
                    |_, sent| {
                        // The waiter that we took out ourselves has waited its time.
                        if sent.cut == Cutoff::Done { Outcome::TimedOut } else { Outcome::Busy }
                    },
                )
            }
            ServerFrame::Released { token, key } => {
                let releases = |kind| matches!(kind, Kind::Release { .. });
                self.settle(CorrelationKey::Token(token), key.as_str(), "R", releases, |_, _| {
                    Outcome::Released
                })
            }
            ServerFrame::NotHeld { token, key } => self.settle(
                CorrelationKey::Token(token),
                key.as_str(),
                "N",
                |_| true,
                |_, _| Outcome::NotHeld,
            ),
            ServerFrame::Place { owner, place, waiters, key } => {
                let outcome = Outcome::Place { place, waiters };
                self.settle(CorrelationKey::Place(owner), key.as_str(), "P", |_| true, |_, _| outcome)
            }
            ServerFrame::Moved { address } => {
                self.redirects.count += usize::from(!after_busy);
                self.redirects.is_unreported = true;
                self.notice = Some(LeaderNotice::Moved(address.into()));
                Ok(())
            }
            ServerFrame::Leader { address } => {
                self.notice = Some(LeaderNotice::Leader(address.into()));
                if self.acknowledges {
                    self.outbox.push(Entry::Ack);
                }
                Ok(())
            }
            ServerFrame::Error { reason } => Err(ConnectionError::refused(reason)),
        }
    }

    fn granted(&mut self, token: u64, owner: u64, ends_ms: u32, key: &str) -> Result<(), ConnectionError> {
        self.settle(
            CorrelationKey::Owner(owner),
            key,
            "a grant",
            |_| true,
            |request, sent| Outcome::Granted { token, ends_at: request.ends_at(sent.at, ends_ms) },
        )
    }

    /// Renewals of a token are answered in their order, but an `M` in place of an answer does not say
    /// which one it is for. So an answer may be for the first that is open, and counts from there; whoever
    /// waits is told.
    fn renewed(&mut self, token: u64, ends_ms: u32, key: &str) -> Result<(), ConnectionError> {
        let first = self.requests.first_renewal(token, key);
        let awaited = self.requests.bound(CorrelationKey::Token(token), key, is_renewal);
        let (Some((first, since)), Some(awaited)) = (first, awaited) else {
            return Err(ConnectionError::Unsolicited("K"));
        };
        if let Some(slot) = self.requests.get_mut(awaited) {
            let ends_at = slot.request.ends_at(since.at, ends_ms);
            slot.tell(if ends_ms == 0 { Outcome::NotRenewed } else { Outcome::Renewed { ends_at } });
            // The one that is left stands for the other from here on.
            if first != awaited
                && let State::Sent(sent) = &mut slot.state
            {
                self.owed -= usize::from(sent.owed && !since.owed);
                self.owed += usize::from(!sent.owed && since.owed);
                sent.owed = since.owed;
            }
            self.discard(awaited);
        }
        drop(self.take(first));
        Ok(())
    }

    /// Ends the request that an answer is bound to.
    fn settle(
        &mut self,
        correlation_key: CorrelationKey,
        key: &str,
        answer: &'static str,
        fits: impl Fn(Kind) -> bool,
        outcome: impl FnOnce(&Request, Sent) -> Outcome,
    ) -> Result<(), ConnectionError> {
        let slot = self.requests.bound(correlation_key, key, fits).and_then(|index| self.take(index));
        let Some((mut slot, sent)) = slot.and_then(|slot| slot.sent().map(|sent| (slot, sent))) else {
            return Err(ConnectionError::Unsolicited(answer));
        };
        let outcome = outcome(&slot.request, sent);
        slot.tell(outcome);
        Ok(())
    }

    /// Lets the renewals, releases and verifies go that this server will not answer: another
    /// one must be asked. All can be asked twice; their records keep late answers bound.
    pub(super) fn redirect_unsent(&mut self, now: u64) {
        if !self.redirects.began(now) {
            return;
        }
        let is_owed = |&index: &usize| {
            self.requests.get(index).is_some_and(|slot| {
                let asks_leader = matches!(
                    slot.request.kind,
                    Kind::Renew { .. } | Kind::Release { .. } | Kind::Verify { .. }
                );
                asks_leader && slot.sent().is_some_and(|sent| sent.owed)
            })
        };
        let owed = self.requests.indices().into_iter().filter(is_owed).collect::<Vec<_>>();
        if self.redirects.count < owed.len() && !self.redirects.is_due(now) {
            return;
        }
        self.redirects = Redirects::default();
        for index in owed {
            let Some(slot) = self.requests.get_mut(index) else { continue };
            let State::Sent(sent) = &mut slot.state else { continue };
            let outcome = Outcome::Unanswered { sent_at: sent.at, why: UnansweredReason::Moved };
            sent.owed = false;
            self.owed -= 1;
            if sent.awaited {
                slot.tell(outcome);
                self.discard(index);
            } else if !slot.has_caller() {
                drop(self.take(index));
            }
        }
    }
}
