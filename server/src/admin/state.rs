//! The state behind the admin API, and the readiness check.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ticketing_cluster::{AppliedLocks, Cluster, Degradation, Quorum, Stage, Status};
use ticketing_engine::{ConnId, Epoch};
use tokio::sync::{Semaphore, watch};
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::admin::disk_space::DiskSpace;
use crate::admin::forced_releases::ForcedReleases;
use crate::admin::listings::Listings;
use crate::admin::member_health::HealthTracker;
use crate::admin::members::Members;
use crate::admin::symptoms::Symptoms;
use crate::driver::{Published, Report};
use crate::phase::Phase;
use crate::shared::Shared;

/// The state that the admin handlers share.
#[derive(Clone, Debug)]
pub(crate) struct Admin {
    pub(crate) shared: Arc<Shared>,
    pub(crate) published: Published,
    pub(crate) cluster: Option<Cluster>,
    pub(crate) has_peers: bool,
    /// The task that accepts clients.
    pub(crate) listener: AbortHandle,
    pub(crate) started: Instant,
    /// How long a standalone server waits after startup before granting locks.
    pub(crate) restart_grace: Duration,
    /// The single permit for scanning all locks.
    pub(crate) scan_permit: Arc<Semaphore>,
    /// The lock listings that are being paged through.
    pub(crate) listings: Listings,
    /// The single permit for searching the history.
    pub(crate) history_permit: Arc<Semaphore>,
    /// Recent health samples of the other members.
    pub(crate) member_health: HealthTracker,
    pub(crate) symptoms: Symptoms,
    /// Recent forced releases.
    pub(crate) forced: ForcedReleases,
    /// The latest sample of the data directory's file system.
    pub(crate) disk_space: watch::Receiver<Option<DiskSpace>>,
}

impl Admin {
    /// The reason why this server is not ready, if any.
    pub(crate) fn obstacle(&self) -> Option<Cow<'static, str>> {
        let fixed = match *self.shared.phase.borrow() {
            _ if self.shared.driver.is_closed() || self.listener.is_finished() => "failed",
            Phase::Grace => {
                return Some(in_grace(self.restart_grace.saturating_sub(self.started.elapsed())));
            }
            Phase::Draining | Phase::Ending => "shutting down",
            Phase::Serving => {
                let is_granting = self.published.read().is_leader;
                return self.cluster.as_ref().and_then(|cluster| obstacle_in_cluster(cluster, is_granting));
            }
        };
        Some(fixed.into())
    }

    /// Whether a new client of this server can acquire locks. Unlike readiness, this holds for a leader with a
    /// stalled disk, which commits through its peers.
    pub(crate) fn is_serving_leader(&self) -> bool {
        let is_serving = *self.shared.phase.borrow() == Phase::Serving;
        let is_active = self.shared.status.borrow().domain.is_some();
        let has_failed = self.shared.driver.is_closed() || self.listener.is_finished();
        is_serving && is_active && !has_failed && self.published.read().is_leader && self.can_commit()
    }

    /// The ways in which this server is degraded. Empty for a standalone server without a data directory.
    pub(crate) fn degraded(&self) -> BTreeSet<Degradation> {
        self.cluster.as_ref().map(|cluster| cluster.state().borrow().degraded.clone()).unwrap_or_default()
    }

    /// The problems of the data directory's file system and of the event log.
    pub(crate) fn storage_warnings(&self) -> Vec<String> {
        let disk =
            self.disk_space.borrow().and_then(DiskSpace::shortage).map(|it| it.description().to_owned());
        disk.into_iter()
            .chain(self.shared.history.event_log.iter().flat_map(|queue| queue.warnings()))
            .collect()
    }

    /// The members whose settings do not suit the cluster, each with its problem. It omits the lack of each secret
    /// whose label `is_omitted` accepts.
    pub(crate) fn member_warnings(&self, is_omitted: impl Fn(&str) -> bool) -> Vec<String> {
        let Some(cluster) = &self.cluster else { return Vec::new() };
        let isolated = cluster.first_call_error().map(|error| {
            format!("This node has not connected to any other member since it started: {error}")
        });
        isolated.into_iter().chain(cluster.misconfigured_members_except(is_omitted)).collect()
    }

    /// How many log regressions this process has detected.
    pub(crate) fn log_regressions(&self) -> u64 {
        self.cluster.as_ref().map_or(0, |cluster| cluster.state().borrow().log_regressions)
    }

    /// The epoch in which this node is the leader, if it has a log.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        self.cluster.as_ref()?.state().borrow().epoch
    }

    /// Whether a commit can succeed as far as this node knows. Raft lets a leader keep its role without a
    /// quorum, so the role alone does not show this.
    pub(crate) fn can_commit(&self) -> bool {
        self.cluster.as_ref().is_none_or(|cluster| {
            // A leader with peers commits through their disks.
            let lacks_disk = !self.has_peers && self.degraded().contains(&Degradation::DiskStalled);
            !lacks_disk && cluster.quorum() == Quorum::InContact
        })
    }

    /// The members in `status`; `None` for a standalone server.
    pub(crate) fn members(&self, status: Option<Status>) -> Option<Members> {
        let admin_of = |node| self.cluster.as_ref()?.admin_of(node);
        let status = status.filter(|_| self.has_peers)?;
        let has_reached_leader = self.cluster.as_ref().is_some_and(Cluster::has_reached_leader);
        Some(Members::of(
            status,
            self.obstacle().is_none(),
            has_reached_leader,
            &self.member_health,
            &admin_of,
        ))
    }

    /// The address and name of the client behind an acquire, if known.
    pub(crate) fn client(
        &self,
        connection: Option<ConnId>,
        owner: u64,
    ) -> (Option<String>, Option<Box<str>>) {
        let client = self.shared.addresses.of(connection, owner);
        client.map_or((None, None), |client| (Some(client.address.to_string()), client.name))
    }

    /// How many seconds ago the last connection of an unfinished holder closed, if its client has none open.
    pub(crate) fn closed_secs(
        &self,
        connection: Option<ConnId>,
        owner: u64,
        is_finished: bool,
    ) -> Option<u32> {
        self.shared.addresses.closed_secs(self.shared.clock.now(), connection, owner, is_finished)
    }

    /// The name of a connection's credential. An owner prefix is self-reported, so it cannot identify one.
    pub(crate) fn credential(&self, connection: Option<ConnId>) -> Option<Arc<str>> {
        self.shared.addresses.of(Some(connection?), 0)?.credential
    }

    /// The driver's latest report. On a follower, whose engine is empty, the lock figures come from
    /// the replicated table.
    pub(crate) fn report(&self) -> Report {
        let mut report = self.published.read();
        let applied = self.cluster.as_ref().and_then(Cluster::applied).filter(|_| !report.is_leader);
        if let Some(AppliedLocks { held, last_token }) = applied {
            report.engine.held = held;
            // The table counts keys, so this is a lower bound if some are shared.
            report.engine.holders = held;
            report.next_token = last_token.saturating_add(1);
        }
        report
    }
}

