//! The state machine of a held lock, from its grant to its outcome. `ARCHITECTURE.md` has its diagram.
//!
//! A lock protects work only if three decisions agree: when the work is told to stop, whether the lock is then
//! released or left to expire, and what the caller is told. This file makes them for every language. It has no
//! clock and no I/O: an event receives the time, and returns what the caller must send.
//!
//! One [`Lifecycle`] covers all locks of an acquire, because they are lost and released together. A lock is identified
//! by its index in key order. Times are nanoseconds on the client's clock.

#[cfg(test)]
mod tests;

use std::time::Duration;

use smallvec::SmallVec;

use crate::config::options::{RenewalPlan, StartPlan};
use crate::system::clock::{MILLISECOND, SECOND, nanos};
use crate::types::loss_reason::LossReason;

/// A loss is signalled this long before the lease may expire, or a fifth of the lease if that is shorter.
const MAX_LOSS_NOTICE: Duration = Duration::from_secs(2);

/// The time for a first renewal that starts close to the expiry, or half of the remaining lease if that is shorter.
const MAX_GRACE: u64 = SECOND;

/// The timeout across all attempts of a release, independent of the remaining lease time.
pub(crate) const RELEASE_TIMEOUT: u64 = 5 * SECOND;

/// A `hold` that ran for this long confirms its grant before the release. A release whose response is lost cannot
/// reveal an earlier loss, because its retry finds the lock not held either way. A shorter block saves the round trip.
const CONFIRM_AFTER: u64 = 100 * MILLISECOND;

/// The renewal that confirms a grant without prolonging its lease. A server of 0.7.2 records a renewal of 1 s as the
/// end of the work.
pub(crate) const CONFIRMATION_SECS: u8 = 2;

/// How long before its expiry a lease of this length is reported as lost.
pub(crate) fn loss_notice(lease_secs: u8) -> Duration {
    (Duration::from_secs(lease_secs.into()) / 5).min(MAX_LOSS_NOTICE)
}

/// A lease is renewed when this much is left, which is after a third of it.
fn renewal_threshold(lease_secs: u8) -> u64 {
    u64::from(lease_secs) * SECOND / 3 * 2
}

/// One value for each lock of an acquire. Most acquires have a single lock, which needs no allocation.
pub(crate) type PerLock<T> = SmallVec<T, 1>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Lifecycle {
    rules: Rules,
    stage: LockStage,
    leases: PerLock<LeaseState>,
    /// The time of the last grant.
    granted_at: u64,
    renewal: Option<Renewal>,
    /// Whether the holder has chosen the time limit of the renewal.
    is_kept: bool,
    /// Whether a late grant has had its one renewal.
    is_grant_renewed: bool,
    /// Whether any code can receive a signal. Until then, the approach of the expiry is not a loss.
    is_watched: bool,
    stop: Stop,
    /// The first loss. It is final.
    loss: Option<Loss>,
    /// The loss for which the holder has [given up](Self::give_up) its work.
    given_up: Option<LossReason>,
    /// Whether the client's shutdown has released the locks, or has stopped waiting for their block.
    is_taken_by_close: bool,
    /// How many more calls of [`finish`](Self::finish) the outcome waits for.
    background_releases: u16,
}

