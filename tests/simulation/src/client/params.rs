//! The parameters of a caller's acquire.

use std::sync::Arc;
use std::time::Duration;

use crate::context::{Context, Workload};
use crate::plan::MAX_LONG_WAIT_SECS;
use crate::time::{SECOND, Time};

/// The limits of shares. Small ones make holders disagree about the limit in a way that matters.
const SHARE_LIMITS: [u16; 6] = [2, 2, 3, 5, u16::MAX, u16::MAX];

/// An acquire of a script. It is verified if its outcome is indeterminate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScriptedAcquire {
    pub(crate) key: &'static str,
    pub(crate) limit: u16,
    pub(crate) wait_secs: u32,
    pub(crate) lease_secs: u8,
    /// The time from the grant to the release.
    pub(crate) hold: Time,
    /// The limits to set, one per second.
    pub(crate) later_limits: &'static [u16],
    /// The time by which the caller must have the lock.
    pub(crate) granted_by: Option<Time>,
}

#[derive(Debug)]
pub(super) struct AcquireParams {
    pub(super) key: Arc<str>,
    pub(super) wait_secs: u32,
    pub(super) lease_secs: u8,
    pub(super) limit: u16,
    /// The limits to set, each after a pause. They continue after the acquire has completed.
    pub(super) limit_changes: Vec<(Time, u16)>,
    /// Whether to query the queue position.
    pub(super) queries_position: bool,
    /// When to cancel the acquire, before its wait expires.
    pub(super) cancel_after: Option<Time>,
    /// The time from the grant to the release, for a scripted acquire.
    pub(super) scripted_hold: Option<Time>,
    /// Whether to auto-renew the lock until it is lost.
    pub(super) is_permanent: bool,
}

impl AcquireParams {
    pub(super) const fn exclusive(key: Arc<str>, wait_secs: u32, lease_secs: u8) -> Self {
        Self {
            key,
            wait_secs,
            lease_secs,
            limit: 1,
            limit_changes: Vec::new(),
            queries_position: false,
            cancel_after: None,
            scripted_hold: None,
            is_permanent: false,
        }
    }

    pub(super) fn scripted(
        ScriptedAcquire { key, limit, wait_secs, lease_secs, hold, later_limits, granted_by }: ScriptedAcquire,
    ) -> Self {
        let limit_changes = later_limits.iter().map(|&limit| (SECOND, limit)).collect();
        Self {
            limit,
            limit_changes,
            scripted_hold: Some(hold),
            cancel_after: granted_by.map(|at| at.saturating_sub(ticketing_kernel::now())),
            ..Self::exclusive(key.into(), wait_secs, lease_secs)
        }
    }

    pub(super) fn random(ctx: &mut Context) -> Self {
        let in_burst = ctx.workload == Workload::Burst;
        // During a burst, most workers contend for one key.
        let all_the_same = in_burst && ctx.random.chance(0.8);
        let index = if all_the_same { 0 } else { ctx.random.index(ctx.plan.keys.len()) };
        let usual = if in_burst { 3 } else { ctx.plan.usual_secs };
        let secs = |ctx: &mut Context, usual: u64, max: u64| {
            let max = if ctx.random.chance(0.05) { max } else { usual.min(max) };
            u8::try_from(ctx.random.between(1, max)).unwrap_or(1)
        };
        let lease_secs = secs(ctx, usual, if ctx.plan.is_long { 250 } else { 20 });
        let wait_secs = if ctx.random.chance(0.1) { 0 } else { secs(ctx, 3 * usual, 255) };
        let key = ctx.plan.keys.get(index).cloned().unwrap_or_else(|| "k".into());
        let mut params = Self::exclusive(key, wait_secs.into(), lease_secs);
        if ctx.plan.is_extended {
            params.extend(ctx, usual);
        }
        let waits = params.wait_secs > 0;
        params.queries_position = waits && ctx.random.chance(0.1);
        params.cancel_after = (waits && ctx.random.chance(0.15))
            .then(|| ctx.random.between(0, u64::from(params.wait_secs) * SECOND));
        params
    }

    /// Sometimes adds a long wait, a limit and changes of the limit.
    fn extend(&mut self, ctx: &mut Context, usual_secs: u64) {
        let random = &mut ctx.random;
        if random.chance(0.2) {
            self.wait_secs = u32::try_from(random.between(256, MAX_LONG_WAIT_SECS)).unwrap_or(256);
        }
        if random.chance(0.65) {
            self.limit = random.pick(&SHARE_LIMITS).unwrap_or(2);
            let changes = if random.chance(0.25) { random.between(1, 3) } else { 0 };
            let change =
                |_| (random.around(usual_secs * SECOND / 10), random.pick(&SHARE_LIMITS).unwrap_or(2));
            self.limit_changes = (0..changes).map(change).collect();
        }
    }

    /// The wait for a call that does not handle a response which misses the client's grace period.
    pub(super) fn short_wait(&self) -> Duration {
        Duration::from_secs(self.wait_secs.min(200).into())
    }

    /// The lowest limit that the acquire has at any time.
    pub(super) fn min_limit(&self) -> u16 {
        self.limit_changes.iter().map(|&(_, limit)| limit).fold(self.limit, u16::min)
    }
}
