//! How a lease is made longer, while its lock stays with its holder and its token.

use crate::engine::Engine;
use crate::lease::ends_ms;
use crate::turns::CommitDependency;
use crate::types::{Answer, ConnId, Effect, Nanos, SECOND};

/// A request for a longer lease.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    pub(crate) token: u64,
    pub(crate) lease_secs: u8,
    pub(crate) received: Nanos,
}

impl Engine {
    /// Begins the lease anew, unless its end would come no later by that: what anybody was told of
    /// it stays true.
    ///
    /// It counts from now, not from the commit: that is the end of which the holder is told. Should the
    /// commit take longer than the whole lease, both are over.
    pub(crate) fn renew(&mut self, now: Nanos, connection: ConnId, renewal: Renewal, key: &[u8]) {
        let Renewal { token, lease_secs, received } = renewal;
        let held = self.locks.find(key).and_then(|id| Some((id, self.locks.get_mut(id)?)));
        let Some((id, lock)) = held.filter(|(_, lock)| lock.token == token) else {
            let not_held = Answer::NotHeld { token, key };
            return self.answer(connection, not_held, CommitDependency::Commit);
        };
        // Whoever names the token has heard of the grant, and has the lock now: a new leader knows no other.
        lock.verified = true;
        lock.connection = connection;

        let (held_secs, room_secs) = lock.hold_budget(now, self.max_hold_secs);
        let secs = lease_secs.min(room_secs);
        // A grant that has not committed has no end yet.
        let timer = lock.lease.and_then(|timer| Some((timer, self.leases.get(timer)?.0)));
        let ends_at = now.saturating_add(u64::from(secs) * SECOND);
        let is_longer = |deadline| deadline < ends_at || fault!(RenewalsShortenLeases);
        match timer.filter(|&(_, deadline)| self.renews && secs > 0 && is_longer(deadline)) {
            None => {
                let stands = Answer::Renewed { token, ends_ms: 0, key };
                self.turns.answer_at_once(&mut self.connections, connection, stands);
            }
            Some((timer, _)) => {
                self.leases.cancel(timer);
                lock.lease = Some(self.leases.set(now, u16::from(secs), id));
                self.stats.renewed += 1;
                self.turns.stage(Effect::Renew { key, token, lease_secs: secs, held_secs });
                let ends_ms = ends_ms(received, now, secs);
                let renewed = Answer::Renewed { token, ends_ms, key };
                if fault!(RenewalsAreToldAtOnce) {
                    self.turns.answer_at_once(&mut self.connections, connection, renewed);
                } else {
                    self.answer(connection, renewed, CommitDependency::Commit);
                }
            }
        }
    }
}
