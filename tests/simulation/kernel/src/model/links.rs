//! Latency and reachability between hosts.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::rngs::StdRng;

use crate::types::{Host, MICROSECOND};

const DEFAULT_LATENCY: (u64, u64) = (50 * MICROSECOND, 250 * MICROSECOND);

/// A sender and a receiver.
pub(super) type Route = (Host, Host);

#[derive(Default)]
pub(crate) struct Links {
    pub(crate) latencies: BTreeMap<Route, (u64, u64)>,
    pub(crate) blocked: BTreeSet<Route>,
    pub(super) powered_off: BTreeSet<Host>,
}

impl Links {
    pub(super) fn is_up(&self, route: Route) -> bool {
        !self.blocked.contains(&route) && !self.powered_off.contains(&route.1)
    }

    pub(super) fn latency(&self, route: Route, rng: &mut StdRng) -> u64 {
        let &(min, max) = self.latencies.get(&route).unwrap_or(&DEFAULT_LATENCY);
        rng.random_range(min..=max)
    }
}
