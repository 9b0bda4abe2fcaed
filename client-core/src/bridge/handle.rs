//! Held locks, shared between threads, and their loss notification.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use super::args::seconds;
use super::error::{Core, ErrorInfo};
use super::lock_info::{LockInfo, describe};
use crate::lease::holder::Holder;
use crate::lease::renewal::IfKept;
use crate::lock::end::PendingEnd;
use crate::lock::locks::Locks;
use crate::lock::ticket::{check_leases, enter};
use crate::state::lifecycle::{EndKind, Lifecycle, Loss, Nesting, NotEnded, Signal};
use crate::system::clock::nanos;
use crate::system::fork::ForkGuard;
use crate::types::message::Message;
use crate::{Domain, ErrorKind, Kept, LossReason, PortableGrant, Ticket, TicketError};

/// One held lock, or several that were acquired together.
///
/// Clones share the locks, which are released only once: afterwards, operations fail with `NotHeld`. Dropping
/// the last clone is equivalent to [`discard`](Handle::discard).
#[derive(Clone, Debug)]
pub struct Handle(Arc<Inner>);

/// It never changes. Everything except `locks` is also readable in a forked child.
#[derive(Debug)]
struct Inner {
    first: LockInfo,
    /// Every lock of a set. Empty for a single lock, which saves an allocation.
    set: Box<[LockInfo]>,
    origin: Origin,
    is_hold: bool,
    domain: Option<Domain>,
    locks: ForkGuard<Locks>,
    core: Core,
}

/// How a handle obtained its locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Acquired { min_hold: Duration },
    Adopted,
    Elected,
}

impl Handle {
    pub(super) fn new(core: Core, locks: Locks, origin: Origin) -> Self {
        let info = |ticket: &Ticket| LockInfo {
            key: ticket.shared_key(),
            token: ticket.token(),
            owner: ticket.owner(),
            generation: ticket.generation(),
            slot: ticket.slot(),
            share: ticket.share(),
        };
        Self(Arc::new(Inner {
            first: info(locks.first()),
            set: if locks.one().is_some() {
                Box::default()
            } else {
                locks.tickets().iter().map(info).collect()
            },
            origin,
            is_hold: locks.first().params.is_hold,
            domain: locks.domain(),
            locks: ForkGuard::new(locks),
            core,
        }))
    }

    /// The locks, in bytewise key order. There is at least one.
    #[must_use]
    pub fn locks(&self) -> &[LockInfo] {
        if self.is_set() { &self.0.set } else { std::slice::from_ref(self.first()) }
    }

    /// The first of the [`locks`](Self::locks).
    #[must_use]
    pub fn first(&self) -> &LockInfo {
        &self.0.first
    }

    /// Whether the locks were requested as a list, even if it had only one element.
    #[must_use]
    pub fn is_set(&self) -> bool {
        !self.0.set.is_empty()
    }

    /// The fencing domain, if the server reported one.
    #[must_use]
    pub fn domain(&self) -> Option<Domain> {
        self.0.domain
    }

    /// Whether the locks were acquired with the preset of [`hold`](super::AcquireArgs::hold).
    #[must_use]
    pub fn is_hold(&self) -> bool {
        self.0.is_hold
    }

    /// Whether this process is still responsible for the release.
    #[must_use]
    pub fn is_owned(&self) -> bool {
        self.read(Lifecycle::is_owned) == Some(true)
    }

    /// A lower bound on the shortest remaining lease, in seconds. 0 unless the locks are
    /// [owned](Self::is_owned).
    #[must_use]
    pub fn remaining(&self) -> f64 {
        self.owned().map(Locks::remaining).unwrap_or_default().as_secs_f64()
    }

    /// Returns the locks as plain data, without detaching them.
    #[must_use]
    pub fn to_grants(&self) -> Vec<PortableGrant> {
        let remaining = self.owned().map(Locks::tickets).unwrap_or_default().iter().map(Ticket::remaining);
        let remaining = remaining.chain(std::iter::repeat(Duration::ZERO));
        let grant = |(lock, remaining): (&LockInfo, _)| {
            let LockInfo { token, owner, share, .. } = *lock;
            PortableGrant { key: lock.key.to_string(), token, owner, domain: self.domain(), remaining, share }
        };
        self.locks().iter().zip(remaining).map(grant).collect()
    }

    /// Repeats the check of [`Call::claim`](super::Call::claim), for a handle that has waited since then.
    ///
    /// # Errors
    /// `InsufficientLease` or `Closed`, after which the locks are released unless a block is running.
    /// `NotHeld` or `Forked` unless they are [owned](Self::is_owned).
    pub fn check(&self) -> Result<(), ErrorInfo> {
        self.require(check_leases)
    }

