//! What clients were told, and what they may believe.

use std::sync::Arc;

use ticketing_engine::Epoch;

use super::{Ask, End, Grant, Ledger, No, PLACE_GRACE};
use crate::time::Time;

impl Ledger {
    /// A client begins an acquire.
    pub(crate) fn asks(&mut self, client: (u8, u32), owner: u64, key: &Arc<str>) {
        self.count.asked += 1;
        let (key, newer_than) = (Arc::clone(key), self.told);
        let ask = Ask {
            client,
            key,
            newer_than,
            refused: None,
            verified: false,
            had_place: false,
            has_place: false,
            has_lost_attach: false,
            token: None,
            kept: None,
        };
        if self.asks.insert(owner, ask).is_some() {
            self.fail("Owner", format!("{owner:x} was used before"));
        }
    }

    /// A client has read that it was granted a lock.
    pub(crate) fn heard(&mut self, owner: u64, token: u64) {
        let Some(ask) = self.asks.get(&owner) else {
            return self.fail("Owner", format!("{token} is told to {owner:x}, who never asked"));
        };
        let (newer_than, refused, key) = (ask.newer_than, ask.refused, Arc::clone(&ask.key));
        // A client that has slept reads old answers after the new one to its verify.
        let was_over = refused == Some(No::NotAcquired)
            && self.grants.get(&token).is_some_and(|grant| grant.ended.is_some());
        if let Some(no) = refused.filter(|_| !was_over) {
            self.fail("Answer", format!("{owner:x} is told {token} after {no:?}"));
        }
        if token <= newer_than {
            let text = format!("{token} is told to {owner:x}, who asked after {newer_than} was told");
            self.fail("Tokens", text);
        }
        self.told = self.told.max(token);
        let Some(grant) = self.grants.get_mut(&token) else {
            return self.fail("Commit", format!("{owner:x} is told {token}, which has not committed"));
        };
        grant.heard = true;
        if grant.owner != owner || *grant.key != *key.as_bytes() {
            let text = format!("{owner:x} is told {token}, which is {:x}'s", grant.owner);
            self.fail("Commit", text);
        }
    }

    /// A caller holds a lock, up to `until` for certain.
    pub(crate) fn holds(&mut self, now: Time, owner: u64, token: u64, until: Time) {
        self.count.granted += 1;
        let Some(ask) = self.asks.get_mut(&owner) else { return };
        let client = ask.client;
        if let Some(other) = ask.kept.replace(token) {
            return self.fail("Once", format!("{owner:x} asked once and keeps {other} and {token}"));
        }
        let Some(grant) = self.grants.get_mut(&token) else { return };
        if let Some((at, _)) = grant.run_out.filter(|&(at, _)| at < until) {
            let early = (until - at) / 1_000_000;
            return self.fail("Lease", format!("{token} ended {early} ms before its holder's own end"));
        }
        if grant.ended == Some(End::GivenBack) {
            return self.fail("Lost lock", format!("{token} was given back before {owner:x} heard of it"));
        }
        if grant.holder.replace((client, until)).is_some() {
            return self.fail("Once", format!("two callers are told that they hold {token}"));
        }
        let key = grant.key.clone();
        self.holders.push(token);
        self.check_exclusion(now, &key, token);
    }

    /// The lease of a caller is longer: now it holds the lock up to `until` for certain.
    pub(crate) fn holds_on(&mut self, now: Time, token: u64, until: Time) {
        let Some(grant) = self.grants.get_mut(&token) else { return };
        let Some((_, known)) = &mut grant.holder else { return };
        if *known >= until {
            return;
        }
        *known = until;
        if let Some((at, _)) = grant.run_out.filter(|&(at, _)| at < until) {
            let early = (until - at) / 1_000_000;
            return self.fail("Lease", format!("{token} ended {early} ms before its renewed end"));
        }
        let key = grant.key.clone();
        if !self.holders.contains(&token) {
            self.holders.push(token);
        }
        self.check_exclusion(now, &key, token);
    }

    /// A client has sent a release, on behalf of whoever.
    pub(crate) fn given_back(&mut self, token: u64) {
        if let Some(grant) = self.grants.get_mut(&token) {
            grant.given_back = true;
        }
    }

    /// A client has had the time to do something about a grant that it was told of.
    pub(crate) fn check_wanted(&mut self, token: u64) {
        let Some(grant) = self.grants.get(&token) else { return };
        if grant.holder.is_none() && !grant.given_back {
            self.fail("Orphan", format!("nobody wants {token}, and it is not given back"));
        }
    }

    /// Of those who may act on a key there is one.
    fn check_exclusion(&mut self, now: Time, key: &[u8], token: u64) {
        let grants = &self.grants;
        let acts = |token: &u64| {
            let grant = grants.get(token);
            grant.is_some_and(|it| it.release_at.is_none() && it.holder.is_some_and(|(_, until)| until > now))
        };
        self.holders.retain(acts);
        let of_key = |other: &&u64| grants.get(other).is_some_and(|grant| *grant.key == *key);
        if let Some(other) = self.holders.iter().filter(of_key).find(|&&other| other != token) {
            let text = format!("{token} and {other} are held for certain at the same time");
            self.fail("Exclusion", text);
        }
    }