/// What the acquire has fixed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rules {
    /// A `hold` is an auto-renewed block from the moment that the program receives it.
    pub(crate) is_hold: bool,
    /// The server that made the grant cannot renew it, so neither a late grant nor an end sends a renewal.
    pub(crate) lacks_renewal: bool,
    pub(crate) lease_secs: u8,
    /// The lease of each auto-renewal.
    pub(crate) renewal_secs: u8,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LockStage {
    /// No block has started, so a close releases the locks.
    #[default]
    Granted,
    /// The number of open scopes. A `hold` starts with none, and its release needs none.
    Running(usize),
    /// The last block has ended, but the locks are renewed until their release is deferred or due.
    Lingering,
    /// A confirmation or a release is in flight, and can still reveal a loss.
    Ending(End),
    Ended(End),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stop {
    #[default]
    None,
    /// No code has seen the request yet. If a loss comes first, the stop signal reports that instead.
    Requested,
    Signalled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct End {
    kind: EndKind,
    /// Whether it ends a block, which any loss fails.
    is_block: bool,
    /// The loss that the caller must learn of.
    outcome: Option<Loss>,
}

#[derive(Clone, Copy, Debug)]
struct LeaseState {
    /// The holder's estimate. Renewals only extend it. `None` is final, so that a delayed response cannot revive a
    /// lock that the server no longer has.
    expiry: Option<u64>,
    /// Why the last renewal did not extend the lease, or why the lock is not held.
    obstacle: LossReason,
    /// The end of the minimum hold.
    not_before: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Renewal {
    /// The expiry that reaches the time limit.
    until: u64,
    /// No loss is predicted before this time, so that a late first renewal gets its attempt.
    grace_until: u64,
    /// A time, and a longer lease that applies from then on.
    later_lease: Option<(u64, u8)>,
    /// Limits how long before the expiry a loss is predicted.
    max_notice: u64,
    /// The number of schedules that this one has replaced.
    revision: u32,
}

/// The client's state at an event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    pub(crate) time: u64,
    pub(crate) is_closing: bool,
    /// Whether the client has no leader because a server rejects its credential. A renewal then waits for a session
    /// instead of failing, so nothing else shows that cause.
    pub(crate) is_credential_rejected: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(crate) reason: LossReason,
    /// The lock whose lease has failed. `None` if the client or the holder gave up the locks.
    pub(crate) lock: Option<usize>,
    /// Whether a stop request came first, and is therefore what the stop signal reports.
    follows_stop: bool,
}

/// Why a signal has fired. It never changes afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signal {
    Stop,
    Lost(Loss),
    Released,
}

/// Why a block must not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StartError {
    /// This lock of a `hold` is lost, or its late grant was not renewed.
    Lost(usize, LossReason),
    /// The client is closing, or the locks have ended.
    Closed,
    InsufficientLease {
        lock: usize,
        left: u64,
        wanted: u64,
    },
}

/// How a block relates to one that is already running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nesting {
    /// Each block has its own exit, and only the last one ends the locks.
    Counted,
    /// It joins that block, because a Rust ticket has only one exit.
    Joined,
}

/// What the renewal loop of one lock does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RenewalStep {
    WaitUntil(u64),
    /// Request up to `lease_secs`, but only as much as is needed to last `until`.
    Renew {
        lease_secs: u8,
        until: u64,
    },
    Stop,
}

/// How the holder gives up its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndKind {
    /// A scope has ended, normally or with an error.
    Exit,
    /// An explicit release, which succeeds only after a success response. Except in a `hold`, it is also sent after a loss.
    Release,
    /// Like the last exit, but no caller waits for the outcome.
    Discard,
    /// The ticket was dropped. Its block may have been cancelled while its threads are still working.
    Drop,
    /// The work never starts, so a minimum hold does not apply.
    Abandon,
    /// The locks stay held for another owner.
    Detach,
    /// The locks stay held, because work that cannot be tracked may still be running.
    LetExpire,
}

/// What the caller of [`Lifecycle::end`] does next. It calls [`Lifecycle::finish`] afterwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndStep {
    /// Check that the server still has each grant, and continue with [`Lifecycle::confirmed`].
    Confirm,
    /// Release each lock as [`Lifecycle::release_step`] says.
    Release,
    /// Send nothing, and succeed.
    Expire,
    /// Send nothing, and fail with the loss.
    ExpireAndFail(Loss),
    /// Send nothing, and fail because the client is closed.
    Closed,
}

/// Why the locks have not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotEnded {
    /// One block has ended, and another is still running.
    Nested,
    /// They were already released or detached.
    NotOwned,
    /// The end of a `hold` must report any loss, so its locks cannot be detached.
    NeedsOutcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseStep {
    Now,
    /// At the end of the minimum hold.
    At(u64),
    Never,
}

