//! Maintains the cluster's feature level, which decides the kinds of log records that may be written.
//!
//! The level is replicated state and never falls. The leader raises it once every member supports the new
//! one: automatically in a new cluster, otherwise on `finish-upgrade`, because that prevents rollback. Until the
//! log has set a level, the cluster may contain earlier releases, and their gossiped flag applies (see
//! [`FeatureLevels`]).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use serde::de::DeserializeOwned;
use ticketing_peer::{CallError, Peer};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use crate::node::{Cluster, Inner, Running, lock};
use crate::state::registry::Registry;
use crate::storage::store::Write;
use crate::types::calls::{Hello, decode, encode, kind};
use crate::types::cluster_state::{SecretDifferences, Stage};
use crate::types::degradation::Degradation;
use crate::types::feature_levels::FeatureLevels;
use crate::types::raft::{Command, Member, NodeId};

/// The version of this build.
pub(crate) const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Interval between polls of the members while an upgrade is unfinished.
const INTERVAL: Duration = Duration::from_secs(1);

/// Interval between polls otherwise. A member may restart with another release or admin address.
const QUIET_INTERVAL: Duration = Duration::from_secs(5);

/// How long a member may take to respond.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A node that has just started may not know the level yet. That is not reported for this long.
const STARTUP: Duration = Duration::from_secs(3);

/// What the members have reported about themselves.
#[derive(Default)]
struct Reports {
    levels: FeatureLevels,
    releases: BTreeMap<NodeId, String>,
    admins: BTreeMap<NodeId, SocketAddr>,
    policies: BTreeMap<String, Option<String>>,
    secrets: BTreeMap<String, SecretDifferences>,
}

impl Reports {
    /// Polls the members. The last report of an unreachable one stands.
    async fn refresh(&mut self, inner: &Inner, running: &Running, members: &[(NodeId, Member)]) {
        let others = members.iter().filter(|(node, _)| *node != running.node);
        let has_policy = inner.policy.borrow().is_some();
        let polls = others.map(|(node, member)| async move {
            let peer = inner.anonymous_peers.at_address(&member.peer);
            let level = running.level_of(&peer).await?;
            let admin = detail::<Option<SocketAddr>>(&peer, kind::ADMIN).await.flatten();
            let policy = if has_policy { policy_of(&peer).await } else { None };
            let name = || running.roster().name(member.slot).to_owned();
            let policy = policy.map(|digest| (name(), digest));
            let secrets = inner.compare_secrets(&peer).await.map(|comparison| {
                if let Some(tags) = comparison.tags {
                    lock(&inner.fitness).secrets.record(*node, tags);
                }
                (name(), comparison.differences)
            });
            Some((*node, level, detail(&peer, kind::RELEASE).await, admin, policy, secrets))
        });
        self.policies.clear();
        self.secrets.clear();
        for (node, level, release, admin, policy, secrets) in join_all(polls).await.into_iter().flatten() {
            self.levels.record(node, level);
            self.policies.extend(policy);
            self.secrets.extend(secrets);
            match release {
                Some(release) => self.releases.insert(node, release),
                None => self.releases.remove(&node),
            };
            match admin {
                Some(admin) => self.admins.insert(node, admin),
                None => self.admins.remove(&node),
            };
        }
        let is_member = |node: &NodeId| members.iter().any(|(member, _)| member == node);
        self.releases.retain(|node, _| *node == running.node || is_member(node));
        self.admins.retain(|node, _| is_member(node));
    }

    /// Publishes the levels and the reports in the cluster state.
    fn publish(&self, inner: &Inner, running: &Running, members: &[(NodeId, Member)]) {
        // The flag proves that every member supported renewals, so one that is down does not disable them.
        // Founders set it without that proof, but all of them are up and can be polled.
        let is_proven = running.is_upgraded() && !running.is_founding();
        let assumed = if is_proven { FeatureLevels::RENEWALS } else { FeatureLevels::FIRST };
        // A former standalone server keeps its features while it logs the level.
        let floor = if running.is_sole_voter() { FeatureLevels::MAX } else { 0 };
        inner.update_state(|state| {
            // Read under the lock of the state, so that a stale level never overwrites a newer one.
            let level = running.replicated_level().max(floor);
            let level =
                if fault!(LevelFalls) { level.min(self.levels.readable(nodes(members))) } else { level };
            state.readable = self.levels.readable_assuming(nodes(members), assumed.max(level));
            state.records = FeatureLevels::writable(state.readable, running.is_upgraded()).max(level);
            state.releases.clone_from(&self.releases);
            state.admins.clone_from(&self.admins);
            state.policies.clone_from(&self.policies);
            state.secrets.clone_from(&self.secrets);
        });
    }
}