    /// A client is told that an acquire was not granted and never will be.
    pub(crate) fn refused(&mut self, owner: u64, no: No) {
        match no {
            No::TimedOut => self.count.timed_out += 1,
            No::Busy => self.count.busy += 1,
            No::NotAcquired => self.count.verified += 1,
        }
        let Some(ask) = self.asks.get_mut(&owner) else { return };
        ask.refused = Some(no);
        let (had_place, verified) = (ask.had_place, ask.verified);
        if no == No::Busy && ask.has_place {
            self.fail("Place", format!("{owner:x} is refused, and has a place in the log"));
            return;
        }
        let Some(token) = ask.token else { return };
        // What has ended since is not held, and never will be again. Nor is what came too late
        // for a caller: the client gives it back.
        let is_over = |grant: &Grant| match no {
            No::NotAcquired => grant.ended.is_some() || grant.heard && grant.holder.is_none(),
            // A server knew nothing of it any more, so its client has asked for good.
            No::TimedOut if verified => grant.ended.is_some(),
            // Its turn came at another leader than told it so: nobody will come for that grant.
            No::TimedOut | No::Busy => had_place && !grant.heard,
        };
        if !self.grants.get(&token).is_none_or(is_over) {
            self.fail("Answer", format!("{owner:x} is told {no:?}, but {token} was granted to it"));
        }
    }

    /// A caller asks to give a lock back, and acts on it no more.
    pub(crate) fn releases(&mut self, now: Time, token: u64) {
        if let Some(grant) = self.grants.get_mut(&token) {
            grant.release_at.get_or_insert(now);
        }
    }

    /// A client is told that it gave the lock back.
    pub(crate) fn released(&mut self, token: u64) {
        if self.grants.get(&token).is_none_or(|grant| grant.ended.is_none()) {
            self.fail("Commit", format!("{token} is said to be released, which has not committed"));
        }
    }

    /// A client is told that it did not hold the lock. `first`: it had not asked before.
    pub(crate) fn not_held(&mut self, now: Time, token: u64, first: bool) {
        let Some(grant) = self.grants.get(&token) else { return };
        if grant.ended.is_none() {
            self.fail("Answer", format!("{token} is said not to be held, but it is"));
        } else if first
            && grant.ended != Some(End::Superseded)
            && grant.holder.is_some_and(|(_, until)| until >= now)
        {
            self.fail("Lost lock", format!("{token} was lost while its holder could act"));
        }
    }

    /// A client has ended: nobody acts on what it held.
    pub(crate) fn died(&mut self, now: Time, client: (u8, u32)) {
        for grant in self.grants.values_mut() {
            if let Some((holder, until)) = &mut grant.holder
                && *holder == client
            {
                *until = (*until).min(now);
            }
        }
    }

    /// No byte of the answer of this grant has left the server, which is in this epoch.
    pub(crate) fn undelivered(&mut self, token: u64, epoch: Option<Epoch>) {
        let Some(grant) = self.grants.get_mut(&token) else { return };
        let verified = self.asks.get(&grant.owner).is_some_and(|ask| ask.verified);
        if grant.run_out.is_none() && !verified && !grant.is_claim {
            grant.undelivered = epoch;
        }
    }

    /// The same, and its owner may come back for it.
    pub(crate) fn unclaimed(&mut self, conn: u64, token: u64, epoch: Option<Epoch>) {
        self.unclaimed.extend(epoch.map(|epoch| (epoch, conn, token)));
    }

    /// A connection is over, at a server in this epoch: what it has never heard of waits for its owner.
    pub(crate) fn parted(&mut self, now: Time, conn: u64, epoch: Option<Epoch>) {
        let of_it = |(of, on, _): &mut (Epoch, u64, u64)| (Some(*of), *on) == (epoch, conn);
        for (epoch, _, token) in self.unclaimed.extract_if(.., of_it).collect::<Vec<_>>() {
            let Some(grant) = self.grants.get_mut(&token) else { continue };
            let verified = self.asks.get(&grant.owner).is_some_and(|ask| ask.verified);
            // What an earlier epoch has granted, another leader may have told anybody of.
            if grant.run_out.is_none() && !verified && !grant.is_claim && grant.epoch == epoch {
                grant.kept = Some((now + PLACE_GRACE, epoch));
            }
        }
    }

    /// A client has lost a connection with an attach on it, which may still be on its way.
    pub(crate) fn loses_attach(&mut self, owner: u64) {
        if let Some(ask) = self.asks.get_mut(&owner) {
            ask.has_lost_attach = true;
        }
    }

    pub(crate) fn has_lost_attach(&self, owner: u64) -> bool {
        self.asks.get(&owner).is_some_and(|ask| ask.has_lost_attach)
    }

    /// Whether such an attach has got the key in place of this grant.
    pub(crate) fn is_superseded(&self, token: u64) -> bool {
        self.grants.get(&token).is_some_and(|grant| grant.ended == Some(End::Superseded))
    }

    /// How many tokens no client can account for: those before a claim, and those of places that had their
    /// turn at one leader after their last word from another.
    pub(crate) fn lost_grants(&self) -> u64 {
        let was_gone = |ask: &&Ask| {
            ask.had_place && ask.token.is_some() && matches!(ask.refused, Some(No::TimedOut | No::Busy))
        };
        self.count.claimed + self.asks.values().filter(was_gone).count() as u64
    }

    /// Somebody asks a server how an acquire stands.
    pub(crate) fn verified(&mut self, owner: u64) {
        if let Some(ask) = self.asks.get_mut(&owner) {
            ask.verified = true;
        }
    }

    pub(crate) fn is_verified(&self, owner: u64) -> bool {
        self.asks.get(&owner).is_some_and(|ask| ask.verified)
    }
}
