//! Held locks, shared between threads, and their loss notification.

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::args::seconds;
use super::collected;
use super::error::{Core, ErrorInfo};
use super::lock_info::{LockInfo, describe};
use crate::config::options::{RenewalPlan, StartPlan};
use crate::lease::holder::Holder;
use crate::lease::renewal::IfKept;
use crate::lock::end::PendingEnd;
use crate::lock::locks::Locks;
use crate::lock::ticket::{enter, start_error};
use crate::operation::input::whole_secs;
use crate::state::lifecycle::{EndKind, Lifecycle, Loss, Nesting, NotEnded, Signal};
use crate::system::clock::nanos;
use crate::system::fork::ForkGuard;
use crate::types::message::Message;
use crate::{Domain, ErrorKind, Kept, LossReason, PortableGrant, Ticket};

/// One held lock, or several that were acquired together.
///
/// Clones share the locks, which are released only once: afterwards, operations fail with `NotHeld`. The signals
/// stay readable after that.
///
/// Dropping the last clone is what a finalizer does, and never releases a lock, because its work may still be running.
/// A `hold` stays renewed, and any other lease expires. A close treats the locks as it would with their handle.
#[derive(Clone, Debug)]
pub struct Handle(Arc<Inner>);

/// Everything except `locks` is also readable in a forked child.
#[derive(Debug)]
struct Inner {
    first: LockInfo,
    /// Every lock of a set. Empty for a single lock, which saves an allocation.
    set: Box<[LockInfo]>,
    origin: Origin,
    /// Whether a claim has returned the locks. Until then, dropping them releases them.
    is_claimed: AtomicBool,
    /// Created on first use, so that methods can return references.
    signal: OnceLock<Monitor>,
    warning: OnceLock<Arc<str>>,
    is_hold: bool,
    domain: Option<Domain>,
    /// `None` only while this is dropped.
    locks: Option<ForkGuard<Locks>>,
    core: Core,
}

impl Drop for Inner {
    fn drop(&mut self) {
        let is_owned = |locks: &Locks| locks.holder().acquisition.read(Lifecycle::is_owned);
        let is_claimed = *self.is_claimed.get_mut();
        if let Some(locks) = self.locks.take_if(|locks| is_claimed && locks.get().is_some_and(is_owned)) {
            collected::insert(&self.core, locks);
        }
    }
}

