//! An engine that takes over what others have decided.

use crate::config::Config;
use crate::engine::Engine;
use crate::lease::seconds;
use crate::locks::Holder;
use crate::table::{Queued, Table};
use crate::types::{ConnId, Effect, Nanos};
use crate::waiters::Newcomer;

impl Engine {
    /// An engine that holds what the table holds, for a node that begins to lead.
    ///
    /// The caller has applied an entry of its own term before, so that nothing
    /// decided earlier is still to come. Leases and tombstones go on from where the table
    /// counts them: one that is over is due at the first
    /// [`Tick`](crate::Input::Tick). Whoever has a place in the table waits on, in the old order, and
    /// has a grace from `now` on to come back.
    ///
    /// The first token is the table's next, or that of the `config` if it is greater.
    /// The clock of the new engine must be the one of the table.
    #[must_use]
    pub fn restore(now: Nanos, config: Config, table: &Table) -> Self {
        let mut engine = Self::new(config);
        engine.next_token =
            table.last_token().checked_add(1).map(|token| token.max(config.next_token.max(1)));

        // Each list of timers is in the order of its deadlines, and a timer is set in
        // one step if it is the latest of its list.
        let mut locks = table.locks().collect::<Vec<_>>();
        locks.sort_unstable_by_key(|held| (held.since, held.token));
        engine.locks.reserve(locks.len());
        for held in locks {
            let holder = Holder { connection: ConnId::FORMER, owner: held.owner, token: held.token };
            let held_since = seconds(held.since).saturating_sub_unsigned(held.held_secs);
            let id = engine.locks.insert(held.key, holder, held_since, held.lease_secs);
            let secs = if fault!(EndsLeasesThatItFinds) { 1 } else { held.lease_secs };
            let lease = engine.leases.set(held.since, u16::from(secs), id);
            if let Some(lock) = engine.locks.get_mut(id) {
                lock.lease = Some(lease);
                // Another engine may have told anybody of it.
                lock.verified = true;
            }
        }

        let mut tombstones = table.tombstones().collect::<Vec<_>>();
        tombstones.sort_unstable_by_key(|buried| (buried.since, buried.owner, buried.key));
        for buried in tombstones {
            engine.tombstones.insert(buried.owner, buried.key);
            engine.tombstones.committed(buried.owner, buried.key, buried.since);
        }
        engine.restore_places(now, table);
        engine
    }

    /// Those who waited at the last leader stand before everybody who comes now.
    fn restore_places(&mut self, now: Nanos, table: &Table) {
        let mut places = table.places().collect::<Vec<_>>();
        if fault!(NewLeadersTurnQueuesRound) {
            places.reverse();
        }
        if fault!(NewLeadersForgetPlaces) {
            places.clear();
        }
        for Queued { key, owner, place, wait_secs, lease_secs, since } in places {
            let Some(lock) = self.locks.find(key) else {
                self.turns.stage(Effect::Leave { place });
                continue;
            };
            let since = if fault!(WaitsBeginAnew) { now } else { since };
            let connection = ConnId::FORMER;
            let newcomer =
                Newcomer { connection, owner, received: since, wait_secs, lease_secs, keeps_place: true };
            self.join(lock, newcomer);
            self.waiters.restored(owner, lock, place);
        }
        if self.waiters.len() > 0 {
            // No limit refuses a place that was given already.
            self.connections.entry(ConnId::FORMER).has_attached = true;
            self.connections.part(now, ConnId::FORMER, self.place_grace_secs.max(1));
        }
    }
}
