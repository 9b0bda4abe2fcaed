//! Chooses the leases of `ticketing hold` and `ticketing lock`.
//!
//! With `--hold-at-least`, the process may exit before the lock may be released, so the lease has to expire at
//! the right time. A lease cannot be shortened. The lock therefore starts with a short lease that just covers
//! the minimum hold, and gets the full `--lease` only if the command is still running after that.

use std::time::Duration;

use ticketing::{AcquireOptions, RenewalPlan};

use crate::args::grace::Grace;
use crate::args::{Elect, Lock, LossSignal};

/// The longest renewal during the minimum hold, and therefore the most by which the lock outlasts it.
pub(crate) const BRIDGE_LEASE: Duration = Duration::from_secs(10);

/// Limits of the short lease, in seconds.
const SHORT_LEASE_SECS: (u64, u64) = (2, BRIDGE_LEASE.as_secs());

/// Added to `--keep`, because the command's own clock starts only after it has been loaded.
const STARTUP_ALLOWANCE: Duration = Duration::from_secs(1);

/// The timing options and the limit of a command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeasePlan {
    /// `--lease`, rounded up as the client does.
    pub(crate) lease: Duration,
    pub(crate) grace: Grace,
    #[cfg_attr(windows, allow(dead_code, reason = "Windows has no signals"))]
    pub(crate) loss_signal: LossSignal,
    pub(crate) keep: Option<Duration>,
    /// Whether the lease is renewed even without `keep`, and then without a time limit.
    pub(crate) is_hold: bool,
    pub(crate) min_hold: Duration,
    min_remaining: Duration,
    /// The maximum number of holders.
    pub(crate) limit: u16,
    /// `None` if the full lease expires just as early.
    pub(crate) short: Option<ShortLease>,
}

/// The leases that apply until the minimum hold has passed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShortLease {
    /// The lease of the acquire and of each auto-renewal.
    lease: Duration,
    /// The first renewal, which covers the minimum hold. Longer than `lease`, so that a server that can renew
    /// never declines it.
    pub(crate) first_renewal: Duration,
    pub(crate) grace: Grace,
}

impl LeasePlan {
    /// The arguments must have been validated.
    pub(crate) fn new(args: &Lock) -> Self {
        let min_hold = args.hold_at_least.unwrap_or_default();
        let min_remaining = args.request.min_remaining.unwrap_or_default();
        let (lease_secs, hold_secs) = (whole_secs(args.request.lease), whole_secs(min_hold));
        let short_secs = (hold_secs / 2)
            .clamp(SHORT_LEASE_SECS.0, SHORT_LEASE_SECS.1)
            .max(whole_secs(args.grace.unwrap_or_default().saturating_mul(2)))
            .max(whole_secs(min_remaining).saturating_add(1))
            .min(lease_secs);
        let renewal_secs = hold_secs.max(short_secs + 1);
        let is_shorter = if args.is_hold || args.keep.is_some() {
            // Auto-renewal with the full lease would extend it during the minimum hold.
            short_secs < lease_secs.max(hold_secs)
        } else {
            renewal_secs < lease_secs
        };
        let short = (hold_secs > 0 && is_shorter).then(|| {
            let lease = Duration::from_secs(short_secs);
            let grace = Grace::new(args.grace, lease);
            ShortLease { lease, first_renewal: Duration::from_secs(renewal_secs), grace }
        });
        Self {
            lease: Duration::from_secs(lease_secs),
            grace: Grace::new(args.grace, args.request.lease),
            loss_signal: args.loss_signal,
            keep: args.keep,
            is_hold: args.is_hold,
            min_hold,
            min_remaining,
            limit: args.request.limit(),
            short,
        }
    }

    /// A leader's lease is auto-renewed without a time limit.
    pub(crate) fn for_leader(args: &Elect) -> Self {
        Self {
            lease: Duration::from_secs(whole_secs(args.lease)),
            grace: Grace::new(args.grace, args.lease),
            loss_signal: args.loss_signal,
            keep: Some(Duration::MAX),
            is_hold: false,
            min_hold: Duration::ZERO,
            min_remaining: Duration::ZERO,
            limit: 1,
            short: None,
        }
    }

    /// The acquire with the `short` lease, or else with one that covers the minimum hold without renewals.
    pub(crate) fn options(&self, wait: Duration, short: Option<ShortLease>) -> AcquireOptions {
        let (lease, grace) =
            short.map_or((self.lease.max(self.min_hold), self.grace), |short| (short.lease, short.grace));
        // With less than the grace period, the command would be terminated as soon as it starts.
        AcquireOptions { wait, lease, min_remaining: Some(self.min_remaining.max(grace.term())) }
    }

    /// Auto-renewal for the run time and the grace period, with the full lease after the minimum hold.
    pub(crate) fn renewal(&self) -> RenewalPlan {
        // The client warns if `up_to` exceeds `--max-hold`, so time that the user did not request is in the margin.
        let up_to = self.keep.unwrap_or(self.lease);
        let margin = self.run_time().saturating_add(self.grace.term()).saturating_sub(up_to);
        let lease_secs = u8::try_from(self.lease.as_secs()).unwrap_or(u8::MAX);
        RenewalPlan { up_to, margin, later_lease: Some((self.min_hold, lease_secs)) }
    }

    /// How long the command may run if the lease is renewed.
    pub(crate) fn run_time(&self) -> Duration {
        let without_keep =
            if self.is_hold { Duration::MAX } else { self.lease.saturating_sub(self.grace.term()) };
        self.keep.map_or(without_keep, |keep| keep.saturating_add(STARTUP_ALLOWANCE))
    }
}

fn whole_secs(duration: Duration) -> u64 {
    duration.as_secs().saturating_add((duration.subsec_nanos() > 0).into())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Cli, Command};

    #[test]
    fn lease_covers_the_minimum_hold_and_little_more() {
        // The flags; the short lease and its first renewal; the lease without renewals.
        for (flags, short, fallback) in [
            ("--lease 60", None, 60),
            ("--keep 1h --hold-at-least 0", None, 60),
            ("--hold-at-least 100ms", Some((2, 3)), 60),
            ("--hold-at-least 9.5", Some((5, 10)), 60),
            ("--hold-at-least 1m --lease 4m", Some((10, 60)), 240),
            ("--hold-at-least 5 --grace 10", Some((20, 21)), 60),
            ("--hold-at-least 5 --min-remaining 30", Some((31, 32)), 60),
            ("--hold-at-least 5 --grace 40", None, 60),
            ("--hold-at-least 60", None, 60),
            ("--hold-at-least 250", None, 250),
            ("--hold-at-least 60 --keep 1h", Some((10, 60)), 60),
            ("--hold-at-least 250 --keep 1h --lease 5", Some((5, 250)), 250),
            ("--hold-at-least 1 --keep 1h --lease 2", None, 2),
        ] {
            let cli = Cli::parse_from(format!("ticketing lock k {flags} -- true").split(' '));
            let Command::Lock(args) = cli.command else { unreachable!() };
            let plan = LeasePlan::new(&args);
            let planned = plan.short.map(|short| (short.lease.as_secs(), short.first_renewal.as_secs()));
            assert_eq!(
                (planned, plan.options(Duration::ZERO, None).lease.as_secs()),
                (short, fallback),
                "{flags}"
            );
        }
    }
}