// The grant and the start of a block.
impl Lifecycle {
    pub(crate) fn new(rules: Rules, granted_at: u64, expiries: impl IntoIterator<Item = u64>) -> Self {
        let lease =
            |expiry| LeaseState { expiry, obstacle: LossReason::RenewalUnconfirmed, not_before: None };
        let leases = expiries.into_iter().map(Some).map(lease).collect();
        Self { rules, leases, granted_at, ..Self::default() }
    }

    /// Checks that the client is open, and that each lease is unexpired and has `wanted` left.
    pub(crate) fn check(&self, now: Moment, wanted: u64) -> Result<(), StartError> {
        let (lock, expiry) = self.earliest();
        let left = expiry.saturating_sub(now.time);
        if now.is_closing || self.is_taken_by_close || !self.is_owned() {
            Err(StartError::Closed)
        } else if let Some(loss) = self.loss.filter(|_| self.is_unstarted_hold()) {
            Err(StartError::Lost(loss.lock.unwrap_or(lock), loss.reason))
        } else if left == 0 || left < wanted {
            Err(StartError::InsufficientLease { lock, left, wanted })
        } else {
            Ok(())
        }
    }

    /// A grant can be late, for example after a stall of the event loop. A block that started then would be lost
    /// without its notice. So a `hold` with less than twice the notice left is renewed first, but only once.
    /// Returns whether that renewal is due.
    pub(crate) fn renew_late_grant(&mut self, now: Moment) -> bool {
        let is_late = matches!(
            self.check(now, 2 * self.notice()),
            Err(StartError::InsufficientLease { left: 1.., .. })
        );
        let is_due =
            is_late && self.is_unstarted_hold() && !self.is_grant_renewed && !self.rules.lacks_renewal;
        self.is_grant_renewed |= is_due;
        is_due
    }

    /// Hands the locks to the program if each lease has `wanted` left. This starts the minimum hold, any auto-renewal,
    /// and the block of a `hold`. Returns whether the caller must start the renewal loop.
    pub(crate) fn start(&mut self, plan: &StartPlan, wanted: u64, now: Moment) -> Result<bool, StartError> {
        let is_hold = self.rules.is_hold;
        self.check(now, if is_hold { wanted.max(self.notice()) } else { wanted })?;
        if !plan.min_hold.is_zero() {
            let not_before = Some(self.granted_at.saturating_add(nanos(plan.min_hold)));
            self.leases.iter_mut().for_each(|lease| lease.not_before = not_before);
        }
        if is_hold {
            (self.stage, self.is_watched) = (LockStage::Running(0), true);
        }
        Ok(match plan.keep {
            Some(keep) => self.keep(keep, now.time),
            None => is_hold && self.renewal.is_none() && self.set_renewal(Duration::MAX.into(), now.time),
        })
    }

    /// Opens a scope. Returns whether the caller must start the renewal loop.
    pub(crate) fn enter(&mut self, now: Moment, nesting: Nesting) -> Result<bool, StartError> {
        // Rust's `verify` returns the grant of a `hold` as a ticket.
        let starts_loop = self.is_unstarted_hold() && self.start(&StartPlan::default(), 0, now)?;
        if self.stage == LockStage::Running(0) {
            // The scope continues the block of a `hold`, which may finish after a stop request.
            self.observe(now);
            self.loss.map_or(Ok(()), |loss| Err(StartError::Lost(loss.lock.unwrap_or(0), loss.reason)))?;
        } else {
            // A closing client waits for a running block, which may need an inner scope in order to finish.
            self.check(Moment { is_closing: now.is_closing && !self.has_block(), ..now }, 0)?;
        }
        let scopes = self.scopes();
        self.stage = LockStage::Running(if nesting == Nesting::Counted { scopes + 1 } else { scopes.max(1) });
        Ok(starts_loop)
    }

    /// Delays the release of a lock until `time`. Returns `false` if it is too late for that.
    pub(crate) fn set_min_hold(&mut self, lock: usize, time: u64) -> bool {
        self.leases.get_mut(lock).map(|lease| lease.not_before = Some(time)).is_some()
            && !self.is_taken_by_close
    }
}

