//! The utilization of this server's limits.

use serde::Serialize;

use crate::admin::state::Admin;
use crate::driver::Report;

/// The utilization at which a limit causes a warning.
const NEAR: f64 = 0.8;

/// The current usage of one limit.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Limit {
    pub(crate) what: &'static str,
    pub(crate) used: u64,
    pub(crate) max: u64,
    pub(crate) setting: &'static str,
}

impl Limit {
    pub(crate) fn is_near(&self) -> bool {
        self.utilization() >= NEAR
    }

    pub(crate) fn is_reached(&self) -> bool {
        self.used >= self.max
    }

    /// The fraction in use. A limit may be 0.
    fn utilization(&self) -> f64 {
        self.used as f64 / self.max.max(1) as f64
    }
}

/// All limits, highest utilization first. `longest_queue` is the largest number of waiters for one
/// key, or 0 if the locks were not scanned.
pub(crate) fn limits(admin: &Admin, report: &Report, longest_queue: u64) -> Vec<Limit> {
    let (engine, shared) = (&report.engine, &admin.shared);
    let (counters, server, limits) = (&shared.counters, &shared.limits, &shared.limits.engine);
    let limit = |what, used, max: u32, setting| Limit { what, used, max: max.into(), setting };
    let mut limits = vec![
        limit("Locks held", engine.holders, limits.held, "max-held"),
        limit("Waiters", engine.waiters, limits.waiters, "max-waiters"),
        limit("Longest queue", longest_queue, limits.waiters_per_key, "max-waiters-per-key"),
        limit("Replicated queue entries", engine.places, limits.places, "max-places"),
        limit("Election observers", engine.observers, limits.observers, "max-observers"),
        limit("Tombstones", engine.tombstones, limits.tombstones, "max-tombstones"),
        limit("Connections", counters.connections.get(), server.connections, "max-connections"),
        limit(
            "Unauthenticated connections",
            counters.unauthenticated.get(),
            server.unauthenticated,
            "max-unauthenticated",
        ),
    ];
    limits.sort_by(|one, other| other.utilization().total_cmp(&one.utilization()));
    limits
}
