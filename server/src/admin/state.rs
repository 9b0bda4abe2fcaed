//! What the admin pages tell about, and whether this server grants locks.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ticketing_cluster::{AppliedLocks, Cluster, Degradation, Stage, Status};
use ticketing_engine::{ConnId, Epoch};
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use crate::admin::forced_releases::ForcedReleases;
use crate::admin::lateness::Lateness;
use crate::admin::members::Members;
use crate::driver::{Published, Report};
use crate::phase::Phase;
use crate::shared::Shared;

/// What the pages tell about.
#[derive(Clone, Debug)]
pub(crate) struct Admin {
    pub(crate) shared: Arc<Shared>,
    pub(crate) published: Published,
    pub(crate) cluster: Option<Cluster>,
    pub(crate) has_peers: bool,
    /// The task that accepts clients.
    pub(crate) listener: AbortHandle,
    pub(crate) started: Instant,
    /// How long a server alone grants nothing after its start.
    pub(crate) restart_grace: Duration,
    /// Whoever goes through all locks has it.
    pub(crate) surveys: Arc<Semaphore>,
    /// How the others have answered lately.
    pub(crate) lateness: Lateness,
    /// What operators have freed.
    pub(crate) forced: ForcedReleases,
}

impl Admin {
    /// What keeps it from granting, if anything does.
    pub(crate) fn obstacle(&self) -> Option<Cow<'static, str>> {
        let fixed = match *self.shared.phase.borrow() {
            _ if self.shared.driver.is_closed() || self.listener.is_finished() => "failed",
            Phase::Grace => {
                return Some(in_grace(self.restart_grace.saturating_sub(self.started.elapsed())));
            }
            Phase::Draining | Phase::Ending => "shutting down",
            Phase::Serving => {
                let decides = self.published.read().is_leader;
                return self.cluster.as_ref().and_then(|cluster| obstacle_in_cluster(cluster, decides));
            }
        };
        Some(fixed.into())
    }

    /// The ways in which this server is degraded. Empty for a standalone server without a data directory.
    pub(crate) fn degraded(&self) -> BTreeSet<Degradation> {
        self.cluster.as_ref().map(|cluster| cluster.state().borrow().degraded.clone()).unwrap_or_default()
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
            !lacks_disk && cluster.out_of_touch() <= OUT_OF_TOUCH
        })
    }

    /// The cluster, of which this is the status; `None`: this server is alone.
    pub(crate) fn members(&self, status: Option<Status>) -> Option<Members> {
        let admin_of = |node| self.cluster.as_ref()?.admin_of(node);
        let status = status.filter(|_| self.has_peers)?;
        Some(Members::of(status, self.obstacle().is_none(), &self.lateness, &admin_of))
    }

    /// Address and name of the client of an acquire, as far as they are known.
    pub(crate) fn client(
        &self,
        connection: Option<ConnId>,
        owner: u64,
    ) -> (Option<String>, Option<Box<str>>) {
        let client = self.shared.addresses.of(connection, owner);
        client.map_or((None, None), |client| (Some(client.address.to_string()), client.name))
    }

    /// What the driver last said; of the locks, what is in this node's own table while it
    /// does not decide: an engine that stands by knows of none.
    pub(crate) fn report(&self) -> Report {
        let mut report = self.published.read();
        let applied = self.cluster.as_ref().and_then(Cluster::applied).filter(|_| !report.is_leader);
        if let Some(AppliedLocks { held, last_token }) = applied {
            report.engine.held = held;
            report.next_token = last_token.saturating_add(1);
        }
        report
    }
}

/// A majority that was not seen for this long is missed.
const OUT_OF_TOUCH: Duration = Duration::from_secs(2);

/// `decides`: whether the driver grants locks here.
fn obstacle_in_cluster(cluster: &Cluster, decides: bool) -> Option<Cow<'static, str>> {
    let state = cluster.state().borrow().clone();
    let leads = state.leader.as_ref().is_some_and(|leader| Some(leader.node) == state.node);
    let grace = cluster.restart_grace_left();
    let fixed = match state.stage {
        Stage::Blank if state.why_blank.is_empty() => "in no cluster: looking for it",
        Stage::Blank => return Some(format!("in no cluster: {}", state.why_blank).into()),
        Stage::Forming => "the cluster has not begun",
        Stage::QuorumLost => "the cluster has ended: the memory of a majority of its nodes is lost",
        Stage::Superseded => "another process has taken this node's place",
        Stage::Broken => "failed",
        Stage::Member if state.degraded.contains(&Degradation::DiskStalled) => "the disk is stalled",
        Stage::Member if cluster.out_of_touch() > OUT_OF_TOUCH => "cut off from the majority",
        Stage::Member if state.leader.is_none() => "no leader is known",
        Stage::Member if grace.is_some() => return grace.map(in_grace),
        // Whoever restarts one node after the other goes by this.
        Stage::Member if !state.votes => "catching up: it has no vote yet",
        Stage::Member if leads && !decides => "elected, and about to grant locks",
        Stage::Member => return None,
    };
    Some(fixed.into())
}

/// What is said as long as nothing is granted because of locks that nobody here knows of.
fn in_grace(left: Duration) -> Cow<'static, str> {
    let seconds = left.as_secs() + 1;
    format!("nothing is granted for another {seconds} s: old leases may still run (--restart-grace)").into()
}