/// How a handle obtained its locks.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    Acquired(StartPlan),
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
            is_claimed: AtomicBool::new(false),
            signal: OnceLock::new(),
            warning: OnceLock::new(),
            is_hold: locks.first().params.is_hold,
            domain: locks.domain(),
            locks: Some(ForkGuard::new(locks)),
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

    /// Whether the locks belong to a [`hold`](super::AcquireArgs::hold).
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
        let Err(error) = self.local()?.check_lease() else { return Ok(()) };
        self.owned()?;
        if !self.has_block() {
            self.abandon();
        }
        Err(error.into())
    }

    /// Hands the locks to the user's code. This starts a `hold`, the options of any other acquire, or the renewal of a
    /// leadership.
    pub(super) fn deliver(&self) -> Result<(), ErrorInfo> {
        let locks = self.local()?;
        let warning = match &self.0.origin {
            Origin::Acquired(plan) => locks.deliver(plan),
            Origin::Elected => locks.check_lease().and_then(|()| locks.first().start_leading()).map(|_| None),
        };
        self.set_warning(warning.inspect_err(|_| self.abandon())?);
        self.0.is_claimed.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Signals every monitor that is not [loss-only](Monitor::loss_only), because the block was cancelled. The
    /// locks stay held and renewed until its exit.
    pub fn request_stop(&self) {
        if let Ok(holder) = self.holder() {
            holder.acquisition.update(Lifecycle::request_stop);
        }
    }

    /// Opens a scope; see [`Ticket::enter`]. Close it with [`end`](Self::end). Scopes can nest or overlap, and only the
    /// last end releases the locks. A claimed `hold` has no scope yet.
    ///
    /// # Errors
    /// `InsufficientLease` if a lease has expired, `Closed`, or `NotHeld` if a `hold` is lost. The locks have then
    /// ended, unless another scope is open. `NotHeld` or `Forked` unless they are [owned](Self::is_owned).
    pub fn enter(&self) -> Result<(), ErrorInfo> {
        self.unless_expired(|_| {
            let Err(error) = enter(self.local()?.tickets(), Nesting::Counted) else { return Ok(()) };
            let holder = self.owned()?.holder();
            if holder.acquisition.read(Lifecycle::scopes) == 0 {
                self.abandon();
                holder.report(holder.acquisition.read(Lifecycle::outcome).filter(|_| self.is_hold()))?;
            }
            Err(error.into())
        })
    }

    /// Like [`check`](Self::check), but any unexpired lease passes, and so do locks that were released normally.
    ///
    /// # Errors
    /// `InsufficientLease` or `Closed`.
    pub fn check_expiry(&self) -> Result<(), ErrorInfo> {
        self.unless_expired(|it| if it.is_owned() && it.remaining() <= 0.0 { it.check() } else { Ok(()) })
    }

    /// Whether a block has started and has not ended.
    #[must_use]
    pub fn has_block(&self) -> bool {
        self.read(Lifecycle::has_block) == Some(true)
    }

    /// The number of open scopes. With more than one, the next [`end`](Self::end) leaves the locks held.
    #[must_use]
    pub fn scopes(&self) -> usize {
        self.read(Lifecycle::scopes).unwrap_or(0)
    }

    /// Whether auto-renewal has started, even if it has ended since.
    #[must_use]
    pub fn is_auto_renewed(&self) -> bool {
        self.is_hold() || self.read(Lifecycle::is_auto_renewed) == Some(true)
    }

    /// The [warning](Monitor::warning) about the time limit of the auto-renewal.
    #[must_use]
    pub fn warning(&self) -> Option<&str> {
        self.0.warning.get().map(|warning| &**warning)
    }

    /// The monitor of stop requests and losses. Its checks read the clock.
    ///
    /// # Errors
    /// `Forked`, or `NotHeld` if the locks have ended before the first use of any signal.
    pub fn signal(&self) -> Result<&Monitor, ErrorInfo> {
        if let Some(monitor) = self.0.signal.get() {
            return Ok(monitor);
        }
        let kept = Kept { warning: self.0.warning.get().cloned(), ..Kept::new(self.watched()?.clone()) };
        Ok(self.0.signal.get_or_init(|| self.monitor_of(kept)))
    }

    /// Like [`signal`](Self::signal), for a binding that needs its own copy.
    ///
    /// # Errors
    /// `NotHeld` or `Forked` unless the locks are [owned](Self::is_owned).
    pub fn monitor(&self) -> Result<Monitor, ErrorInfo> {
        self.owned().and_then(|_| self.signal()).cloned()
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
        let kept = self.owned()?.keep(up_to)?;
        self.set_warning(kept.warning.clone());
        Ok(self.monitor_of(kept))
    }

    /// Like [`keep`](Self::keep), but replaces any earlier time limit. The token and the signals stay the same.
    /// Renewals request `lease` seconds, if that is longer than the lease of the acquire.
    ///
    /// # Errors
    /// Those of `keep`. The previous renewal then continues.
    pub fn replace_keep(&self, up_to: f64, lease: Option<f64>) -> Result<Monitor, ErrorInfo> {
        let up_to = seconds("up_to", up_to)?;
        let lease = lease.map(|lease| seconds("lease", lease)).transpose()?;
        let later_lease = lease.and_then(whole_secs).map(|secs| (Duration::ZERO, secs));
        let holder = self.owned()?.holder();
        let plan = RenewalPlan { later_lease, ..up_to.into() };
        let kept = holder.keep(plan, IfKept::Replace).map_err(|cause| holder.error(cause, 0))?;
        Ok(self.monitor_of(kept))
    }

    /// Detaches the locks as plain data; see [`Ticket::into_grant`].
    ///
    /// # Errors
    /// `NotHeld` or `Forked` unless the locks are [owned](Self::is_owned). `InvalidInput` for a `hold`.
    pub fn take_grants(&self) -> Result<Vec<PortableGrant>, ErrorInfo> {
        let locks = self.local()?;
        PendingEnd::new(Cow::Borrowed(locks.holder()), Lifecycle::detach)
            .map_err(|why| self.not_ended(why))?;
        Ok(locks.tickets().iter().map(Ticket::detached_grant).collect())
    }

    /// Like the last [`end`](Self::end), but in the background. Does nothing unless the locks are owned.
    pub fn discard(&self) {
        drop(self.end_locks(EndKind::Discard));
    }

    /// Ends a block, and defers the release by `delay` seconds, in the background. After a loss, or if the server
    /// cannot defer the release, the leases expire instead. Does nothing else while another block is running.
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

    /// Releases the locks, because the work never starts. A minimum hold does not apply.
    pub fn abandon(&self) {
        drop(self.end_locks(EndKind::Abandon));
    }

    pub(super) fn core(&self) -> &Core {
        &self.0.core
    }

    /// The client's clock, and the earliest expiry on it.
    pub(super) fn expiry(&self) -> Option<(fn() -> u64, u64)> {
        let Holder { shared, acquisition } = self.holder().ok()?;
        Some((shared.config.environment.now, acquisition.read(|lifecycle| lifecycle.earliest().1)))
    }

    /// Whether a block has started, so that its end must report any loss.
    #[must_use]
    pub fn needs_outcome(&self) -> bool {
        // In a forked child, the outcome of a `hold` is an error.
        self.read(Lifecycle::needs_outcome).unwrap_or(self.is_hold())
    }

    /// The locks, unless this is a forked child.
    pub(super) fn local(&self) -> Result<&Locks, ErrorInfo> {
        self.0.locks.as_ref().and_then(ForkGuard::get).ok_or_else(ErrorInfo::forked)
    }

    pub(super) fn holder(&self) -> Result<&Holder, ErrorInfo> {
        self.local().map(Locks::holder)
    }

    /// Enables the signals, unless the locks have ended before the first use of any.
    pub(super) fn watched(&self) -> Result<&Holder, ErrorInfo> {
        let holder = self.holder()?;
        if holder.acquisition.update(Lifecycle::watch) {
            Ok(holder)
        } else {
            Err(self.not_ended(NotEnded::NotOwned))
        }
    }

    /// `None` in a forked child.
    pub(super) fn read<T>(&self, query: impl FnOnce(&Lifecycle) -> T) -> Option<T> {
        Some(self.0.locks.as_ref()?.get()?.holder().acquisition.read(query))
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

    /// A failed lease check releases the locks, so later ones repeat its error instead of `NotHeld`.
    fn unless_expired(&self, check: impl FnOnce(&Self) -> Result<(), ErrorInfo>) -> Result<(), ErrorInfo> {
        let result = check(self);
        let Some(locks) = self.local().ok().filter(|_| !self.is_owned()) else { return result };
        let error = locks.holder().update(|lifecycle, now| lifecycle.expired_unused(now.time));
        error.map_or(result, |error| Err(start_error(locks.tickets(), error).into()))
    }

    fn set_warning(&self, warning: Option<Arc<str>>) {
        drop(warning.map(|warning| self.0.warning.set(warning)));
    }

    fn monitor_of(&self, kept: Kept) -> Monitor {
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