// Renewal.
impl Lifecycle {
    /// Starts auto-renewal, or changes its time limit. Returns whether the caller must start the renewal loop.
    pub(crate) fn keep(&mut self, plan: RenewalPlan, now: u64) -> bool {
        (self.is_kept, self.is_watched) = (true, true);
        self.set_renewal(plan, now)
    }

    /// No code can reach the locks any more, but work may still rely on them, so they are never released for that.
    /// A `hold` stays renewed, and any other lease expires. Returns whether the caller must give up the locks now,
    /// because a close would wait in vain for their block.
    pub(crate) fn collect(&mut self) -> bool {
        self.renewal = self.renewal.filter(|_| self.rules.is_hold);
        self.is_watched = true;
        self.has_block() && !self.rules.is_hold
    }

    /// Sets the schedule of the renewal loop, and returns whether it is the first.
    pub(crate) fn set_renewal(&mut self, plan: RenewalPlan, now: u64) -> bool {
        let after = |delay| now.saturating_add(nanos(delay));
        let margin = plan.margin.max(loss_notice(self.rules.renewal_secs));
        let grace = (self.earliest().1.saturating_sub(now) / 2).min(MAX_GRACE);
        let renewal = Renewal {
            until: after(plan.up_to.saturating_add(margin)),
            grace_until: if plan.up_to.is_zero() { 0 } else { now.saturating_add(grace) },
            later_lease: plan.later_lease.map(|(delay, secs)| (after(delay), secs)),
            max_notice: nanos(plan.max_notice),
            revision: self.renewal.map_or(0, |renewal| renewal.revision.wrapping_add(1)),
        };
        self.renewal.replace(renewal).is_none()
    }

    /// Renewal continues after a stop request, because the holder may be finishing.
    pub(crate) fn renewal_step(&self, lock: usize, now: u64) -> RenewalStep {
        let renewal = self.renewal.filter(|_| self.is_protected());
        let expiry = self.leases.get(lock).and_then(|lease| lease.expiry);
        let Some((renewal, expiry)) = renewal.zip(expiry) else { return RenewalStep::Stop };
        let lease_secs = match renewal.later_lease {
            // A shorter lease could be renewed only after its loss was signalled.
            Some((from, secs)) if now >= from => secs.max(self.rules.renewal_secs),
            _ => self.rules.renewal_secs,
        };
        let due = expiry.saturating_sub(renewal_threshold(lease_secs));
        if expiry >= renewal.until {
            RenewalStep::WaitUntil(u64::MAX)
        } else if now < due {
            RenewalStep::WaitUntil(due)
        } else {
            RenewalStep::Renew { lease_secs, until: renewal.until }
        }
    }

    /// A time before which no lock needs a renewal.
    pub(crate) fn first_renewal_time(&self) -> u64 {
        let later_secs = self.renewal.and_then(|renewal| renewal.later_lease).map_or(0, |(_, secs)| secs);
        self.earliest().1.saturating_sub(renewal_threshold(later_secs.max(self.rules.renewal_secs)))
    }

    pub(crate) fn renewed(&mut self, lock: usize, expiry: u64) {
        if let Some(lease) = self.held_lease(lock) {
            lease.expiry = lease.expiry.max(Some(expiry));
        }
    }

    /// Records why a lock will be lost unless a later renewal succeeds.
    pub(crate) fn set_obstacle(&mut self, lock: usize, obstacle: LossReason) {
        if let Some(lease) = self.held_lease(lock) {
            lease.obstacle = obstacle;
        }
    }

    fn held_lease(&mut self, lock: usize) -> Option<&mut LeaseState> {
        self.leases.get_mut(lock).filter(|lease| lease.expiry.is_some())
    }
}

// Stop requests and losses.
impl Lifecycle {
    /// Enables the signals, unless it is too late for that. Returns whether they are enabled.
    pub(crate) fn watch(&mut self) -> bool {
        self.is_watched |= self.is_active();
        self.is_watched
    }

