//! Latency, bandwidth, loss and reachability between hosts.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::StdRng;

use crate::types::{Host, MICROSECOND, SECOND};

const DEFAULT_LATENCY: (u64, u64) = (50 * MICROSECOND, 250 * MICROSECOND);

/// Further oversized packets are dropped without a record.
const MAX_OVERSIZED: usize = 1000;

/// A sender and a receiver.
pub(super) type Route = (Host, Host);

#[derive(Default)]
pub(crate) struct Links {
    pub(crate) latencies: BTreeMap<Route, (u64, u64)>,
    pub(crate) blocked: BTreeSet<Route>,
    /// In percent.
    pub(crate) losses: BTreeMap<Route, u32>,
    /// In bytes per second.
    pub(crate) bandwidths: BTreeMap<Route, u64>,
    /// In bytes of payload.
    pub(crate) max_packets: BTreeMap<Route, usize>,
    /// The payloads that have exceeded such a limit, until the test takes them.
    pub(crate) oversized: Vec<Vec<u8>>,
    pub(super) powered_off: BTreeSet<Host>,
    busy_until: BTreeMap<Route, u64>,
}

impl Links {
    pub(super) fn is_up(&self, route: Route) -> bool {
        !self.blocked.contains(&route) && !self.powered_off.contains(&route.1)
    }

    pub(super) fn loses_all(&self, route: Route) -> bool {
        self.losses.get(&route) == Some(&100)
    }

    pub(super) fn loses_packet(&self, route: Route, rng: &mut StdRng) -> bool {
        self.losses.get(&route).is_some_and(|&percent| rng.random_ratio(percent, 100))
    }

    /// Whether a packet is too large for its route. Records it if so.
    pub(super) fn drops_oversized(&mut self, route: Route, payload: &[u8]) -> bool {
        let is_oversized = self.max_packets.get(&route).is_some_and(|&max| payload.len() > max);
        if is_oversized && self.oversized.len() < MAX_OVERSIZED {
            self.oversized.push(payload.to_vec());
        }
        is_oversized
    }

    /// Queues a packet behind those of other connections, and returns the time at which it has been sent.
    pub(super) fn occupy(&mut self, route: Route, now: u64, bytes: usize) -> u64 {
        let Some(bandwidth) = self.bandwidths.get(&route) else { return now };
        let busy_until = self.busy_until.entry(route).or_default();
        *busy_until = now.max(*busy_until) + bytes as u64 * SECOND / bandwidth;
        *busy_until
    }

    pub(super) fn latency(&self, route: Route, rng: &mut StdRng) -> u64 {
        let &(min, max) = self.latencies.get(&route).unwrap_or(&DEFAULT_LATENCY);
        rng.random_range(min..=max)
    }
}
