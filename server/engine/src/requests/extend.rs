//! Long waits. No request waits for more than 255 s, but a client can keep extending its wait.
//!
//! Deadlines are not logged. A new leader instead restarts the wait of every acquire with a limit. A changed
//! limit is logged, because a new leader admits waiters before they have reattached.

use crate::engine::Engine;
use crate::replication::pipeline::CommitDependency;
use crate::state::ids::WaiterId;
use crate::state::waiters::{NewWaiter, Waiter};
use crate::types::{Answer, ConnId, Effect, Nanos};

/// A request to extend a wait.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Extension {
    pub(crate) owner: u64,
    pub(crate) wait_secs: u8,
    pub(crate) limit: u16,
    pub(crate) received: Nanos,
}

impl Engine {
    /// Extends the wait of the owner's first waiter on this connection that has a limit.
    pub(crate) fn extend(&mut self, connection: ConnId, extension: Extension, key: &[u8]) {
        let Extension { owner, wait_secs, limit, received } = extension;
        let lock = self.locks.find(key);
        let found = lock.and_then(|lock| {
            let waiters = self.waiters.of_owner(owner, lock);
            let waiters = waiters.filter(|(_, waiter)| waiter.connection == connection && waiter.limit > 0);
            waiters.map(|(id, waiter)| (waiter.position, id)).min()
        });
        let mut needs_commit = false;
        match (lock, found) {
            (Some(lock), Some((_, id))) => {
                self.waiters.extend(id, received, wait_secs);
                needs_commit = self.change_limit(id, limit, key);
                self.update_admissible(lock);
            }
            (Some(lock), None) if fault!(ExtendCreatesPlace) => {
                let (lease_secs, limit, keeps_place) = (1, limit.max(1), true);
                self.join(
                    lock,
                    NewWaiter { connection, owner, received, wait_secs, lease_secs, limit, keeps_place },
                );
            }
            (Some(_) | None, _) => {}
        }
        let (place, waiters) = self.rank(lock, found.map(|(position, _)| position));
        let answer = Answer::Extended { owner, place, waiters, key };
        if needs_commit {
            self.answer(connection, answer, CommitDependency::Commit);
        } else {
            self.pipeline.answer_immediately(&mut self.connections, connection, answer);
        }
    }

    /// Changes the limit of a waiter and of its queue entry. Returns whether the response must wait for a
    /// commit. A repeated limit waits too, because the first change may not have committed.
    fn change_limit(&mut self, id: WaiterId, limit: u16, key: &[u8]) -> bool {
        let before = self.waiters.change_limit(id, limit);
        let logged = before.filter(|waiter| waiter.is_replicated && !fault!(LimitChangeIsNotLogged));
        if let Some(Waiter { owner, arrival: place, lease_secs, .. }) = logged.filter(|it| it.limit != limit)
        {
            // The same number keeps the position.
            self.pipeline.stage(Effect::Leave { place });
            self.pipeline.stage(Effect::WaitWithLimit { key, owner, place, lease_secs, limit });
        }
        logged.is_some()
    }
}
