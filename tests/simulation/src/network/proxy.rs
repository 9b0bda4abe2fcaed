//! A proxy between a client and the nodes that fails: it resets the client's connections, and passes on much
//! later what it had taken. So a request of an old connection arrives after those of a new one.

use super::Network;
use super::endpoint::Side;
use crate::events::{Event, Queue};
use crate::random::Random;
use crate::time::{SECOND, Time};

/// The share of writes that are the last of their connection.
const LAST_WRITES: f64 = 0.3;

/// How long it keeps them, at most: about a reconnect, a grace, a lease.
const LAGS: [Time; 3] = [SECOND / 2, 4 * SECOND, 20 * SECOND];

impl Network {
    /// The proxy of this client fails up to then.
    pub(crate) fn fail_proxy(&mut self, client: u8, until: Time) {
        self.failing_proxies.insert(client, until);
    }

    /// A client is about to write. If its proxy fails at that, the connection is over for the client now,
    /// and for the server soon after the bytes have arrived.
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
        queue.push(now, Event::Doomed { conn: id, side: Side::Client });
        // Before the answer has committed, or after.
        queue.push(
            arrives + 1 + random.around(2 * self.delay),
            Event::Doomed { conn: id, side: Side::Server },
        );
    }
}
