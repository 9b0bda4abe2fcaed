//! Chooses the leases of `ticketing hold` and `ticketing elect`.

use std::time::Duration;

use ticketing::{AcquireOptions, RenewalPlan};

use crate::args::grace::Grace;
use crate::args::{Elect, Hold, LossSignal, MAX_LEASE};

/// Added to `--keep`, because the command's own clock starts only after it has been loaded.
const STARTUP_ALLOWANCE: Duration = Duration::from_secs(1);

/// The timing options and the limit of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeasePlan {
    /// `--lease`, rounded up as the client does.
    lease: Duration,
    pub(crate) grace: Grace,
    #[cfg_attr(windows, allow(dead_code, reason = "Windows has no signals"))]
    pub(crate) loss_signal: LossSignal,
    #[cfg_attr(windows, allow(dead_code, reason = "closing the job object kills its processes"))]
    pub(crate) leave_background: bool,
    /// How long the lease is renewed. Zero makes the first lease the time limit, and `None` sets no limit.
    pub(crate) keep: Option<Duration>,
    pub(crate) min_hold: Duration,
    min_remaining: Duration,
    /// The maximum number of holders.
    pub(crate) limit: u16,
}

impl LeasePlan {
    /// The arguments must have been validated.
    pub(crate) fn new(args: &Hold) -> Self {
        Self {
            lease: Duration::from_secs(whole_secs(args.request.lease)),
            grace: Grace::new(args.grace, args.request.lease),
            loss_signal: args.loss_signal,
            leave_background: args.leave_background,
            keep: args.keep,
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
            loss_signal: args.loss_signal,
            leave_background: args.leave_background,
            keep: None,
            min_hold: Duration::ZERO,
            min_remaining: Duration::ZERO,
            limit: 1,
        }
    }

    pub(crate) fn options(&self, wait: Duration) -> AcquireOptions {
        // The first lease covers as much of the minimum hold as possible, in case this host crashes.
        let lease = self.lease.max(self.min_hold.min(MAX_LEASE));
        // With less than the grace period, the command would be terminated as soon as it starts.
        AcquireOptions { wait, lease, min_remaining: Some(self.min_remaining.max(self.grace.term())) }
    }

    /// Auto-renewal for the run time and the grace period. `None` sets no limit.
    pub(crate) fn renewal(&self) -> Option<RenewalPlan> {
        let (plan, grace) = (RenewalPlan::from(self.keep?), self.grace.term());
        Some(if plan.up_to.is_zero() {
            // The command may use all of its lease except the grace period.
            RenewalPlan { max_notice: grace, ..plan }
        } else {
            // The client warns if `up_to` exceeds `--max-hold`, so time that the user did not request is in the margin.
            RenewalPlan { margin: STARTUP_ALLOWANCE.saturating_add(grace), ..plan }
        })
    }

    /// `--keep`, if it was given.
    pub(crate) fn time_limit(&self) -> Option<Duration> {
        self.keep.filter(|keep| !keep.is_zero())
    }

    /// How long the command may run if its lease lasts.
    pub(crate) fn run_time(&self) -> Duration {
        self.time_limit().map_or(Duration::MAX, |keep| keep.saturating_add(STARTUP_ALLOWANCE))
    }
}

fn whole_secs(duration: Duration) -> u64 {
    duration.as_secs().saturating_add((duration.subsec_nanos() > 0).into())
}
