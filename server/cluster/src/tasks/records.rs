//! Finds out which records may be written: a new kind of them only when every node can read it, so that
//! nodes of two releases are one cluster, and no operator wants to go back to the release before.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use serde::de::DeserializeOwned;
use ticketing_peer::{CallError, Peer};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::node::{Cluster, Inner, Running};
use crate::storage::store::Write;
use crate::types::calls::{decode, encode, kind};
use crate::types::raft::{Member, NodeId};
use crate::types::readers::Readers;

/// The version of this build.
pub(crate) const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Between two looks, as long as a node lacks some.
const INTERVAL: Duration = Duration::from_secs(1);

/// Between two looks when all are the same: a node may be replaced by one of an earlier release.
const QUIET_INTERVAL: Duration = Duration::from_secs(10);

/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(2);

/// Keeps what all nodes can read, and what may be written, in the cluster state, until it is dropped. On
/// the way it learns the release and the admin address of each.
///
/// One that does not answer is taken at its last word. Should it come back with an earlier release, it
/// stops at the first record that it cannot read, and says so.
pub(crate) async fn agree(inner: Arc<Inner>, running: Arc<Running>) {
    let mut readers = Readers::default();
    readers.heard(running.node, Readers::ALL);
    let mut releases = BTreeMap::from([(running.node, RELEASE.to_owned())]);
    let mut admins = BTreeMap::new();
    let mut is_told = false;
    loop {
        let members = members(&running);
        let asked = members.iter().filter(|(node, _)| *node != running.node).map(|(node, member)| {
            let peer = inner.anonymous_peers.anybody_at(&member.peer);
            let running = &running;
            async move {
                let records = ask(running, &peer).await?;
                let admin = detail::<Option<SocketAddr>>(&peer, kind::ADMIN).await.flatten();
                Some((*node, records, detail(&peer, kind::RELEASE).await, admin))
            }
        });
        for (node, (records, is_upgraded), release, admin) in join_all(asked).await.into_iter().flatten() {
            readers.heard(node, records);
            match release {
                Some(release) => releases.insert(node, release),
                None => releases.remove(&node),
            };
            match admin {
                Some(admin) => admins.insert(node, admin),
                None => admins.remove(&node),
            };
            if is_upgraded {
                running.upgraded().await;
            }
        }
        // A server alone has nobody to ask, and no membership when it begins.
        let is_alone = inner.config.slots.len() == 1;
        let all = members.iter().map(|(node, _)| *node);
        let readable = if is_alone { Readers::ALL } else { readers.readable(all) };
        let records = Readers::writable(readable, is_alone || running.is_upgraded());
        let is_member = |node: &NodeId| members.iter().any(|(member, _)| member == node);
        releases.retain(|node, _| *node == running.node || is_member(node));
        admins.retain(|node, _| is_member(node));
        inner.update_state(|state| {
            (state.readable, state.records) = (readable, records);
            state.releases.clone_from(&releases);
            state.admins.clone_from(&admins);
        });
        if readable == Readers::ALL && records < Readers::ALL && !std::mem::replace(&mut is_told, true) {
            info!(
                "every node runs a release that can renew leases and keep queues; `ticketing-server finish-upgrade` \
                 lets them, and ends the way back to the release before"
            );
        }
        sleep(if records < Readers::ALL { INTERVAL } else { QUIET_INTERVAL }).await;
    }
}

impl Cluster {
    /// Lets the nodes write what the release before this one cannot read: an operator does not want to go
    /// back to it. When this returns, a majority knows, so that it is not forgotten with this node; the
    /// others hear of it within seconds.
    ///
    /// # Errors
    /// In words: there is nothing to finish, a node runs an earlier release, or too few have answered.
    pub async fn finish_upgrade(&self) -> Result<(), String> {
        let running = self.0.running().ok_or("this process is in no cluster")?;
        if self.0.state.borrow().readable < Readers::ALL {
            return Err("not every node runs this release: upgrade all of them first (a node that has just \
                        come counts after a second)"
                .to_owned());
        }
        running.upgraded().await;
        let members = members(&running);
        let told = members.iter().map(async |(node, member)| {
            let peer = self.0.anonymous_peers.anybody_at(&member.peer);
            *node == running.node || ask(&running, &peer).await.is_some_and(|(_, is_upgraded)| is_upgraded)
        });
        let told = join_all(told).await.into_iter().filter(|&knows| knows).count();
        if told <= members.len() / 2 {
            let all = members.len();
            return Err(format!(
                "only {told} of {all} nodes know of it yet: say it again when more of them answer"
            ));
        }
        Ok(())
    }
}

impl Running {
    pub(crate) fn is_upgraded(&self) -> bool {
        self.is_upgraded.load(Ordering::Relaxed)
    }

    /// What this node answers to [`kind::RECORDS`], once it has taken in what the question says.
    pub(crate) async fn records(&self, question: &[u8]) -> (u8, bool) {
        if decode(question) == Ok(self.identity.0) {
            self.upgraded().await;
        }
        (Readers::ALL, self.is_upgraded())
    }

    /// No node goes back to an earlier release.
    async fn upgraded(&self) {
        if !self.is_upgraded.swap(true, Ordering::Relaxed)
            && let Err(error) = self.log.write(Write::Upgraded).await
        {
            // After a restart it hears of it again.
            warn!(%error, "that the upgrade is finished could not be written down");
        }
    }
}

/// Voters and learners.
fn members(running: &Running) -> Vec<(NodeId, Member)> {
    let metrics = running.raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let nodes = metrics.membership_config.membership().nodes();
    nodes.map(|(node, member)| (*node, member.clone())).collect()
}

/// What it can read, and whether its upgrade is finished. `None`: it does not answer.
async fn ask(running: &Running, peer: &Peer) -> Option<(u8, bool)> {
    let known = if running.is_upgraded() { encode(&running.identity.0) } else { Vec::new() };
    match peer.call(kind::RECORDS, known, Instant::now() + PATIENCE).await {
        Ok(answer) => decode(&answer).ok(),
        // It does not know the question.
        Err(CallError::Failed(_)) => Some((Readers::FIRST, false)),
        Err(_) => None,
    }
}

/// Something that it tells of itself. `None`: it does not answer, or does not know the question.
async fn detail<T: DeserializeOwned>(peer: &Peer, question: u8) -> Option<T> {
    decode(&peer.call(question, Vec::new(), Instant::now() + PATIENCE).await.ok()?).ok()
}