    /// Fires the signals whose conditions hold. A loss is derived from the time and not from a task, so it is also
    /// reported if the client's tasks were paused with the rest of the process.
    pub(crate) fn observe(&mut self, now: Moment) {
        let Some(loss_time) = self.loss_time() else { return };
        if now.is_closing && self.stage == LockStage::Granted {
            self.declare(LossReason::Closed, None);
        } else if loss_time <= now.time {
            self.declare(self.expected_loss_reason(now), Some(self.earliest().0));
        } else if self.is_taken_by_close {
            self.declare(LossReason::Closed, None);
        } else if now.is_closing || self.stop == Stop::Requested {
            self.stop = Stop::Signalled;
        }
    }

    /// Asks the work to finish. The locks stay held and renewed.
    pub(crate) fn request_stop(&mut self) {
        if self.is_active() {
            (self.stop, self.is_watched) = (self.stop.max(Stop::Requested), true);
        }
    }

    /// The server no longer has this grant.
    pub(crate) fn lose(&mut self, lock: usize, reason: LossReason) {
        if let Some(lease) = self.held_lease(lock) {
            (lease.expiry, lease.obstacle) = (None, reason);
            self.declare(reason, Some(lock));
        }
    }

    /// A holder that needs more time to stop than the notice allows declares the loss itself. No signal fires, and
    /// renewal continues while it stops, but the block fails with the first `reason`. Returns that reason.
    pub(crate) fn give_up(&mut self, reason: Option<LossReason>) -> Option<LossReason> {
        self.given_up = self.given_up.or(reason);
        self.given_up
    }

    /// The client has started to close. Returns whether it takes the locks, to release them. A running block gets a
    /// stop request instead.
    pub(crate) fn close(&mut self, now: Moment) -> bool {
        self.observe(now);
        self.is_taken_by_close |= self.stage == LockStage::Granted;
        self.is_taken_by_close
    }

    /// The closing client waits no longer, and leaves the leases to expire. Returns whether a block is still running.
    pub(crate) fn drain_timeout(&mut self, now: Moment) -> bool {
        self.is_taken_by_close |= self.stage != LockStage::Granted;
        self.observe(now);
        matches!(self.stage, LockStage::Running(_) | LockStage::Lingering)
    }

    /// `None` until the signal fires. Call [`observe`](Self::observe) first.
    pub(crate) fn signal(&self, is_loss_only: bool) -> Option<Signal> {
        match self.loss {
            Some(loss) if is_loss_only || !loss.follows_stop => Some(Signal::Lost(loss)),
            _ if self.stop == Stop::Signalled && !is_loss_only => Some(Signal::Stop),
            _ => (!self.is_active()).then_some(Signal::Released),
        }
    }

    /// When [`observe`](Self::observe) will declare a loss, unless a renewal succeeds first.
    pub(crate) fn loss_time(&self) -> Option<u64> {
        let (_, expiry) = (self.is_watched && self.is_protected()).then(|| self.earliest())?;
        let grace_until = self.renewal.map_or(0, |renewal| renewal.grace_until);
        let notice = self.notice().min(self.renewal.map_or(u64::MAX, |renewal| renewal.max_notice));
        Some(expiry.saturating_sub(notice).max(grace_until).min(expiry))
    }

    /// The reason of that loss.
    pub(crate) fn expected_loss_reason(&self, now: Moment) -> LossReason {
        let Some(lease) = self.leases.get(self.earliest().0) else { return LossReason::NotHeld };
        match (self.renewal, lease.obstacle) {
            (_, reason) if lease.expiry.is_none() => reason,
            (None, _) => LossReason::LeaseExpiring,
            (Some(renewal), _) if lease.expiry >= Some(renewal.until) => LossReason::TimeLimit,
            (_, LossReason::RenewalUnconfirmed) if now.is_credential_rejected => {
                LossReason::CredentialRejected
            }
            (_, obstacle) => obstacle,
        }
    }