/// Keeps the feature level, and the release and admin address of each member, in the cluster state. Runs
/// until it is dropped.
pub(crate) async fn run(inner: Arc<Inner>, running: Arc<Running>) {
    let mut reports = Reports::default();
    reports.levels.record(running.node, FeatureLevels::MAX);
    reports.releases.insert(running.node, RELEASE.to_owned());
    if inner.config.is_standalone() {
        // A standalone server never logs a level, so that the previous release can still open its data.
        return inner.update_state(|state| {
            (state.readable, state.records) = (FeatureLevels::MAX, FeatureLevels::MAX);
            state.releases = reports.releases;
        });
    }
    let (started, mut has_suggested) = (Instant::now(), false);
    let mut raft_changes = running.raft_changes.clone();
    // The first poll may have to wait for a member that is down.
    reports.publish(&inner, &running, &running.members());
    loop {
        let members = running.members();
        reports.refresh(&inner, &running, &members).await;
        if running.is_new_cluster() && reports.levels.readable(nodes(&members)) >= FeatureLevels::MAX {
            // Only the leader succeeds, and it tries again after the next poll.
            running.log_level().await;
        }
        reports.publish(&inner, &running, &members);

        let (readable, level) = {
            let state = inner.state.borrow();
            (state.readable, state.records)
        };
        if inner.stage() == Stage::Member && started.elapsed() > STARTUP {
            report_degradation(&inner, readable, level);
            if level < readable && !std::mem::replace(&mut has_suggested, true) {
                info!(
                    level,
                    supported = readable,
                    "every member supports a higher feature level: `ticketing-server finish-upgrade` enables it \
                     and makes rollback impossible"
                );
            }
        }
        let is_settled = level == FeatureLevels::MAX && readable == level;
        // Poll immediately after a reload, or a leader or membership change.
        let pause = if is_settled { QUIET_INTERVAL } else { INTERVAL };
        tokio::select! {
            biased;
            changed = timeout(pause, raft_changes.changed()) => if let Ok(Err(_stopped)) = changed { return },
            () = inner.secrets_loaded.notified() => {}
        }
    }
}

fn report_degradation(inner: &Inner, readable: u8, level: u8) {
    let problem = if readable < level {
        Some("a member does not support the cluster's feature level and cannot replicate: upgrade it")
    } else if level >= FeatureLevels::RENEWALS {
        None
    } else {
        Some(
            "renewals and replicated queues are disabled: upgrade every member, then run `ticketing-server \
             finish-upgrade`",
        )
    };
    if inner.set_degraded(Degradation::FeaturesDisabled, problem.is_some()) {
        match problem {
            Some(problem) => warn!(level, supported = readable, "{problem}"),
            None => info!(level, "renewals and replicated queues are enabled on every member"),
        }
    }
}

impl Cluster {
    /// Raises the cluster's feature level to the highest that this release supports, which prevents rollback to
    /// an earlier release. Any node forwards this to the leader. On success, a quorum has committed the level.
    ///
    /// # Errors
    /// A message for the operator: a member runs an earlier release or is unreachable, or there is no quorum.
    pub async fn finish_upgrade(&self) -> Result<(), String> {
        let running = self.0.require_running()?;
        if self.0.config.is_standalone() || running.replicated_level() >= FeatureLevels::MAX {
            return Ok(());
        }
        // The leader checks this too, but one of an earlier release could not name the member.
        running.check_members(&self.0).await?;
        self.0.ask_leader(kind::RAISE_LEVEL, Vec::new(), async || self.0.raise_level().await).await
    }
}

impl Inner {
    /// The leader's part of [`Cluster::finish_upgrade`].
    pub(crate) async fn raise_level(&self) -> Result<(), String> {
        let running = self.require_running()?;
        running.check_members(self).await?;
        if !running.log_level().await {
            return Err("a quorum has not confirmed the new feature level: run the command again".to_owned());
        }
        self.update_state(|state| (state.readable, state.records) = (FeatureLevels::MAX, FeatureLevels::MAX));
        info!(level = FeatureLevels::MAX, "feature level raised: rollback is no longer possible");
        Ok(())
    }
}

impl Running {
    /// The feature level that the applied log has set; 0: none.
    pub(crate) fn replicated_level(&self) -> u8 {
        self.state_machine.registry(Registry::level)
    }

    /// The reason to reject the process at this address, if it cannot decode the log.
    pub(crate) async fn rejection_reason(&self, inner: &Inner, member: &Member) -> Option<String> {
        let supported = self.level_of(&inner.anonymous_peers.at_address(&member.peer)).await?;
        let level = inner.state.borrow().records.max(self.replicated_level());
        (supported < level).then(|| {
            format!(
                "the cluster is at feature level {level}, but this node supports at most {supported}: upgrade it"
            )
        })
    }

    /// The response to [`kind::RECORDS`].
    pub(crate) async fn records(&self, request: &[u8]) -> (u8, bool) {
        if decode(request) == Ok(self.identity.0) {
            self.set_upgraded().await;
        }
        (FeatureLevels::MAX, self.is_upgraded())
    }