    /// Hands the locks to the user's code, which starts a minimum hold, or the renewal of a leadership.
    pub(super) fn deliver(&self) -> Result<(), ErrorInfo> {
        self.check()?;
        if let Origin::Acquired { min_hold } = self.0.origin
            && !min_hold.is_zero()
        {
            self.local()?.tickets().iter().try_for_each(|ticket| ticket.set_min_hold(min_hold))?;
        }
        if !self.is_elected() {
            return Ok(());
        }
        self.require(|tickets| tickets.iter().try_for_each(|ticket| ticket.start_leading().map(drop)))
    }

    /// Signals every monitor that is not [loss-only](Monitor::loss_only), because the block was cancelled. The
    /// locks stay held and renewed until its exit.
    pub fn request_stop(&self) {
        if let Ok(holder) = self.holder() {
            holder.acquisition.update(Lifecycle::request_stop);
        }
    }

    /// Starts a block that holds the locks; see [`Ticket::enter`]. End it with [`exit`](Self::exit).
    /// Blocks can nest or overlap, and only the last exit releases the locks. The first block of a `hold` starts its
    /// auto-renewal, which [`keep`](Self::keep) can limit.
    ///
    /// # Errors
    /// As for [`check`](Self::check), but any unexpired lease passes. The first block of a `hold` needs its loss notice,
    /// so call [`renew_late_grant`](Self::renew_late_grant) first.
    pub fn enter(&self) -> Result<(), ErrorInfo> {
        self.require(|tickets| enter(tickets, Nesting::Counted))
    }

    /// Keeps the locks and their client alive without a clone of this handle, until the locks end or are lost. Call
    /// it after the start of a `hold` that has no scope, so that garbage collection cannot release it under its work.
    pub fn retain(&self) {
        let Ok(holder) = self.holder() else { return };
        let (handle, loss) = (self.clone(), holder.monitor().loss_only());
        loss.clone().before_signal(Box::new(move || {
            if !loss.is_lost_or_released() {
                loss.clone().shared().spawn(async move {
                    loss.lost().await;
                    drop(handle);
                });
            }
        }));
    }

    /// Whether a block has been entered and has not exited.
    #[must_use]
    pub fn has_block(&self) -> bool {
        self.read(Lifecycle::has_block) == Some(true)
    }

    /// Returns the loss notification for a block. It works with and without auto-renewal.
    ///
    /// # Errors
    /// `NotHeld` or `Forked` unless the locks are [owned](Self::is_owned).
    pub fn monitor(&self) -> Result<Monitor, ErrorInfo> {
        Ok(self.monitor_of(self.owned()?.holder().monitor()))
    }

    /// Like [`monitor`](Self::monitor), for a binding whose blocks throw the signal's error. In a `hold`, that error is
    /// always `NotHeld`, because `Closed` would mean that the block never ran.
    ///
    /// # Errors
    /// Those of `monitor`.
    pub fn outcome_monitor(&self) -> Result<Monitor, ErrorInfo> {
        Ok(Monitor { is_outcome: self.is_hold(), ..self.monitor()? })
    }

    /// Starts auto-renewal; see [`Ticket::keep`].
    ///
    /// # Errors
    /// Those of that method and of [`monitor`](Self::monitor).
    pub fn keep(&self, up_to: f64) -> Result<Monitor, ErrorInfo> {
        let up_to = seconds("up_to", up_to)?;
        Ok(self.monitor_of(self.owned()?.keep(up_to)?))
    }

    /// Like [`keep`](Self::keep), but replaces a default auto-renewal that an adapter has started. The monitor
    /// of that renewal reports a release.
    ///
    /// # Errors
    /// Those of `keep`. The previous renewal then continues.
    pub fn replace_keep(&self, up_to: f64) -> Result<Monitor, ErrorInfo> {
        let up_to = seconds("up_to", up_to)?;
        let holder = self.owned()?.holder();
        let kept = holder.keep(up_to.into(), IfKept::Replace).map_err(|cause| holder.error(cause, 0))?;
        Ok(self.monitor_of(kept))
    }

    /// Detaches the locks as plain data; see [`Ticket::into_grant`].
    ///
    /// # Errors
    /// `NotHeld` or `Forked` unless the locks are [owned](Self::is_owned). `InvalidInput` once the block of a
    /// `hold` has started.
    pub fn take_grants(&self) -> Result<Vec<PortableGrant>, ErrorInfo> {
        let locks = self.local()?;
        PendingEnd::new(Cow::Borrowed(locks.holder()), Lifecycle::detach)
            .map_err(|why| self.not_ended(why))?;
        Ok(locks.tickets().iter().map(Ticket::detached_grant).collect())
    }

