//! The responses that clients received, and what they may rely on.

use std::sync::Arc;

use ticketing_engine::{Epoch, Share};

use super::holders::limit_of;
use super::{Acquire, End, Grant, Ledger, PLACE_GRACE, Rejection};
use crate::time::Time;

impl Ledger {
    /// A client starts an acquire.
    pub(crate) fn asks(&mut self, client: (u8, u32), owner: u64, key: &Arc<str>) {
        self.count.asked += 1;
        let (key, newer_than) = (Arc::clone(key), self.max_observed);
        let ask = Acquire {
            client,
            key,
            newer_than,
            refused: None,
            timed_out: false,
            is_campaign: false,
            verified: false,
            had_place: false,
            has_place: false,
            has_lost_attach: false,
            confirmed_limit: None,
            token: None,
            kept: None,
        };
        if self.asks.insert(owner, ask).is_some() {
            self.fail("Owner", format!("{owner:x} was used before"));
        }
    }

    /// A client sends an acquire for a campaign.
    pub(crate) fn campaigns(&mut self, client: (u8, u32), owner: u64, key: &Arc<str>) {
        self.asks(client, owner, key);
        self.asks.entry(owner).and_modify(|ask| ask.is_campaign = true);
    }

    /// A change of the limit was confirmed, or with `None`, has started.
    pub(crate) fn confirm_limit(&mut self, owner: u64, limit: Option<u16>) {
        self.asks.entry(owner).and_modify(|ask| ask.confirmed_limit = limit.filter(|_| ask.token.is_none()));
    }

    /// Whether the acquire ever had a queue entry in the log.
    pub(crate) fn had_place(&self, owner: u64) -> bool {
        self.asks.get(&owner).is_some_and(|ask| ask.had_place)
    }

    /// Whether the acquire's grant was in flight at a leader change, and expired before its client could reattach.
    /// `docs/concepts/guarantees.md` states that such an acquire is indeterminate.
    pub(crate) fn expired_in_flight(&self, owner: u64) -> bool {
        let grant = self.asks.get(&owner).and_then(|ask| self.grants.get(&ask.token?));
        grant.is_some_and(|grant| !grant.received && grant.expired_before_reattach)
    }

    /// A client received a timeout.
    pub(crate) fn timed_out(&mut self, owner: u64) {
        self.asks.entry(owner).and_modify(|ask| ask.timed_out = true);
    }

    /// A client received a grant.
    pub(crate) fn received(&mut self, now: Time, owner: u64, token: u64) {
        let Some(ask) = self.asks.get(&owner) else {
            return self.fail("Owner", format!("{token} was sent to {owner:x}, which never requested it"));
        };
        let (newer_than, refused, key) = (ask.newer_than, ask.refused, Arc::clone(&ask.key));
        // A client that was paused can read old responses after the newer response to its verify.
        let had_ended = refused == Some(Rejection::NotAcquired)
            && self.grants.get(&token).is_some_and(|grant| grant.ended.is_some());
        if let Some(no) = refused.filter(|_| !had_ended) {
            self.fail("Answer", format!("{owner:x} received {token} after {no:?}"));
        }
        if token <= newer_than {
            let text = format!("{owner:x} received {token}, but started after {newer_than} was observed");
            self.fail("Tokens", text);
        }
        self.max_observed = self.max_observed.max(token);
        let Some(grant) = self.grants.get_mut(&token) else {
            return self.fail("Commit", format!("{owner:x} received {token}, which has not committed"));
        };
        if !std::mem::replace(&mut grant.received, true) {
            grant.received_at = now;
        }
        if grant.owner != owner || *grant.key != *key.as_bytes() {
            let text = format!("{owner:x} received {token}, which belongs to {:x}", grant.owner);
            self.fail("Commit", text);
        }
    }

    /// A caller holds a lock, with certainty until `until`.
    pub(crate) fn holds(&mut self, now: Time, owner: u64, token: u64, until: Time) {
        self.count.granted += 1;
        let Some(ask) = self.asks.get_mut(&owner) else { return };
        let client = ask.client;
        if let Some(other) = ask.kept.replace(token) {
            return self.fail("Once", format!("{owner:x} acquired once and holds both {other} and {token}"));
        }
        let Some(grant) = self.grants.get_mut(&token) else { return };
        if let Some((at, _)) = grant.expired_at.filter(|&(at, _)| at < until) {
            let early = (until - at) / 1_000_000;
            return self.fail("Lease", format!("{token} expired {early} ms before its holder's deadline"));
        }
        if grant.ended == Some(End::Released) {
            return self.fail("Lost lock", format!("{token} was released before {owner:x} received it"));
        }
        // After a forced release, only fencing protects the resource.
        let acts_until = if grant.ended == Some(End::Forced) { now } else { until };
        if grant.holder.replace((client, acts_until)).is_some() {
            return self.fail("Once", format!("two callers both hold {token}"));
        }
        let key = grant.key.clone();
        if acts_until == until {
            self.holders.push(token);
            self.check_exclusion(now, &key, token);
        }
        self.check_lease_end(token, until);
    }

