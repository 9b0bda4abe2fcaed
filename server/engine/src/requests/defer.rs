//! Deferred releases. A holder has finished its work, and its key stays locked for the rest of a minimum hold.
//!
//! A deferral has no log record of its own. A renewal replaces the lease with the delay, and a
//! [marker](crate::QueueEntryRef::deferral) says that the work has finished.
//!
//! A longer delay than one lease is a chain of leases: the marker has the remainder, and the leader logs the next link
//! after one expires. A single record would not survive a reboot, because a node's clock can represent only the last
//! minutes before its boot.

use crate::engine::Engine;
use crate::invariant::DebugExpect as _;
use crate::replication::pipeline::CommitDependency;
use crate::replication::table::QueueEntryRef;
use crate::state::deferrals::Deferral;
use crate::state::grant::GrantId;
use crate::state::lease::seconds;
use crate::types::{Answer, ConnId, Effect, MILLISECOND, Nanos, SECOND};

const MAX_LEASE_SECS: u8 = 250;

/// Links are logged only at multiples of this time, so that idle deferrals share their commits.
const LINK_INTERVAL: Nanos = 4 * SECOND;

/// The client counts a minimum hold from the arrival of its grant, and the hold time here is rounded. Without this
/// allowance, a minimum that equals the maximum hold time would be capped.
const HOLD_TIME_ALLOWANCE_SECS: u32 = 2;

/// A request to release a grant later.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DeferredRelease {
    pub(crate) token: u64,
    pub(crate) delay_ms: u64,
    pub(crate) received: Nanos,
}

impl Engine {
    pub(crate) fn defer_release(
        &mut self,
        now: Nanos,
        connection: ConnId,
        request: DeferredRelease,
        key: &[u8],
    ) {
        let DeferredRelease { token, delay_ms, received } = request;
        // An uncommitted grant has no lease timer, and no client has received its token.
        let found = self.locks.find_grant(key, token).and_then(|id| Some((id, self.locks.grant_mut(id)?)));
        let Some((id, grant)) = found.filter(|(_, grant)| grant.lease.is_some()) else {
            self.stats.not_held += u64::from(token != 0);
            return self.answer(connection, Answer::NotHeld { token, key }, CommitDependency::Commit);
        };
        // The first request stands, so that a retry is harmless and no client can prolong a deferral.
        let release_at = if let Some(deferral) = self.deferrals.get(id) {
            deferral.release_at
        } else {
            (grant.verified, grant.connection) = (true, connection);
            grant.timing.set_finished();
            let held_secs = grant.held_secs(now).saturating_sub(HOLD_TIME_ALLOWANCE_SECS);
            let max_secs = self.max_hold_secs.saturating_sub(held_secs).max(MAX_LEASE_SECS.into());
            let release_at = received.saturating_add(delay_ms.min(u64::from(max_secs) * 1000) * MILLISECOND);
            self.end_reservation(id);
            self.log_deferral(now, id, release_at);
            release_at
        };
        let delay_ms = release_at.saturating_sub(received) / MILLISECOND;
        self.answer(connection, Answer::ReleaseDeferred { token, delay_ms, key }, CommitDependency::Commit);
    }

    /// Logs or schedules the link that follows an expired lease. A late link is safe, because a new leader takes the
    /// release time from the marker, even if the lease has expired.
    pub(crate) fn continue_deferral(
        &mut self,
        now: Nanos,
        id: GrantId,
        expired_at: Nanos,
        release_at: Nanos,
    ) {
        let due = expired_at.checked_next_multiple_of(LINK_INTERVAL).unwrap_or(now);
        if due <= now {
            self.log_deferral(now, id, release_at);
        } else if let Some(grant) = self.locks.grant_mut(id) {
            // No lease lasts 0 s, so these timers have a list of their own, and each is appended to it.
            grant.lease = Some(self.leases.set(due, 0, id));
        }
    }

    /// Replaces the lease of a grant with the next link of its deferral.
    fn log_deferral(&mut self, now: Nanos, id: GrantId, release_at: Nanos) {
        let finished_at = self.deferrals.get(id).map_or(Some(seconds(now)), |previous| previous.finished_at);
        self.end_deferral(id);
        let Some(grant) = self.locks.grant_mut(id).debug_expect("the grant exists") else { return };
        let left_secs = release_at.saturating_sub(now).div_ceil(SECOND).max(1);
        let lease_secs = u8::try_from(left_secs).unwrap_or(u8::MAX).min(MAX_LEASE_SECS);
        if let Some(timer) = grant.lease.replace(self.leases.set(now, lease_secs.into(), id)) {
            self.leases.cancel(timer);
        }
        grant.lease_secs = lease_secs;
        let (token, (held_secs, _)) = (grant.token, grant.hold_budget(now, self.max_hold_secs));
        let Some(lock) =
            self.locks.lock_of(id).and_then(|lock| self.locks.get(lock)).debug_expect("the key is held")
        else {
            return;
        };
        self.pipeline.stage(Effect::Renew { key: &lock.key, token, lease_secs, held_secs });

        let marker = self.waiters.take_entry_number();
        let key = QueueEntryRef::deferral_key(left_secs - u64::from(lease_secs));
        let key = key.as_bytes();
        self.pipeline.stage(Effect::Wait {
            key,
            owner: token,
            place: marker,
            wait_secs: 0,
            waited_ms: 0,
            lease_secs: 0,
        });
        self.deferrals.insert(id, Deferral { release_at, marker, finished_at });
    }

    /// Removes a grant's deferral, if it has one.
    #[inline(always)]
    pub(crate) fn end_deferral(&mut self, id: GrantId) {
        if !self.deferrals.is_empty()
            && let Some(Deferral { marker, .. }) = self.deferrals.remove(id)
        {
            self.pipeline.stage(Effect::Leave { place: marker });
        }
    }
}
