//! Brings a cluster that an earlier release created to the current [feature level](FEATURE_LEVEL).
//!
//! This release writes every kind of log record unconditionally, so each leader commits the level before anything
//! else. That cannot be undone, and it stops a member that does not support the level. A process therefore checks
//! the releases of the other members when it starts, and again before it raises the level.

use futures_util::future::join_all;
use ticketing_peer::{ClusterId, Peer, PeerIdentity};
use tokio::time::Instant;
use tracing::{error, info};

use crate::node::{Inner, Running};
use crate::state::registry::{FEATURE_LEVEL, Registry};
use crate::transport::hello::release;
use crate::transport::peers::Peers;
use crate::types::cluster_state::Stage;
use crate::types::config::Config;
use crate::types::raft::Command;
use crate::types::release::check_release;

/// Checks the releases of the running members in `--cluster`, before this process opens its data directory.
pub(crate) async fn check_at_startup(config: &Config) -> Result<(), String> {
    let peers = Peers::new(PeerIdentity::ANONYMOUS, config.peer.clone());
    let others = config.slots.iter().filter(|(index, _)| *index != config.slot);
    let others = others.map(|(_, slot)| (slot.name.as_str(), peers.at_address(&slot.peer)));
    // An empty process is not a member, and a leader would not admit it.
    check_releases(config, others.collect(), |cluster| cluster != PeerIdentity::ANONYMOUS.cluster).await
}

/// Checks each named process that responds, if `is_member` accepts its cluster ID.
async fn check_releases(
    config: &Config,
    processes: Vec<(&str, Peer)>,
    is_member: impl Fn(ClusterId) -> bool,
) -> Result<(), String> {
    let deadline = Instant::now() + config.timing.connect_time() + config.timing.round_trip();
    let releases = join_all(processes.iter().map(|(_, peer)| release(peer, deadline))).await;
    processes.iter().zip(releases).try_for_each(|((name, _), release)| match release {
        Some((cluster, version)) if is_member(cluster) => check_release(name, &version),
        Some(_) | None => Ok(()),
    })
}

impl Running {
    pub(crate) fn has_current_level(&self) -> bool {
        self.state_machine.registry(Registry::has_current_level)
    }

    /// Commits the feature level as the leader, and returns whether it is in force. If a member is too old for it,
    /// this process exits instead, so that the other members elect a leader that all of them can follow.
    pub(crate) async fn raise_level(&self, inner: &Inner, term: u64) -> bool {
        let roster = self.roster();
        let others =
            self.others().map(|(_, it)| (roster.name(it.slot), inner.anonymous_peers.at_address(&it.peer)));
        if let Err(problem) = check_releases(&inner.config, others.collect(), |it| it == self.identity).await
        {
            error!(problem, "node is shutting down after a fatal error");
            inner.update_state(|state| state.stage = Stage::Broken);
            return std::future::pending().await;
        }
        let is_raised = self.write(term, Command::Level { level: FEATURE_LEVEL }).await;
        if is_raised && self.state_machine.latest().replica.progress().epoch.is_some() {
            info!(level = FEATURE_LEVEL, "feature level raised");
        }
        is_raised
    }
}