    /// Like the last [`exit`](Self::exit), but in the background. Does nothing unless the locks are owned.
    pub fn discard(&self) {
        drop(self.end_locks(EndKind::Discard));
    }

    /// Ends a block, and defers the release by `delay` seconds, in the background. After a loss, the leases expire
    /// instead. If the server cannot defer it, the locks stay auto-renewed for that time, or until a stop request.
    /// Does nothing else while another block is running.
    ///
    /// # Errors
    /// `InvalidInput`. `NotHeld` or `Forked` unless the locks are [owned](Self::is_owned).
    pub fn exit_after(&self, delay: f64) -> Result<(), ErrorInfo> {
        let (delay, holder) = (seconds("delay", delay)?, self.holder()?.clone());
        match holder.acquisition.update(Lifecycle::linger) {
            Ok(()) => {}
            Err(NotEnded::Nested) => return Ok(()),
            Err(why) => return Err(self.not_ended(why)),
        }
        // The work has ended, so an expiry during the delay is not a loss.
        holder.acquisition.record_release(holder.shared.moment());
        let (handle, shared) = (self.clone(), Arc::clone(&holder.shared));
        let end = holder.end_lingering_at(shared.now().saturating_add(nanos(delay)));
        shared.spawn(async move {
            end.await;
            // Until here, it keeps the client alive.
            drop(handle);
        });
        Ok(())
    }

    /// Stops auto-renewal and lets the leases expire. For a block that has ended while work that it started
    /// may still be running. The monitors report a loss.
    pub fn let_expire(&self) {
        drop(self.end_locks(EndKind::LetExpire));
    }

    /// Undoes the acquire or adoption, because the work never starts. A minimum hold does not apply.
    pub fn abandon(&self) {
        let kind = if self.0.origin == Origin::Adopted { EndKind::LetExpire } else { EndKind::Abandon };
        drop(self.end_locks(kind));
    }

    pub(super) fn core(&self) -> &Core {
        &self.0.core
    }

    /// The client's clock, and the earliest expiry on it.
    pub(super) fn expiry(&self) -> Option<(fn() -> u64, u64)> {
        let Holder { shared, acquisition } = self.holder().ok()?;
        Some((shared.config.environment.now, acquisition.read(|lifecycle| lifecycle.earliest().1)))
    }

    pub(super) fn is_elected(&self) -> bool {
        self.0.origin == Origin::Elected
    }

    /// Whether the block of a `hold` has started, so that its end must report any loss.
    #[must_use]
    pub fn needs_outcome(&self) -> bool {
        // In a forked child, the outcome is an error.
        self.is_hold() && self.read(Lifecycle::needs_outcome) != Some(false)
    }

    /// The locks, unless this is a forked child.
    pub(super) fn local(&self) -> Result<&Locks, ErrorInfo> {
        self.0.locks.get().ok_or_else(ErrorInfo::forked)
    }

    pub(super) fn holder(&self) -> Result<&Holder, ErrorInfo> {
        self.local().map(Locks::holder)
    }

    /// `None` in a forked child.
    pub(super) fn read<T>(&self, query: impl FnOnce(&Lifecycle) -> T) -> Option<T> {
        Some(self.0.locks.get()?.holder().acquisition.read(query))
    }

    /// The part of a message that explains a loss.
    pub(super) fn explain(&self, reason: LossReason) -> Message {
        self.holder().map_or_else(|_| reason.message(), |holder| holder.explain(reason).message())
    }

    pub(super) fn owned(&self) -> Result<&Locks, ErrorInfo> {
        if self.is_owned() { self.local() } else { Err(self.not_ended(NotEnded::NotOwned)) }
    }