    /// Whether this process participated in `init`. Only then is the grace period known, because it
    /// is not stored.
    fn is_founding(&self) -> bool {
        self.form.as_ref().is_some_and(|form| form.restart_grace_secs.is_some())
    }

    /// Whether this release created the cluster on every member, or converted a standalone server, so that
    /// there is nothing to roll back to.
    fn is_new_cluster(&self) -> bool {
        self.is_sole_voter() || self.is_founding() && !self.has_seen_older.load(Ordering::Relaxed)
    }

    /// Commits the highest level in a new cluster, so that its first clients are not rejected. If a member is
    /// unreachable, [`run`] does so later.
    pub(crate) async fn set_initial_level(&self, inner: &Inner) {
        if self.is_new_cluster()
            && self.replicated_level() < FeatureLevels::MAX
            && self.check_members(inner).await.is_ok()
        {
            self.log_level().await;
        }
    }

    /// Commits the highest level, if this node is the leader. Returns whether that level is in force.
    async fn log_level(&self) -> bool {
        let term = self.raft.server_metrics().borrow_watched().vote.leader_id.term;
        self.replicated_level() >= FeatureLevels::MAX
            || self.is_leader() && self.write(term, Command::Level { level: FeatureLevels::MAX }).await
    }

    /// Checks that every voter and learner supports the highest level now. An earlier report is not enough:
    /// the member may be down for a rollback.
    async fn check_members(&self, inner: &Inner) -> Result<(), String> {
        let (members, roster) = (self.members(), &self.roster());
        let others = members.iter().filter(|(node, _)| *node != self.node);
        let checks = others.map(|(_, member)| async move {
            let name = roster.name(member.slot);
            match self.level_of(&inner.anonymous_peers.at_address(&member.peer)).await {
                Some(level) if level >= FeatureLevels::MAX => Ok(()),
                Some(_) => Err(format!("not every node runs this release: upgrade {name} first")),
                None => Err(format!(
                    "cannot check the release of {name}, which is unreachable: start or replace it"
                )),
            }
        });
        join_all(checks).await.into_iter().collect()
    }

    /// The highest level that a peer supports; `None`: it does not respond, or another cluster has reused its
    /// address. Also exchanges the gossiped flag.
    async fn level_of(&self, peer: &Peer) -> Option<u8> {
        let request = if self.is_upgraded() { encode(&self.identity.0) } else { Vec::new() };
        let (response, hello) = tokio::join!(
            peer.call(kind::RECORDS, request, Instant::now() + TIMEOUT),
            detail::<Hello>(peer, kind::HELLO)
        );
        if ![0, u128::from_be_bytes(self.identity.0)].contains(&hello?.cluster) {
            return None;
        }
        let (level, is_upgraded) = match response {
            Ok(response) => decode(&response).ok()?,
            // The first release does not know this call.
            Err(CallError::Failed(_)) => (FeatureLevels::FIRST, false),
            Err(_) => return None,
        };
        if is_upgraded {
            self.set_upgraded().await;
        }
        self.has_seen_older.fetch_or(level < FeatureLevels::MAX, Ordering::Relaxed);
        Some(level)
    }

    fn is_upgraded(&self) -> bool {
        self.is_upgraded.load(Ordering::Relaxed)
    }

    async fn set_upgraded(&self) {
        if !self.is_upgraded.swap(true, Ordering::Relaxed)
            && let Err(error) = self.log.write(Write::Upgraded).await
        {
            // After a restart, the other members gossip it again.
            warn!(%error, "cannot store that the upgrade is finished");
        }
    }
}

fn nodes(members: &[(NodeId, Member)]) -> impl Iterator<Item = NodeId> {
    members.iter().map(|(node, _)| *node)
}

/// The digest of a peer's policy, if it has one. The outer `None` means that it is unreachable.
async fn policy_of(peer: &Peer) -> Option<Option<String>> {
    match peer.call(kind::POLICY, Vec::new(), Instant::now() + TIMEOUT).await {
        Ok(response) => decode(&response).ok(),
        // An earlier release does not know this call, and enforces no policy.
        Err(CallError::Failed(_)) => Some(None),
        Err(_) => None,
    }
}

/// Queries a peer. Returns `None` if it is unreachable or does not support the call.
async fn detail<T: DeserializeOwned>(peer: &Peer, kind: u8) -> Option<T> {
    decode(&peer.call(kind, Vec::new(), Instant::now() + TIMEOUT).await.ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::idle_node::IdleNode;

    #[tokio::test]
    async fn another_cluster_at_the_address_of_a_member_cannot_finish_the_upgrade() {
        let node = IdleNode::start(1).await.running;
        for (cluster, is_member) in [(2, false), (1, true)] {
            let other = IdleNode::start(cluster).await;
            other.running.set_upgraded().await;
            let level = node.level_of(&other.connect_anonymously()).await;
            assert_eq!((level, node.is_upgraded()), (is_member.then_some(FeatureLevels::MAX), is_member));
        }
    }
}
