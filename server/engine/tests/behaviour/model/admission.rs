//! The admission rule, and how grants start and end.

use ticketing_engine::{Answer, ConnId, Effect, Nanos, Share};

use super::{Key, Lock, Model, Waiter, ends_ms};

impl Model {
    /// Returns whether one more holder exceeds neither this limit nor that of any holder.
    pub(super) fn fits(&self, key: Key, limit: u16) -> bool {
        let limits = self.holders(key).map(|lock| lock.share.map_or(1, |share| share.limit));
        limits.chain([limit.max(1)]).all(|limit| self.holders(key).count() < usize::from(limit))
    }

    /// Ends a grant. If it was the key's last one, the next waiter is granted in the same step.
    pub(super) fn end(&mut self, now: Nanos, ended: u64, expired: bool) {
        let Lock { key, share, deferral, .. } = self.locks.remove(&ended).unwrap();
        self.end_reservation(ended);
        if let Some(deferral) = deferral {
            self.effect(Effect::Leave { place: deferral.serial });
        }
        let mut next = None;
        while next.is_none() && self.holders(key).count() == 0 && self.queue(key).count() > 0 {
            next = self.take_head(now, key);
        }
        match next {
            Some((Waiter { conn, owner, lease_secs, received, limit: 0 | 1, .. }, token))
                if share.is_none() =>
            {
                self.effect(Effect::HandOff { key, ended, expired, owner, token, lease_secs });
                self.hold(now, conn, Lock::new(now, (key, owner, token), lease_secs, None), received);
            }
            _ => {
                let token = ended;
                self.effect(if expired {
                    Effect::Expire { key, token }
                } else {
                    Effect::Release { key, token }
                });
                next.into_iter().for_each(|(waiter, token)| self.grant_waiter(now, &waiter, token));
            }
        }
    }

    /// Returns the shared key with the oldest generation whose first waiter fits.
    pub(super) fn admissible(&self) -> Option<Key> {
        let shared = self.locks.values().filter_map(|lock| Some((lock.share?.generation, lock.key)));
        let fitting =
            shared.filter(|&(_, key)| self.queue(key).next().is_some_and(|it| self.fits(key, it.limit)));
        fitting.min().map(|(_, key)| key)
    }

    pub(super) fn admit(&mut self, now: Nanos) {
        for _ in 0..self.limits.wakeups_per_input {
            let Some(key) = self.admissible() else { return };
            if let Some((waiter, token)) = self.take_head(now, key) {
                self.grant_waiter(now, &waiter, token);
            }
        }
    }

    /// Removes the first waiter, and returns it with its token if it can be granted.
    fn take_head(&mut self, now: Nanos, key: Key) -> Option<(Waiter, u64)> {
        if self.out_of_tokens() {
            // Reject all waiters, including those that have timed out.
            self.reject(|waiter| waiter.key == key, Self::respond);
            return None;
        }
        let head = *self.queue(key).next().unwrap();
        self.remove_waiters(|waiter| waiter.arrival == head.arrival);
        if head.wait.due <= now {
            self.respond(head.conn, key, Answer::TimedOut { owner: head.owner, key });
            return None;
        }
        let token = self.take_token();
        self.can_reattach.extend(head.keeps_place.then_some(token));
        Some((head, token))
    }

    fn grant_waiter(&mut self, now: Nanos, waiter: &Waiter, token: u64) {
        let Waiter { conn, owner, key, lease_secs, limit, received, .. } = *waiter;
        self.grant(now, conn, (key, owner, token), (received, lease_secs, limit));
    }

    pub(super) fn grant(
        &mut self,
        now: Nanos,
        conn: ConnId,
        (key, owner, token): (Key, u64, u64),
        (received, lease_secs, limit): (Nanos, u8, u16),
    ) {
        let others = self.holders(key).filter_map(|lock| lock.share).collect::<Vec<_>>();
        let share = (limit > 1).then(|| Share {
            generation: others.first().map_or(token, |other| other.generation),
            slot: (0..limit).find(|&slot| others.iter().all(|other| other.slot != slot)).unwrap(),
            limit,
        });
        self.effect(match share {
            Some(Share { generation, slot, limit }) => {
                Effect::Share { key, owner, token, lease_secs, generation, slot, limit }
            }
            None => Effect::Grant { key, owner, token, lease_secs },
        });
        self.hold(now, conn, Lock::new(now, (key, owner, token), lease_secs, share), received);
    }

    fn hold(&mut self, now: Nanos, conn: ConnId, lock: Lock, received: Nanos) {
        let Lock { key, owner, token, share, .. } = lock;
        self.locks.insert(token, lock);
        if self.detached.contains_key(&conn) {
            self.reserve(token, key);
        }
        let ends_ms = ends_ms(now, received, lock.reported_secs.unwrap());
        self.respond_after_commit(conn, key, Answer::Granted { token, owner, ends_ms, share, key });
    }
}
