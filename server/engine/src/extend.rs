//! Long waits. No request waits for more than 255 s, but a client can keep extending its wait.
//!
//! Extensions are not logged. A new leader instead restarts the wait of every acquire with a limit.

use crate::engine::Engine;
use crate::types::{Answer, ConnId, Nanos};
use crate::waiters::NewWaiter;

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
        match (lock, found) {
            (Some(lock), Some((_, id))) => {
                self.waiters.extend(id, received, wait_secs);
                self.waiters.change_limit(id, limit);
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
        self.pipeline.answer_immediately(&mut self.connections, connection, answer);
    }
}
