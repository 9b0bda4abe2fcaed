//! The course of a hold: its minimum and maximum duration, its adoption, and the outcome of a `hold` call.

use std::ops::Range;

use ticketing_engine::Epoch;

use super::{End, Ledger};
use crate::time::{MILLISECOND, SECOND, Time};

/// The time after which a client stops waiting for a response at the end of a `hold`, less the clock drift.
const UNCONFIRMED: Time = 4_900 * MILLISECOND;

/// A longer block confirms its grant before the release. This includes the clock drift.
const SHORT_BLOCK: Time = 101 * MILLISECOND;

/// Hold times count whole seconds of different clocks.
const ROUNDING: Time = 2_100 * MILLISECOND;

/// How early a client reports the loss at the maximum hold: the advance notice, and rounding.
const MAX_HOLD_NOTICE: Time = 6 * SECOND;

impl Ledger {
    /// A caller has set a minimum hold for these grants. It counts from the last of them.
    pub(crate) fn holds_at_least(&mut self, tokens: &[u64], duration: Time) {
        let since =
            tokens.iter().filter_map(|token| self.grants.get(token)).map(|grant| grant.received_at).max();
        for &token in tokens {
            self.count.min_holds += 1;
            self.grants.entry(token).and_modify(|grant| grant.not_before = since.unwrap_or(0) + duration);
        }
    }

    /// The first lease of a `hold` must cover its minimum, up to 250 s. A claim may get less, at the maximum hold.
    pub(crate) fn check_first_lease(&mut self, token: u64, min_hold: Time) {
        let min_hold = min_hold.min(250 * SECOND);
        if self.grants.get(&token).is_some_and(|it| !it.is_claim && it.first_end < it.applied_at + min_hold) {
            self.fail("Minimum hold", format!("the lease of {token} is shorter than its minimum hold"));
        }
    }

    /// The leader on machine `slot` decided to renew a lease. Its record must continue the hold time of the previous
    /// one, and stay within the leader's maximum.
    pub(crate) fn check_hold_time(
        &mut self,
        now: Time,
        (slot, epoch, max_secs): (u8, Epoch, Option<u32>),
        token: u64,
        (held_secs, lease_secs): (u32, u8),
    ) {
        // The server itself renews a grant whose commit has stalled.
        let Some(grant) = self.grants.get(&token).filter(|grant| grant.received) else { return };
        let since = self.running.get(&slot).and_then(|running| running.get(&token)).copied().unwrap_or(now);
        let at_least = u64::from(grant.held_secs) * SECOND + (now - since) / 100 * 99;
        let held = u64::from(held_secs) * SECOND;
        if self.epoch == Some(epoch) && held + ROUNDING < at_least {
            let text =
                format!("{token} is held for {} s, but its record has {held_secs} s", at_least / SECOND);
            self.fail("Maximum hold", text);
        }
        if max_secs.is_some_and(|max_secs| held_secs + u32::from(lease_secs) > max_secs) {
            self.fail("Maximum hold", format!("{token} is renewed for {lease_secs} s after {held_secs} s"));
        }
    }

    /// Whether a server may decline to renew this grant.
    pub(crate) fn is_at_max_hold(&self, now: Time, token: u64) -> bool {
        self.grants.get(&token).zip(self.max_hold_secs).is_some_and(|(grant, max_secs)| {
            // Every later leader rounds the hold time again.
            let terms = self.epoch.map_or(0, |epoch| epoch.term.saturating_sub(grant.epoch.term));
            now - grant.held_since + MAX_HOLD_NOTICE + terms * SECOND >= u64::from(max_secs) * SECOND
        })
    }

    /// A client sends an adoption, or repeats it.
    pub(crate) fn adopts(&mut self, client: (u8, u32), owner: u64, key: &str, token: u64) {
        if self.adoptions.insert(owner, token).is_none() {
            self.asks(client, owner, &key.into());
        }
    }

    /// A caller has adopted the grant `old`, and holds it as `token`.
    pub(crate) fn adopted(&mut self, now: Time, client: (u8, u32), old: u64, token: u64) {
        self.count.adopted += 1;
        let is_ended = !self.is_held(old);
        let grant = self.grants.get_mut(&token).filter(|it| self.adoptions.get(&it.owner) == Some(&old));
        match grant.filter(|grant| is_ended && grant.is_claim && grant.holder.is_none()) {
            Some(grant) => {
                grant.holder = Some((client, now));
                self.asks.entry(grant.owner).and_modify(|ask| ask.kept = Some(token));
            }
            None => self.fail("Adoption", format!("{old} was adopted as {token}, which has not replaced it")),
        }
    }

    /// The token under which an acquire has received this grant, before any adoption.
    pub(crate) fn acquired_as(&self, token: u64) -> u64 {
        let old = self.grants.get(&token).and_then(|grant| self.adoptions.get(&grant.owner));
        old.map_or(token, |&old| self.acquired_as(old))
    }

    /// Whether a claim or an adoption has continued this grant under a new token.
    pub(crate) fn is_replaced(&self, token: u64) -> bool {
        self.grants.get(&token).is_some_and(|grant| grant.is_replaced)
    }

    /// A leader has responded to a renewal. A deposed one may not know that the grant has ended.
    pub(crate) fn confirms(&mut self, epoch: Option<Epoch>, token: u64) {
        if let Some(grant) = self.grants.get_mut(&token) {
            grant.has_stale_confirmation |= epoch < self.epoch && grant.ended.is_some();
        }
    }

    /// A `hold` has reported success at `now`, for a block that ran during `block`. The grant must have outlasted the
    /// block, unless neither the clock nor a server could reveal its loss.
    pub(crate) fn check_success(&mut self, now: Time, token: u64, block: &Range<Time>) {
        let Some(grant) = self.grants.get(&token).filter(|grant| grant.ended_at < block.end) else { return };
        let Some(end) = grant.ended else { return };
        // Within its minimum, a repeated request cannot have ended the grant itself.
        let is_short = block.end - block.start < SHORT_BLOCK && grant.not_before <= now;
        let is_concealed = now - block.end >= UNCONFIRMED
            || is_short && grant.releases_sent > 1
            || grant.has_stale_confirmation;
        if end == End::Expired || !is_concealed {
            let early = (block.end - grant.ended_at) / MILLISECOND;
            self.fail(
                "Hold",
                format!("a hold succeeded, but {token} was {end:?} {early} ms before its block ended"),
            );
        }
    }

    /// The token with which this owner holds its key.
    pub(crate) fn held_by(&self, owner: u64) -> Option<u64> {
        self.asks.get(&owner)?.token.filter(|&token| self.is_held(token))
    }

    pub(crate) fn is_held(&self, token: u64) -> bool {
        self.grants.get(&token).is_some_and(|grant| grant.ended.is_none())
    }
}
