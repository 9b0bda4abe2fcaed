//! Adoption. A process takes over a grant that another one has passed to it, and gets a new token.
//!
//! The old token ends with the first adoption, so a grant that is delivered twice has only one adopter. The log has
//! the records of a [claim](super::claim), with another owner.

use crate::engine::Engine;
use crate::replication::pipeline::CommitDependency;
use crate::requests::claim::Terms;
use crate::state::grant::{GrantId, Holder};
use crate::types::{Answer, ConnId, Effect, Nanos};

/// A request to take over a grant.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Adoption {
    pub(crate) token: u64,
    /// The new owner.
    pub(crate) owner: u64,
    pub(crate) lease_secs: u8,
}

impl Engine {
    pub(crate) fn adopt(&mut self, now: Nanos, connection: ConnId, adoption: Adoption, key: &[u8]) {
        let Adoption { token, owner, .. } = adoption;
        let repeated = self.locks.find(key).and_then(|lock| self.locks.grant_of_owner(lock, owner));
        let (token, lease_secs) = if let Some(id) = repeated {
            // A client that has an older token under this owner has only lost the response.
            let grant = self.locks.grant(id).filter(|it| it.token > token && it.verified);
            grant.filter(|_| self.deferrals.get(id).is_none()).map_or((0, 0), |it| (it.token, it.lease_secs))
        } else if let Some(id) = self.adoptable(adoption, key) {
            self.take_over(now, connection, adoption, (id, key)).unwrap_or((token, 0))
        } else {
            (0, 0)
        };
        self.answer(connection, Answer::Adopted { token, owner, lease_secs, key }, CommitDependency::Commit);
    }

    fn adoptable(&self, Adoption { token, owner, .. }: Adoption, key: &[u8]) -> Option<GrantId> {
        let id = self.locks.find_grant(key, token)?;
        // An uncommitted grant has no lease timer, and no client has received its token.
        let is_held = self.locks.grant(id)?.lease.is_some()
            && (self.deferrals.get(id).is_none() || fault!(AdoptsDeferredGrants));
        // An owner identifies one grant, and a verify may have guaranteed that it never gets one.
        let is_waiting = self.waiters.of_owner(owner, self.locks.lock_of(id)?).next().is_some();
        (is_held && !is_waiting && !self.tombstones.contains(owner, key)).then_some(id)
    }

    /// Returns the new token and lease, or `None` if the hold time or the tokens are exhausted.
    fn take_over(
        &mut self,
        now: Nanos,
        connection: ConnId,
        Adoption { owner, lease_secs, .. }: Adoption,
        (id, key): (GrantId, &[u8]),
    ) -> Option<(u64, u8)> {
        let lock = self.locks.lock_of(id)?;
        let value = self.locks.value(lock).map(<[u8]>::to_vec);
        let max_hold_secs = if value.is_some() { self.limits.leader_hold_secs } else { self.max_hold_secs };
        let terms = self.continued_terms(now, id, (lease_secs, true), max_hold_secs)?;
        let (token, Terms { lease_secs, .. }) = (self.take_token()?, terms);
        self.reissue(now, id, Holder { connection, owner, token }, terms, key);
        // As for a renewal, the lease runs from the decision, so a repetition can report it unchanged.
        self.locks.grant_mut(id)?.lease = Some(self.leases.set(now, lease_secs.into(), id));
        if let Some(value) = value {
            self.locks.set_value(lock, &value);
            self.pipeline.stage(Effect::Declare { key, token, value: &value });
        }
        Some((token, lease_secs))
    }
}