    pub(super) fn end_locks(&self, kind: EndKind) -> Result<PendingEnd<'static>, NotEnded> {
        let holder = self.holder().map_err(|_| NotEnded::NotOwned)?;
        PendingEnd::new(Cow::Owned(holder.clone()), |lifecycle, now| lifecycle.end(kind, now))
    }

    pub(super) fn not_ended(&self, why: NotEnded) -> ErrorInfo {
        if why == NotEnded::NeedsOutcome {
            let problem = ": cannot detach the ticket of a hold, which must report a loss; use `acquire`";
            return error(self.locks(), ErrorKind::InvalidInput, &Message::new(problem), None);
        }
        let left_to_expire =
            |it: &Lifecycle| it.outcome().filter(|_| it.end_kind() == Some(EndKind::LetExpire));
        let (suffix, loss) = match self.read(left_to_expire) {
            None => return ErrorInfo::forked(),
            Some(None) => (Message::new(": the ticket was already released or detached"), None),
            Some(Some(loss)) if loss.reason == LossReason::LeaseExpiring => {
                (Message::new(" was lost: its lease was left to expire"), Some(loss))
            }
            Some(Some(loss)) => (Message::new(" was lost: ").append(&self.explain(loss.reason)), Some(loss)),
        };
        let locks = affected(self.locks(), self.holder().ok().zip(loss));
        error(&locks, ErrorKind::NotHeld, &suffix, loss.map(|loss| loss.reason))
    }

    /// Undoes the acquire if `check` fails before any block has started.
    fn require(&self, check: fn(&[Ticket]) -> Result<(), TicketError>) -> Result<(), ErrorInfo> {
        let Err(error) = check(self.local()?.tickets()) else { return Ok(()) };
        self.owned()?;
        if !self.has_block() {
            self.abandon();
        }
        Err(error.into())
    }

    pub(super) fn monitor_of(&self, kept: Kept) -> Monitor {
        let (info, core) = (self.locks().into(), Arc::clone(&self.0.core));
        Monitor { kept: Arc::new(ForkGuard::new(kept)), info, core, is_outcome: false }
    }
}

/// The locks that a message names: those that the loss affects, if there is one.
pub(super) fn affected(locks: &[LockInfo], loss: Option<(&Holder, Loss)>) -> Vec<LockInfo> {
    let Some((holder, loss)) = loss else { return locks.to_vec() };
    holder.acquisition.affected(loss).into_iter().filter_map(|lock| locks.get(lock).cloned()).collect()
}

fn error(locks: &[LockInfo], kind: ErrorKind, suffix: &Message, reason: Option<LossReason>) -> ErrorInfo {
    let message = Message::from(describe(locks)).append(suffix);
    ErrorInfo::of_ticket(kind, message, locks.first(), locks.len() == 1, reason)
}

/// Reports the loss of a handle's locks. Cheap to clone, and does not own the locks.
#[derive(Clone, Debug)]
pub struct Monitor {
    pub(super) kept: Arc<ForkGuard<Kept>>,
    info: Arc<[LockInfo]>,
    pub(super) core: Core,
    is_outcome: bool,
}

impl Monitor {
    /// Returns the loss, or `None` if the locks are still held or were released.
    ///
    /// The error has a [`loss_reason`](ErrorInfo::loss_reason), and is `Closed` if that is the reason and
    /// `NotHeld` otherwise. In a forked child, it is always `Forked`.
    #[must_use]
    pub fn loss(&self) -> Option<ErrorInfo> {
        let Some(kept) = self.kept.get() else { return Some(ErrorInfo::forked()) };
        let (suffix, loss) = match kept.signal()? {
            Signal::Released => return None,
            Signal::Lost(loss) if loss.reason != LossReason::Closed => {
                (Message::new(" was lost: ").append(&kept.holder.explain(loss.reason).message()), Some(loss))
            }
            Signal::Lost(_) if kept.shared().is_closing() => {
                (Message::new(" was lost: the client was closed"), None)
            }
            Signal::Stop if kept.shared().is_closing() => {
                (Message::new(": a stop was requested, because the client was closed"), None)
            }
            Signal::Lost(_) | Signal::Stop => (Message::new(": a stop was requested"), None),
        };
        let kind = if loss.is_some() || self.is_outcome { ErrorKind::NotHeld } else { ErrorKind::Closed };
        let reason = loss.map_or(LossReason::Closed, |loss| loss.reason);
        Some(error(&affected(&self.info, Some(&kept.holder).zip(loss)), kind, &suffix, Some(reason)))
    }

    /// Returns a monitor that ignores stop requests; see [`Kept::loss_only`].
    #[must_use]
    pub fn loss_only(&self) -> Self {
        let Some(kept) = self.kept.get() else { return self.clone() };
        Self { kept: Arc::new(ForkGuard::new(kept.loss_only())), ..self.clone() }
    }

    /// See [`Kept::should_stop`]. Always `true` in a forked child.
    #[must_use]
    pub fn should_stop(&self) -> bool {
        self.kept.get().is_none_or(Kept::should_stop)
    }

    /// See [`Kept::warning`].
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.kept.get()?.warning()
    }
}