    /// A client's lease must not outlast the server's, even if the holder then releases it in time.
    pub(crate) fn check_lease_end(&mut self, token: u64, until: Time) {
        let Some(grant) = self.grants.get(&token) else { return };
        let end = grant.first_end.max(grant.renewed_until.unwrap_or(0));
        if until > end {
            let excess = (until - end) / 1_000_000;
            self.fail("Lease", format!("the client counts the lease of {token} {excess} ms too long"));
        }
    }

    /// A ticket must have the generation, slot and limit that the log has.
    pub(crate) fn check_share(&mut self, token: u64, share: Option<Share>) {
        if let Some(logged) =
            self.grants.get(&token).map(|grant| grant.share).filter(|&logged| logged != share)
        {
            self.fail("Commit", format!("the ticket of {token} has {share:?}, but the log has {logged:?}"));
        }
    }

    /// A caller's lease was renewed: it now holds the lock with certainty until `until`.
    pub(crate) fn holds_on(&mut self, now: Time, token: u64, until: Time) {
        let Some(grant) = self.grants.get_mut(&token) else { return };
        if grant.ended == Some(End::Forced) {
            return self.check_lease_end(token, until);
        }
        let Some((_, known)) = &mut grant.holder else { return };
        if *known >= until {
            return;
        }
        *known = until;
        if let Some((at, _)) = grant.expired_at.filter(|&(at, _)| at < until) {
            let early = (until - at) / 1_000_000;
            return self.fail("Lease", format!("{token} expired {early} ms before its renewed deadline"));
        }
        let key = grant.key.clone();
        if !self.holders.contains(&token) {
            self.holders.push(token);
        }
        self.check_exclusion(now, &key, token);
        self.check_lease_end(token, until);
    }

    /// A client sent a release, for its caller or as compensation.
    pub(crate) fn release_sent(&mut self, token: u64) {
        if let Some(grant) = self.grants.get_mut(&token) {
            grant.releases_sent += 1;
        }
    }

    /// The callers that may act on a key never outnumber the smallest of their limits.
    fn check_exclusion(&mut self, now: Time, key: &[u8], token: u64) {
        let grants = &self.grants;
        let acts = |token: &u64| {
            let grant = grants.get(token);
            grant.is_some_and(|it| it.release_at.is_none() && it.holder.is_some_and(|(_, until)| until > now))
        };
        self.holders.retain(acts);
        let of_key = |other: &u64| grants.get(other).filter(|grant| *grant.key == *key);
        let others = self.holders.iter().filter(|&&other| other != token && of_key(&other).is_some());
        let limit =
            others.clone().chain([&token]).filter_map(of_key).map(|grant| limit_of(grant.share)).min();
        if limit.is_some_and(|limit| others.clone().count() >= limit) {
            let text =
                format!("{token} and {:?} are certainly held at the same time", others.collect::<Vec<_>>());
            self.fail("Exclusion", text);
        }
    }

    /// A client learned that an acquire was not granted and never will be.
    pub(crate) fn refused(&mut self, owner: u64, no: Rejection) {
        match no {
            Rejection::TimedOut => self.count.timed_out += 1,
            Rejection::Busy => self.count.busy += 1,
            Rejection::NotAcquired => self.count.verified += 1,
        }
        let Some(ask) = self.asks.get_mut(&owner) else { return };
        // The client reports `Busy` if a long wait times out because it was not extended.
        let no = if no == Rejection::Busy && ask.timed_out { Rejection::TimedOut } else { no };
        ask.refused = Some(no);
        let (had_place, verified) = (ask.had_place, ask.verified);
        if no == Rejection::Busy && ask.has_place {
            self.fail("Place", format!("{owner:x} got Busy, but has a queue entry in the log"));
            return;
        }
        let Some(token) = ask.token else { return };
        // A grant that has ended is not held and never will be again. Neither is one that arrived
        // too late for its caller, because the client releases it.
        let is_gone = |grant: &Grant| match no {
            Rejection::NotAcquired => grant.ended.is_some() || grant.received && grant.holder.is_none(),
            // A server no longer knew the acquire, so the client resolved it with a verify.
            Rejection::TimedOut if verified => grant.ended.is_some(),
            // Another leader granted it after this response, and no client will claim that grant.
            Rejection::TimedOut | Rejection::Busy => had_place && !grant.received,
        };
        if !self.grants.get(&token).is_none_or(is_gone) {
            self.fail("Answer", format!("{owner:x} received {no:?}, but {token} was granted to it"));
        }
    }

