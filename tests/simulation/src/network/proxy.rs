//! A failing proxy between a client and the nodes. It resets the client's connections and forwards
//! their buffered bytes much later, so a request from an old connection can arrive after those of a
//! new one.

use super::Network;
use super::endpoint::Side;
use crate::events::{Event, Queue};
use crate::random::Random;
use crate::time::{SECOND, Time};

/// The fraction of writes after which the connection is reset.
const LAST_WRITES: f64 = 0.3;

/// Maximum forwarding delays, comparable to a reconnect, a grace period and a lease.
const LAGS: [Time; 3] = [SECOND / 2, 4 * SECOND, 20 * SECOND];

impl Network {
    /// Makes this client's proxy fail until the given time.
    pub(crate) fn fail_proxy(&mut self, client: u8, until: Time) {
        self.failing_proxies.insert(client, until);
    }

    /// Called before a client writes. If its proxy fails, the connection closes immediately for the
    /// client, and shortly after the bytes arrive for the server.
    pub(super) fn pass_proxy(&mut self, now: Time, queue: &mut Queue, random: &mut Random, id: u64) {
        let Some(conn) = self.conns.get_mut(&id).filter(|conn| !conn.half_open) else { return };
        let is_failing = self.failing_proxies.get(&conn.client).is_some_and(|&until| now < until);
        if !is_failing || !random.chance(LAST_WRITES) {
            return;
        }
        let longest = random.pick(&LAGS).unwrap_or(0);
        let arrives = conn.to_server.last_at.max(now + random.between(0, longest));
        conn.to_server.last_at = arrives;
        conn.half_open = true;
        queue.push(now, Event::CheckAlive { conn: id, side: Side::Client });
        // This may be before or after the response has committed.
        queue.push(
            arrives + 1 + random.around(2 * self.delay),
            Event::CheckAlive { conn: id, side: Side::Server },
        );
    }
}
