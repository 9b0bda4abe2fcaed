//! Chooses the leases of `ticketing hold` and `ticketing lock`.

use std::time::Duration;

use ticketing::{AcquireOptions, RenewalPlan};

use crate::args::grace::Grace;
use crate::args::{Elect, Lock, LossSignal, MAX_LEASE};

/// Added to `--keep`, because the command's own clock starts only after it has been loaded.
const STARTUP_ALLOWANCE: Duration = Duration::from_secs(1);

/// The timing options and the limit of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeasePlan {
    /// `--lease`, rounded up as the client does.
    pub(crate) lease: Duration,
    pub(crate) grace: Grace,
    /// `--grace`, if it was given.
    pub(super) explicit_grace: Option<Duration>,
    #[cfg_attr(windows, allow(dead_code, reason = "Windows has no signals"))]
    pub(crate) loss_signal: LossSignal,
    #[cfg_attr(windows, allow(dead_code, reason = "closing the job object kills its processes"))]
    pub(crate) leave_background: bool,
    pub(crate) keep: Option<Duration>,
    /// Whether the lease is renewed even without `keep`, and then without a time limit.
    pub(crate) is_hold: bool,
    pub(crate) min_hold: Duration,
    pub(super) min_remaining: Duration,
    /// The maximum number of holders.
    pub(crate) limit: u16,
}

impl LeasePlan {
    /// The arguments must have been validated.
    pub(crate) fn new(args: &Lock) -> Self {
        Self {
            lease: Duration::from_secs(whole_secs(args.request.lease)),
            grace: Grace::new(args.grace, args.request.lease),
            explicit_grace: args.grace,
            loss_signal: args.loss_signal,
            leave_background: args.leave_background,
            keep: args.keep,
            is_hold: args.is_hold,
            min_hold: args.hold_at_least.unwrap_or_default(),
            min_remaining: args.request.min_remaining.unwrap_or_default(),
            limit: args.request.limit(),
        }
    }

    /// A leader's lease is auto-renewed without a time limit.
    pub(crate) fn for_leader(args: &Elect) -> Self {
        Self {
            lease: Duration::from_secs(whole_secs(args.lease)),
            grace: Grace::new(args.grace, args.lease),
            explicit_grace: args.grace,
            loss_signal: args.loss_signal,
            leave_background: args.leave_background,
            keep: Some(Duration::MAX),
            is_hold: false,
            min_hold: Duration::ZERO,
            min_remaining: Duration::ZERO,
            limit: 1,
        }
    }

    /// The lease that covers as much of the minimum hold as possible without renewals.
    pub(crate) fn raised_lease(&self) -> Duration {
        self.lease.max(self.min_hold.min(MAX_LEASE))
    }

    pub(crate) fn options(&self, wait: Duration, lease: Duration, grace: Grace) -> AcquireOptions {
        // With less than the grace period, the command would be terminated as soon as it starts.
        AcquireOptions { wait, lease, min_remaining: Some(self.min_remaining.max(grace.term())) }
    }

    /// Auto-renewal for the run time and the grace period, with the full lease after `delay`.
    pub(crate) fn renewal(&self, delay: Duration) -> RenewalPlan {
        // The client warns if `up_to` exceeds `--max-hold`, so time that the user did not request is in the margin.
        let up_to = self.keep.unwrap_or(self.lease);
        let margin = self.run_time().saturating_add(self.grace.term()).saturating_sub(up_to);
        let lease_secs = u8::try_from(self.lease.as_secs()).unwrap_or(u8::MAX);
        RenewalPlan { up_to, margin, later_lease: Some((delay, lease_secs)) }
    }

    /// How long the command may run if the lease is renewed.
    pub(crate) fn run_time(&self) -> Duration {
        let without_keep =
            if self.is_hold { Duration::MAX } else { self.lease.saturating_sub(self.grace.term()) };
        self.keep.map_or(without_keep, |keep| keep.saturating_add(STARTUP_ALLOWANCE))
    }
}

pub(super) fn whole_secs(duration: Duration) -> u64 {
    duration.as_secs().saturating_add((duration.subsec_nanos() > 0).into())
}