    /// A caller requests a release and stops acting on the lock.
    pub(crate) fn releases(&mut self, now: Time, token: u64) {
        if let Some(grant) = self.grants.get_mut(&token) {
            grant.release_at.get_or_insert(now);
        }
    }

    /// A client received the confirmation of a release.
    pub(crate) fn released(&mut self, token: u64) {
        if self.grants.get(&token).is_none_or(|grant| grant.ended.is_none()) {
            self.fail("Commit", format!("the release of {token} was confirmed before it committed"));
        }
    }

    /// A client received `NotHeld`. `first` means that this was its first attempt.
    pub(crate) fn not_held(&mut self, now: Time, token: u64, first: bool) {
        let Some(grant) = self.grants.get(&token) else { return };
        if grant.ended.is_none() {
            self.fail("Answer", format!("{token} was reported as not held, but it is held"));
        } else if first
            && !matches!(grant.ended, Some(End::Superseded | End::Forced))
            && grant.holder.is_some_and(|(_, until)| until >= now)
        {
            self.fail("Lost lock", format!("{token} was lost while its holder could act"));
        }
    }

    /// A client exited, so it no longer acts on its locks.
    pub(crate) fn died(&mut self, now: Time, client: (u8, u32)) {
        for grant in self.grants.values_mut() {
            if let Some((holder, until)) = &mut grant.holder
                && *holder == client
            {
                *until = (*until).min(now);
            }
        }
    }

    /// No byte of this grant's response left the server, which is in this epoch.
    pub(crate) fn undelivered(&mut self, token: u64, epoch: Option<Epoch>) {
        let Some(grant) = self.grants.get_mut(&token) else { return };
        let verified = self.asks.get(&grant.owner).is_some_and(|ask| ask.verified);
        if grant.expired_at.is_none() && !verified && !grant.is_claim {
            grant.undelivered = epoch;
        }
    }

    /// Like [`Self::undelivered`], but the owner may reconnect and claim the grant.
    pub(crate) fn unclaimed(&mut self, conn: u64, token: u64, epoch: Option<Epoch>) {
        self.unclaimed.extend(epoch.map(|epoch| (epoch, conn, token)));
    }

    /// A connection closed at a server in this epoch. Its undelivered grants wait for their owners.
    pub(crate) fn parted(&mut self, now: Time, conn: u64, epoch: Option<Epoch>) {
        let of_it = |(of, on, _): &mut (Epoch, u64, u64)| (Some(*of), *on) == (epoch, conn);
        for (epoch, _, token) in self.unclaimed.extract_if(.., of_it).collect::<Vec<_>>() {
            let Some(grant) = self.grants.get_mut(&token) else { continue };
            let verified = self.asks.get(&grant.owner).is_some_and(|ask| ask.verified);
            // Another leader may have delivered a grant from an earlier epoch.
            if grant.expired_at.is_none() && !verified && !grant.is_claim && grant.epoch == epoch {
                grant.kept = Some((now + PLACE_GRACE, epoch));
            }
        }
    }

    /// A client lost a connection with an attach that may still be in flight.
    pub(crate) fn loses_attach(&mut self, owner: u64) {
        if let Some(ask) = self.asks.get_mut(&owner) {
            ask.has_lost_attach = true;
        }
    }

    pub(crate) fn has_lost_attach(&self, owner: u64) -> bool {
        self.asks.get(&owner).is_some_and(|ask| ask.has_lost_attach)
    }

    /// Whether such an attach replaced this grant.
    pub(crate) fn is_superseded(&self, token: u64) -> bool {
        self.grants.get(&token).is_some_and(|grant| grant.ended == Some(End::Superseded))
    }

    /// The number of tokens that no client can account for: those replaced by a claim, those
    /// granted by one leader after another had sent the waiter's final response, and those that a
    /// campaign did not return.
    pub(crate) fn lost_grants(&self) -> u64 {
        let was_gone = |ask: &&Acquire| {
            ask.had_place
                && ask.token.is_some()
                && matches!(ask.refused, Some(Rejection::TimedOut | Rejection::Busy))
        };
        let is_hidden = |ask: &&Acquire| ask.is_campaign && ask.token.is_some() && ask.kept.is_none();
        self.count.claimed + self.asks.values().filter(|ask| was_gone(ask) || is_hidden(ask)).count() as u64
    }

    /// A verify for this acquire reached a server.
    pub(crate) fn verified(&mut self, owner: u64) {
        if let Some(ask) = self.asks.get_mut(&owner) {
            ask.verified = true;
        }
    }

    pub(crate) fn is_verified(&self, owner: u64) -> bool {
        self.asks.get(&owner).is_some_and(|ask| ask.verified)
    }
}
