//! Forced releases: the operator's response is true, and only its grant ends.

use ticketing_history::Outcome;

use super::{End, Ledger};
use crate::random::Random;

/// The operator chooses among this many of the latest grants.
const RECENT_GRANTS: usize = 500;

impl Ledger {
    /// The key and token of a random grant that a client has received. Most are still held.
    pub(crate) fn pick_received(&self, random: &mut Random) -> Option<(String, u64)> {
        let is_held = random.chance(0.85);
        let recent = self.grants.iter().rev().take(RECENT_GRANTS);
        let candidates = recent.filter(|(_, grant)| grant.received && grant.ended.is_none() == is_held);
        let (&token, grant) = random.pick(&candidates.collect::<Vec<_>>())?;
        Some((String::from_utf8_lossy(&grant.key).into_owned(), token))
    }

    /// The operator sends a forced release.
    pub(crate) fn forces(&mut self, token: u64) {
        self.grants.entry(token).and_modify(|grant| grant.forced_releases += 1);
    }

    /// The operator received the outcome of a forced release.
    pub(crate) fn forced(&mut self, token: u64, outcome: Outcome) {
        let Some(grant) = self.grants.get_mut(&token) else { return };
        let is_true = if outcome == Outcome::Released {
            grant.ended == Some(End::Forced)
        } else if outcome == Outcome::Indeterminate {
            true
        } else {
            grant.forced_releases -= 1;
            let is_claimed = self.asks.get(&grant.owner).is_some_and(|ask| ask.token != Some(token));
            let has_other_cause = grant.forced_releases > 0 || grant.releases_sent > 0 || is_claimed;
            grant.ended.map_or(outcome == Outcome::NotSent, |end| end != End::Forced || has_other_cause)
        };
        if !is_true {
            let text =
                format!("the operator received {outcome:?}, but the end of {token} is {:?}", grant.ended);
            self.fail("Forced release", text);
        }
    }

    /// A client received a revocation notice.
    pub(crate) fn revoked(&mut self, token: u64) {
        self.count.revoked += 1;
        // After an unconfirmed release, the server announces the end of the grant, whatever its cause.
        if !self.grants.get(&token).is_some_and(|grant| grant.ended.is_some() && grant.forced_releases > 0) {
            self.fail("Forced release", format!("{token} is reported as revoked, but was not"));
        }
    }

    pub(crate) fn is_forced(&self, token: u64) -> bool {
        self.grants.get(&token).is_some_and(|grant| grant.ended == Some(End::Forced))
    }

    /// Whether the operator has released the last grant of this acquire.
    pub(crate) fn is_forced_owner(&self, owner: u64) -> bool {
        self.asks.get(&owner).and_then(|ask| ask.token).is_some_and(|token| self.is_forced(token))
    }
}