    /// Whether the report of a loss names a lock. A set is renewed as a whole, but the server can end a single grant.
    pub(crate) fn is_affected(&self, loss: Loss, lock: usize) -> bool {
        let is_gone =
            self.leases.get(lock).is_some_and(|lease| lease.expiry.is_none()) || loss.lock == Some(lock);
        is_gone || !matches!(loss.reason, LossReason::NotHeld | LossReason::Revoked)
    }

    fn declare(&mut self, reason: LossReason, lock: Option<usize>) {
        if self.is_protected() {
            self.loss = Some(self.new_loss(reason, lock));
        }
    }

    const fn new_loss(&self, reason: LossReason, lock: Option<usize>) -> Loss {
        Loss { reason, lock, follows_stop: matches!(self.stop, Stop::Signalled) }
    }
}

// The end: release or expiry, and the outcome.
impl Lifecycle {
    /// Closes a scope, or ends the ownership of the locks. It succeeds once, and all signals have fired by then.
    pub(crate) fn end(&mut self, kind: EndKind, now: Moment) -> Result<EndStep, NotEnded> {
        self.leave(kind == EndKind::Exit)?;
        let is_block = self.stage != LockStage::Granted || kind == EndKind::Exit;
        let mut outcome = if is_block { self.block_loss(now) } else { None };
        self.observe(now);
        if kind == EndKind::LetExpire {
            self.declare(LossReason::LeaseExpiring, None);
            outcome = outcome.or(self.loss);
        }
        let is_hold = self.rules.is_hold && is_block;
        let has_caller = matches!(kind, EndKind::Exit | EndKind::Release);
        // After the loss signal, work that the block started may still use the rest of the lease.
        let step = match outcome {
            _ if kind == EndKind::Detach => EndStep::Expire,
            Some(loss) if is_hold || kind != EndKind::Release => EndStep::ExpireAndFail(loss),
            _ if self.is_taken_by_close => EndStep::Closed,
            _ if is_hold && has_caller && self.needs_confirmation(now.time) => EndStep::Confirm,
            _ => EndStep::Release,
        };
        if is_block && matches!(kind, EndKind::Drop | EndKind::Abandon) {
            self.declare(LossReason::Closed, None);
        }
        if kind == EndKind::Abandon {
            // The work never starts, so another host must not skip it.
            self.leases.iter_mut().for_each(|lease| lease.not_before = None);
        }
        self.stage = LockStage::Ending(End { kind, is_block, outcome });
        Ok(step)
    }

    /// The loss that fails a block which ends now. A block that has never read its signal was given no notice, so its
    /// lease counts in full.
    pub(crate) fn block_loss(&mut self, now: Moment) -> Option<Loss> {
        self.observe(now);
        let (lock, expiry) = self.earliest();
        if expiry <= now.time {
            self.declare(self.expected_loss_reason(now), Some(lock));
        }
        let given_up = self.given_up.map(|reason| self.new_loss(reason, Some(lock)));
        let closed = self.is_taken_by_close.then(|| self.new_loss(LossReason::Closed, None));
        given_up.or(self.lease_loss()).or(closed)
    }

    /// The loss that has been declared, unless only a close or the end of the block caused it.
    pub(crate) fn lease_loss(&self) -> Option<Loss> {
        self.loss.filter(|loss| loss.lock.is_some())
    }

    /// Like [`EndKind::Detach`], for a ticket that the code in a block can reach.
    pub(crate) fn detach(&mut self, now: Moment) -> Result<EndStep, NotEnded> {
        if self.has_block() && self.rules.is_hold {
            Err(NotEnded::NeedsOutcome)
        } else {
            self.end(EndKind::Detach, now)
        }
    }

    /// Ends a block, but not the locks. Only [`end_lingering`](Self::end_lingering) ends them afterwards.
    pub(crate) fn linger(&mut self) -> Result<(), NotEnded> {
        self.leave(true)?;
        (self.stage, self.is_watched) = (LockStage::Lingering, true);
        Ok(())
    }

