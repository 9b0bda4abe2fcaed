//! Deferred releases: each is acknowledged after its commit, never ends early, and ends promptly.

use ticketing_engine::{Effect, Epoch};

use super::{Ledger, PROMPT};
use crate::time::{MILLISECOND, SECOND, Time};

/// The requests to defer one grant's release. Any of them can be the one that commits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deferral {
    /// The earliest and the latest release that they allow, given the drift of node clocks.
    earliest: Time,
    latest: Time,
    /// The longest delay.
    delay: Time,
    /// The epoch of the first marker in the log, and the remaining delay according to the last one.
    logged: Option<(Epoch, Time)>,
}

impl Deferral {
    /// How much the client's clock and a node's clock can diverge during the delay.
    pub(super) const fn drift(self) -> Time {
        self.delay / 10_000 * 51
    }
}

/// If the effect adds a marker, returns the token and the part of the delay that follows the lease.
pub(crate) fn marker(effect: Effect<'_>) -> Option<(u64, Time)> {
    let Effect::Wait { key, owner, .. } = effect else { return None };
    let secs: u64 = str::from_utf8(key).ok()?.strip_prefix("deferred ")?.parse().ok()?;
    Some((owner, secs * SECOND))
}

impl Ledger {
    /// A server received a deferred release. A probe names no grant.
    pub(crate) fn requests_deferral(&mut self, received: Time, token: u64, delay: Time) {
        let Some(grant) = self.grants.get_mut(&token) else { return };
        let (earliest, latest) = (received + delay / 10_000 * 9_974, received + delay / 1_000 * 1_011);
        let deferral = grant.deferral.get_or_insert(Deferral { earliest, latest, delay, logged: None });
        if deferral.logged.is_none() {
            deferral.earliest = deferral.earliest.min(earliest);
            deferral.latest = deferral.latest.max(latest);
            deferral.delay = deferral.delay.max(delay);
        }
    }

    /// A marker has committed, after the renewal that belongs to it.
    pub(super) fn record_marker(&mut self, epoch: Epoch, token: u64, further: Time) {
        let grant = self.grants.get_mut(&token);
        let Some((lease, deferral)) = grant.and_then(|it| Some((it.lease, it.deferral.as_mut()?))) else {
            return self
                .fail("Minimum hold", format!("the release of {token} is deferred without a request"));
        };
        self.count.deferred += u64::from(deferral.logged.is_none());
        let (first, limit) = deferral.logged.unwrap_or((epoch, deferral.delay + SECOND));
        let left = lease + further;
        deferral.logged = Some((first, left));
        if left > limit {
            self.fail(
                "Minimum hold",
                format!("the log prolongs the deferral of {token} to {} s", left / SECOND),
            );
        }
    }

    /// Whether a deferred release of this grant has committed.
    pub(crate) fn is_deferred(&self, token: u64) -> bool {
        self.grants.get(&token).and_then(|grant| grant.deferral?.logged).is_some()
    }

    /// The number of deferrals in the log that have not ended.
    pub(crate) fn pending_deferrals(&self) -> usize {
        self.markers.len()
    }

    /// A client received the confirmation of a deferred release.
    pub(crate) fn confirms_deferral(&mut self, token: u64) {
        if !self.is_deferred(token) {
            self.fail("Commit", format!("the deferral of {token} was confirmed before it committed"));
        }
    }

    /// The leader decided to end a grant. It has been able to decide since `ready`.
    pub(crate) fn check_deferral(&mut self, now: Time, (slot, epoch): (u8, Epoch), token: u64, ready: Time) {
        // A deposed leader's decisions never commit.
        let Some(grant) = self.grants.get(&token).filter(|_| self.epoch == Some(epoch)) else { return };
        let Some(Deferral { earliest, latest, logged: Some((first, left)), .. }) = grant.deferral else {
            return;
        };
        // A later leader knows only the log, and counts at the latest from when it applied the entry.
        let since = self.running.get(&slot).and_then(|running| running.get(&token)).copied().unwrap_or(now);
        let due = if first == epoch { latest } else { since + left / 1_000 * 1_011 }.max(ready);
        if now < earliest && grant.forced_releases == 0 {
            let early = (earliest - now) / MILLISECOND;
            self.fail("Minimum hold", format!("the deferral of {token} ends {early} ms early"));
        } else if now > due + PROMPT {
            let late = (now - due) / MILLISECOND;
            self.fail("Minimum hold", format!("the deferral of {token} ends {late} ms late"));
        }
    }
}
