//! The policy and each tenant's usage, for the status and the metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use serde::Serialize;
use ticketing_cluster::Cluster;
use ticketing_engine::{Engine, PerResource, TenantUsage};
use tokio::sync::oneshot;
use tokio::time::sleep;

use crate::admin::credentials::{self, Listing};
use crate::admin::state::Admin;
use crate::client::mailbox::{Inspect, Message};
use crate::policy::tenant::{RESOURCES, Tenant};
use crate::shared::Shared;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Serialize)]
pub(crate) struct PolicyStatus {
    digest: String,
    /// The members that have another policy, or none.
    pub(crate) differing_members: Vec<String>,
    pub(crate) tenants: Vec<TenantStatus>,
}

#[derive(Debug, Serialize)]
pub(crate) struct TenantStatus {
    pub(crate) name: String,
    isolated: bool,
    pub(crate) denied: u64,
    /// By resource.
    pub(crate) quotas: BTreeMap<&'static str, QuotaStatus>,
}

#[derive(Debug, Serialize)]
pub(crate) struct QuotaStatus {
    pub(crate) used: u32,
    pub(crate) max: u32,
    pub(crate) rejected: u64,
}

/// Samples the engine's usage. Publishing it in every iteration would cost throughput, and querying it for each
/// scrape would make the metrics depend on a responsive driver.
pub(crate) async fn sample(shared: Arc<Shared>) {
    while let Some(policy) = shared.credentials.current().policy {
        let (sender, receiver) = oneshot::channel();
        let read = move |_, engine: Option<&Engine>| {
            let _ = sender.send(engine.map(|engine| engine.tenant_usage().to_vec()).unwrap_or_default());
        };
        let _ = shared.driver.send(Message::Inspect(Inspect(Box::new(read)))).await;
        let Ok(sampled) = receiver.await else { return };
        for tenant in policy.tenants.values() {
            let mut usage = tenant.state.usage.lock().unwrap_or_else(PoisonError::into_inner);
            let on_follower = TenantUsage { used: PerResource::default(), ..*usage };
            *usage = sampled.get(tenant.state.id as usize).copied().unwrap_or(on_follower);
        }
        sleep(SAMPLE_INTERVAL).await;
    }
}

/// `None` without tenants.
pub(crate) fn status(admin: &Admin) -> Option<PolicyStatus> {
    let policy = admin.shared.credentials.current().policy?;
    Some(PolicyStatus {
        digest: policy.digest.clone(),
        differing_members: admin.cluster.as_ref().map(Cluster::members_with_other_policy).unwrap_or_default(),
        tenants: policy.tenants.iter().map(|(name, tenant)| tenant_status(name, tenant)).collect(),
    })
}

fn tenant_status(name: &str, tenant: &Tenant) -> TenantStatus {
    let usage = *tenant.state.usage.lock().unwrap_or_else(PoisonError::into_inner);
    let connections = (tenant.connections(), tenant.state.rejected_connections.get());
    let figures = usage.used.into_iter().zip(usage.rejected).chain([connections]);
    let quotas =
        figures.zip(tenant.quotas).map(|((used, rejected), max)| QuotaStatus { used, max, rejected });
    TenantStatus {
        name: name.to_owned(),
        isolated: !tenant.allows_default,
        denied: tenant.state.denied.get(),
        quotas: RESOURCES.into_iter().zip(quotas).collect(),
    }
}

/// Operator warnings about the credentials and the policy, most urgent first.
pub(crate) fn warnings(admin: &Admin, listing: Listing) -> Vec<String> {
    let Some((policy, status)) = admin.shared.credentials.current().policy.zip(status(admin)) else {
        return credentials::warnings(admin, listing);
    };
    let mut warnings = credentials::warnings(admin, listing);
    warnings.extend(listing.describe(status.differing_members.iter().map(|name| (&**name, "tenants file"))));
    for TenantStatus { name, quotas, .. } in &status.tenants {
        let reached = quotas.iter().filter(|(_, quota)| quota.used >= quota.max.max(1));
        warnings.extend(reached.map(|(resource, _)| format!("Tenant {name} is at its quota max_{resource}")));
    }
    warnings.extend_from_slice(&policy.warnings);
    for (name, sessions) in policy.unfinished_rotations() {
        warnings.push(format!("Sessions that use the first of two secrets of credential {name}: {sessions}"));
    }
    warnings
}