    /// Ends the lingering. The server ends the locks, after the deferral or with their leases.
    pub(crate) fn end_lingering(&mut self, now: Moment) -> Result<EndStep, NotEnded> {
        if self.stage == LockStage::Lingering {
            self.stage = LockStage::Running(1);
        }
        self.end(EndKind::Detach, now)
    }

    /// The step after [`EndStep::Confirm`].
    pub(crate) const fn confirmed(&self) -> EndStep {
        if self.is_taken_by_close { EndStep::Expire } else { EndStep::Release }
    }

    pub(crate) fn release_step(&self, lock: usize, now: u64) -> ReleaseStep {
        // Only the response to a release can report a loss that is not in the outcome yet.
        let is_reported = self.is_block_end() && self.outcome().is_some();
        match self.leases.get(lock) {
            Some(LeaseState { expiry: None, .. }) if is_reported => ReleaseStep::Never,
            Some(&LeaseState { expiry: Some(_), not_before: Some(at), .. }) if at > now => {
                ReleaseStep::At(at)
            }
            _ => ReleaseStep::Now,
        }
    }

    /// The confirmation or the release has found a lock not held. The signals stay as they are, because they have fired.
    pub(crate) fn reveal_loss(&mut self, lock: usize) {
        let loss = self.new_loss(LossReason::NotHeld, Some(lock));
        if let LockStage::Ending(end) = &mut self.stage {
            end.outcome.get_or_insert(loss);
            self.lose(lock, LossReason::NotHeld);
        }
    }

    /// A release continues without a caller. It can still reveal a loss, so it calls [`finish`](Self::finish) too.
    pub(crate) const fn start_background_release(&mut self) {
        self.background_releases += 1;
    }

    /// The last call makes the outcome final.
    pub(crate) const fn finish(&mut self) {
        if let Some(others) = self.background_releases.checked_sub(1) {
            self.background_releases = others;
        } else if let LockStage::Ending(end) = self.stage {
            self.stage = LockStage::Ended(end);
        }
    }

    /// The final outcome of a block, if the server has reported a lock as not held.
    pub(crate) fn not_held_at_end(&self) -> Option<Loss> {
        let LockStage::Ended(End { kind, is_block: true, outcome }) = self.stage else { return None };
        outcome.filter(|loss| loss.reason == LossReason::NotHeld && kind != EndKind::Abandon)
    }

    /// The loss for which the end has failed so far.
    pub(crate) fn outcome(&self) -> Option<Loss> {
        self.end_record()?.outcome
    }

    /// The outcome, as a ticket shows it after its end. If a signal has reported a normal return as a release, that
    /// stands. The failure of a plain release is only the result of that call.
    pub(crate) fn revealed_loss(&self) -> Option<Loss> {
        let End { kind, outcome, .. } = self.end_record()?;
        let is_shown = kind == EndKind::Exit && (!self.is_watched || self.is_stop_requested())
            || kind == EndKind::Release && self.rules.is_hold;
        outcome.filter(|_| is_shown)
    }

    fn leave(&mut self, is_block_exit: bool) -> Result<(), NotEnded> {
        match &mut self.stage {
            LockStage::Running(blocks @ 2..) if is_block_exit => {
                *blocks -= 1;
                Err(NotEnded::Nested)
            }
            LockStage::Granted | LockStage::Running(_) => Ok(()),
            LockStage::Lingering | LockStage::Ending(_) | LockStage::Ended(_) => Err(NotEnded::NotOwned),
        }
    }

    /// A deferred release needs none if its last retry would still find the grant.
    fn needs_confirmation(&self, now: u64) -> bool {
        !self.rules.lacks_renewal
            && now.saturating_sub(self.granted_at) >= CONFIRM_AFTER
            && self.leases.iter().any(|lease| lease.not_before < Some(now.saturating_add(RELEASE_TIMEOUT)))
    }
}

// Queries.
impl Lifecycle {
    /// Whether the holder can still use and end the locks.
    pub(crate) const fn is_owned(&self) -> bool {
        matches!(self.stage, LockStage::Granted | LockStage::Running(_))
    }

