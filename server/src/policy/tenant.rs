//! A tenant, and the division of the server's limits into quotas.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use ticketing_engine::{TenantId, TenantUsage};

use crate::config::ValidSettings;
use crate::counters::Counter;

/// The name of the tenant, and of the credential, that the client secret stands for.
pub(crate) const DEFAULT: &str = "default";

/// What the quotas limit: each [`Resource`](ticketing_engine::Resource) of the engine, then connections.
pub(crate) const RESOURCES: [&str; 5] = ["held", "waiters", "observers", "tombstones", "connections"];

/// One tenant of one version of the policy.
#[derive(Debug)]
pub(crate) struct Tenant {
    pub(crate) prefixes: Vec<String>,
    /// Whether the client secret has access to its keys too.
    pub(crate) allows_default: bool,
    /// In the order of [`RESOURCES`].
    pub(crate) quotas: [u32; 5],
    pub(crate) state: Arc<TenantState>,
}

impl Tenant {
    pub(crate) const fn max_connections(&self) -> u32 {
        let [.., connections] = self.quotas;
        connections
    }

    pub(crate) fn connections(&self) -> u32 {
        self.state.connections.load(Ordering::Relaxed)
    }
}

/// The part of a tenant that survives a reload.
#[derive(Debug, Default)]
pub(crate) struct TenantState {
    pub(crate) id: TenantId,
    /// Open sessions on this node, without the [overflow](crate::client::overflow).
    pub(crate) connections: AtomicU32,
    /// The number of those sessions by client, which its owner prefix identifies.
    pub(crate) clients: Mutex<BTreeMap<u32, u32>>,
    /// Set when the node is short of connections, until the sessions are within a lowered quota.
    pub(crate) must_shrink: AtomicBool,
    pub(crate) rejected_connections: Counter,
    /// Requests that lacked a right.
    pub(crate) denied: Counter,
    /// The tenant's part of [`Counters::backlog_pages`](crate::counters::Counters::backlog_pages).
    pub(crate) backlog_pages: AtomicUsize,
    /// The latest sample from the engine.
    pub(crate) usage: Mutex<TenantUsage>,
}

/// How much of a resource the tenants can divide, and the setting that determines it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Capacity {
    pub(super) total: u32,
    pub(super) setting: &'static str,
}

impl Capacity {
    /// In the order of [`RESOURCES`].
    pub(crate) fn all(config: &ValidSettings) -> [Self; 5] {
        let limits = &config.limits.engine;
        // Otherwise one tenant's waiters could keep those of another out of the log, and a failover would drop them.
        let is_replicated = config.cluster.is_some() || config.data_dir.is_some();
        let needs_places =
            is_replicated && config.place_grace_secs > 0 && (1..limits.waiters).contains(&limits.places);
        [
            (limits.held, "max-held"),
            if needs_places { (limits.places, "max-places") } else { (limits.waiters, "max-waiters") },
            (limits.observers, "max-observers"),
            (limits.tombstones, "max-tombstones"),
            (config.limits.tenant_connections(), "max-connections"),
        ]
        .map(|(total, setting)| Self { total, setting })
    }

    /// Returns the quota of each tenant that sets none: an equal part of what the others leave. If they leave
    /// nothing, it is an equal part of the total, because a quota of 0 would be an outage.
    pub(super) fn share(self, quotas: &[Option<u32>]) -> u32 {
        let left = quotas.iter().flatten().fold(self.total, |left, &quota| left.saturating_sub(quota));
        let part = |amount: u32, tenants: usize| amount / u32::try_from(tenants.max(1)).unwrap_or(u32::MAX);
        match part(left, quotas.iter().filter(|quota| quota.is_none()).count()) {
            0 => part(self.total, quotas.len()).max(1),
            share => share,
        }
    }
}