/// `is_granting` is whether the driver on this node grants locks.
fn obstacle_in_cluster(cluster: &Cluster, is_granting: bool) -> Option<Cow<'static, str>> {
    let state = cluster.state().borrow().clone();
    let is_leader = state.leader.as_ref().is_some_and(|leader| Some(leader.node) == state.node);
    let is_stalled = state.degraded.contains(&Degradation::ReplicationStalled);
    let (grace, quorum) = (cluster.restart_grace_left(), cluster.quorum());
    let fixed = match state.stage {
        Stage::Blank if state.why_blank.is_empty() => "not in a cluster: contacting peers",
        Stage::Blank => return Some(format!("not in a cluster: {}", state.why_blank).into()),
        Stage::Forming | Stage::QuorumLost if !state.why_blank.is_empty() => {
            return Some(state.why_blank.into());
        }
        Stage::Forming => "the cluster is still forming",
        Stage::QuorumLost => "the cluster is permanently lost: a majority of its nodes lost their state",
        Stage::Superseded => "replaced by another process, or removed from the cluster",
        Stage::Broken => "failed",
        Stage::Member if state.degraded.contains(&Degradation::DiskStalled) => "the disk is stalled",
        Stage::Member if quorum == Quorum::Lost => "cannot reach a quorum",
        // The cluster cannot commit with this follower, so a rolling restart must not stop another one.
        Stage::Member if !is_leader && is_stalled => {
            "receives heartbeats from the leader, but no log entries"
        }
        Stage::Member if state.leader.is_none() => "no leader is known",
        Stage::Member if !cluster.has_reached_leader() => {
            "no contact with the leader since this node started"
        }
        Stage::Member if quorum == Quorum::Waiting => "waiting for an election or a slow node",
        Stage::Member if grace.is_some() => return grace.map(in_grace),
        // Rolling restarts depend on this: the next node may stop only once this one votes.
        Stage::Member if !state.votes => "catching up: not a voter yet",
        Stage::Member if cluster.has_uncommitted_addresses() => "the new addresses are not committed yet",
        Stage::Member if !cluster.has_called_member() => {
            "no connection to another member since this node started"
        }
        Stage::Member if is_leader && !is_granting && is_stalled => {
            "cannot commit: too few members receive log entries"
        }
        Stage::Member if is_leader && !is_granting => "elected leader, but not granting locks yet",
        Stage::Member => return None,
    };
    Some(fixed.into())
}

/// The readiness message during the restart grace period.
fn in_grace(left: Duration) -> Cow<'static, str> {
    let seconds = left.as_secs() + 1;
    format!("waiting another {seconds} s for old leases to expire (--restart-grace)").into()
}
