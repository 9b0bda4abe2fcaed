//! The simulated network: delays, partitions and connections.

pub(crate) mod endpoint;
mod proxy;
pub(crate) mod stream;
mod streams;

use std::collections::BTreeMap;

use crate::events::{Event, Queue};
use crate::random::Random;
use crate::time::{MICROSECOND, MILLISECOND, SECOND, Time};
use endpoint::{Endpoint, Side};
use stream::{Connection, UNACKNOWLEDGED};

#[derive(Debug)]
pub(crate) struct Network {
    nodes: u8,
    endpoints: usize,
    /// The number of active faults that cut each directed link.
    cuts: Vec<u8>,
    /// Added to every delay from or to this endpoint.
    slowness: Vec<Time>,
    /// The time until which each client's proxy fails.
    failing_proxies: BTreeMap<u8, Time>,
    delay: Time,
    /// The minimum and maximum buffer size of a stream.
    buffers: (u64, u64),
    conns: BTreeMap<u64, Connection>,
    next_conn: u64,
}

impl Network {
    pub(crate) fn new(nodes: u8, clients: u8, delay: Time, buffers: (u64, u64)) -> Self {
        let endpoints = usize::from(nodes) + usize::from(clients);
        Self {
            nodes,
            endpoints,
            cuts: vec![0; endpoints * endpoints],
            slowness: vec![0; endpoints],
            failing_proxies: BTreeMap::new(),
            delay,
            buffers,
            conns: BTreeMap::new(),
            next_conn: 1,
        }
    }

    fn index(&self, endpoint: Endpoint) -> usize {
        match endpoint {
            Endpoint::Node(slot) => usize::from(slot),
            Endpoint::Client(client) => usize::from(self.nodes) + usize::from(client),
        }
    }

    fn link(&self, from: Endpoint, to: Endpoint) -> usize {
        self.index(from) * self.endpoints + self.index(to)
    }

    /// Whether the link from one endpoint to the other is up.
    pub(crate) fn reaches(&self, from: Endpoint, to: Endpoint) -> bool {
        from == to || self.cuts.get(self.link(from, to)).is_some_and(|&cuts| cuts == 0)
    }

    pub(crate) fn connected(&self, one: Endpoint, other: Endpoint) -> bool {
        self.reaches(one, other) && self.reaches(other, one)
    }

    /// A random one-link delay.
    pub(crate) fn delay(&self, random: &mut Random, from: Endpoint, to: Endpoint) -> Time {
        let slow = [from, to].map(|end| self.slowness.get(self.index(end)).copied().unwrap_or(0));
        let slow = slow.iter().sum::<Time>();
        let usual = 20 * MICROSECOND + random.around(self.delay);
        if slow == 0 { usual } else { usual + random.between(slow / 2, slow) }
    }

    pub(crate) fn slow_down(&mut self, endpoint: Endpoint, by: Time) {
        let index = self.index(endpoint);
        if let Some(slowness) = self.slowness.get_mut(index) {
            *slowness = by;
        }
    }

    /// Cuts these links. Cuts accumulate.
    pub(crate) fn cut(
        &mut self,
        now: Time,
        queue: &mut Queue,
        random: &mut Random,
        links: &[(Endpoint, Endpoint)],
    ) {
        for &(from, to) in links {
            let link = self.link(from, to);
            if let Some(cuts) = self.cuts.get_mut(link) {
                *cuts += 1;
            }
        }
        for id in self.crossing(links) {
            let Some(conn) = self.conns.get_mut(&id).filter(|conn| conn.cut_since.is_none()) else {
                continue;
            };
            conn.cut_since = Some(now);
            for side in [Side::Client, Side::Server] {
                let at = now + UNACKNOWLEDGED + random.between(0, SECOND);
                queue.push(at, Event::CheckAlive { conn: id, side });
            }
        }
    }

    /// Removes one cut from each of these links.
    pub(crate) fn heal(
        &mut self,
        now: Time,
        queue: &mut Queue,
        random: &mut Random,
        links: &[(Endpoint, Endpoint)],
    ) {
        for &(from, to) in links {
            let link = self.link(from, to);
            if let Some(cuts) = self.cuts.get_mut(link) {
                *cuts = cuts.saturating_sub(1);
            }
        }
        for id in self.crossing(links) {
            let Some(conn) = self.conns.get(&id) else { continue };
            let open = [Side::Client, Side::Server].map(|to| {
                let (from, to) = conn.ends(to);
                self.reaches(from, to)
            });
            let delay = self.delay(random, Endpoint::Client(conn.client), Endpoint::Node(conn.slot));
            // After a long outage, retransmission has backed off.
            let delay = delay + if random.chance(0.3) { random.between(0, 3 * SECOND) } else { 0 };
            let Some(conn) = self.conns.get_mut(&id) else { continue };
            if open == [true, true] {
                conn.cut_since = None;
            }
            for (to, open) in [Side::Client, Side::Server].into_iter().zip(open) {
                let stream = conn.stream(to);
                if open {
                    // Retransmit the lost chunks.
                    for _ in 0..std::mem::take(&mut stream.held_up) {
                        stream.last_at = stream.last_at.max(now + delay);
                        queue.push(stream.last_at, Event::Arrives { conn: id, to });
                    }
                }
            }
        }
    }

    /// Removes all cuts, and resumes the streams on these links.
    pub(crate) fn heal_all(
        &mut self,
        now: Time,
        queue: &mut Queue,
        random: &mut Random,
        links: &[(Endpoint, Endpoint)],
    ) {
        self.cuts.fill(0);
        self.heal(now, queue, random, links);
    }

    fn crossing(&self, links: &[(Endpoint, Endpoint)]) -> Vec<u64> {
        let crosses = |conn: &Connection| {
            [Side::Client, Side::Server].into_iter().any(|to| links.contains(&conn.ends(to)))
        };
        self.conns.iter().filter(|(_, conn)| crosses(conn)).map(|(&id, _)| id).collect()
    }

    /// The delay of a message sent now, or `None` if it is lost.
    pub(crate) fn message(&self, random: &mut Random, from: Endpoint, to: Endpoint) -> Option<Time> {
        self.reaches(from, to).then(|| self.delay(random, from, to))
    }
}

/// Longer delays count as faults.
pub(crate) const SLOW: Time = 200 * MILLISECOND;
