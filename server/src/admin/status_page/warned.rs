//! The members that a warning is about. Their `health` describes only replication, so it does not show this.

use std::collections::BTreeSet;

use ticketing_cluster::{Cluster, Status};

use crate::admin::certificates::Certificate;
use crate::admin::credentials::differing_members;
use crate::admin::limits::Limit;
use crate::admin::state::Admin;
use crate::admin::warnings::warnings;

/// The names of the members whose settings, secrets or resources cause a warning on this node. Empty for a standalone
/// server.
pub(crate) fn warned_members(
    admin: &Admin,
    status: Option<&Status>,
    limits: &[Limit],
    certificates: &[Certificate],
) -> BTreeSet<String> {
    let Some((cluster, status)) = admin.cluster.as_ref().zip(status).filter(|_| admin.has_peers) else {
        return BTreeSet::new();
    };
    let members = status.voters.iter().chain(&status.learners);
    let misconfigured = members.filter(|member| cluster.is_misconfigured(member.node));
    (misconfigured.map(|member| member.slot.clone()))
        .chain(differing_members(admin).into_keys())
        .chain(cluster.members_with_other_policy())
        .chain(has_own_warning(admin, cluster, limits, certificates).then(|| status.slot.clone()))
        .collect()
}

/// Whether this node has a problem that only it can observe. A warning about a job or a tenant is not one.
fn has_own_warning(admin: &Admin, cluster: &Cluster, limits: &[Limit], certificates: &[Certificate]) -> bool {
    let credentials = &admin.shared.credentials;
    let sessions = credentials.sessions_by_secret();
    let has_bad_file = !credentials.active().failures.is_empty()
        || credentials.active().names.warning().is_some()
        || credentials.active().ca_warning.is_some()
        || !credentials.ignored().is_empty();
    has_bad_file
        || admin.obstacle().is_some()
        || cluster.first_call_error().is_some()
        || !admin.storage_warnings().is_empty()
        || !warnings(&BTreeSet::new(), None, limits, certificates, sessions).is_empty()
}