    /// Whether the end has not started.
    pub(crate) const fn is_active(&self) -> bool {
        self.end_record().is_none()
    }

    /// Whether the locks are neither lost nor ended.
    pub(crate) const fn is_protected(&self) -> bool {
        self.is_active() && self.loss.is_none()
    }

    pub(crate) const fn has_block(&self) -> bool {
        matches!(self.stage, LockStage::Running(_))
    }

    pub(crate) const fn scopes(&self) -> usize {
        if let LockStage::Running(scopes) = self.stage { scopes } else { 0 }
    }

    /// Whether a block has started, so that its end must report any loss.
    pub(crate) fn needs_outcome(&self) -> bool {
        self.end_record().map_or(self.stage != LockStage::Granted, |end| end.is_block)
    }

    /// Whether the end reports a loss as that of a block. The explicit release of a plain ticket only reports its response.
    pub(crate) fn is_block_end(&self) -> bool {
        self.end_record().is_some_and(|end| end.kind == EndKind::Exit || end.is_block && self.rules.is_hold)
    }

    /// Whether the outcome is final.
    pub(crate) const fn has_ended(&self) -> bool {
        matches!(self.stage, LockStage::Ended(_))
    }

    pub(crate) fn end_kind(&self) -> Option<EndKind> {
        self.end_record().map(|end| end.kind)
    }

    /// The error of locks that were given up before any block, once a lease has expired.
    pub(crate) fn expired_unused(&self, now: u64) -> Option<StartError> {
        let is_unused = |end: End| !end.is_block && matches!(end.kind, EndKind::Abandon | EndKind::LetExpire);
        let (lock, expiry) = self.end_record().is_some_and(is_unused).then(|| self.earliest())?;
        (expiry <= now).then_some(StartError::InsufficientLease { lock, left: 0, wanted: 0 })
    }

    pub(crate) const fn is_kept(&self) -> bool {
        self.is_kept
    }

    pub(crate) const fn is_auto_renewed(&self) -> bool {
        self.renewal.is_some()
    }

    pub(crate) const fn is_stop_requested(&self) -> bool {
        !matches!(self.stop, Stop::None)
    }

    pub(crate) const fn is_taken_by_close(&self) -> bool {
        self.is_taken_by_close
    }

    pub(crate) const fn granted_at(&self) -> u64 {
        self.granted_at
    }

    /// The holder's estimate of the expiry. A lock that the server no longer has, or a close has released, has expired.
    pub(crate) fn expiry(&self, lock: usize) -> u64 {
        let is_released = self.is_taken_by_close && self.stage == LockStage::Granted;
        self.leases.get(lock).filter(|_| !is_released).and_then(|lease| lease.expiry).unwrap_or_default()
    }

    /// The lock that expires first, and its expiry.
    pub(crate) fn earliest(&self) -> (usize, u64) {
        let expiries = self.leases.iter().map(|lease| lease.expiry).enumerate();
        let (lock, expiry) = expiries.min_by_key(|&(_, expiry)| expiry).unwrap_or_default();
        (lock, expiry.unwrap_or_default())
    }

    pub(crate) const fn loss(&self) -> Option<Loss> {
        self.loss
    }

    /// Everything that a task can be waiting for. The tasks are woken when it changes.
    pub(crate) const fn progress(&self) -> impl PartialEq + use<> {
        let revision = if let Some(renewal) = self.renewal { renewal.revision } else { 0 };
        (self.loss.is_some(), self.stop, self.is_active(), self.has_ended(), revision)
    }

    fn is_unstarted_hold(&self) -> bool {
        self.rules.is_hold && self.stage == LockStage::Granted
    }

    const fn end_record(&self) -> Option<End> {
        if let LockStage::Ending(end) | LockStage::Ended(end) = self.stage { Some(end) } else { None }
    }

    fn notice(&self) -> u64 {
        nanos(loss_notice(self.rules.lease_secs))
    }
}
