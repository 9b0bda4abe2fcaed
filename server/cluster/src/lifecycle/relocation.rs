//! Restarts a node at addresses that its log does not have: after `--readdress`, or as a former standalone server.
//!
//! Every RPC names its cluster and node, so a wrong address cannot reach another node. A cloned disk has the
//! same IDs as its original, however, and two sets of disks would be two clusters in one fencing domain. So
//! readdressing is never automatic, and no node votes while it has evidence that the old cluster is running.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use ticketing_peer::{ClusterId, PeerIdentity};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::node::Inner;
use crate::storage::opened_node::OpenedNode;
use crate::storage::store::Write;
use crate::transport::hello::{describe, hello};
use crate::transport::peers::Peers;
use crate::types::calls::Hello;
use crate::types::config::{Config, StartMode};
use crate::types::raft::{Member, NodeId};
use crate::types::relocations::Relocations;
use crate::types::roster::Roster;
use crate::types::slots::Slot;

/// Interval between checks of the other members.
const INTERVAL: Duration = Duration::from_millis(150);

/// How long to wait for other members that may have been started at the same time.
const STARTUP_SKEW: Duration = Duration::from_secs(3);

/// Checks that `mode` suits the contents of the data directory, and that a conversion can complete.
pub(crate) async fn check_mode(
    config: &Config,
    mode: StartMode,
    found: Option<&OpenedNode>,
) -> Result<(), String> {
    match (mode, found.map(|found| &found.identity)) {
        (StartMode::FromStandalone, None) => {
            Err("--from-standalone: the data directory is empty. Check --data-dir, \
             or remove the flag to join an existing cluster. Never restore a copy of the directory"
                .to_owned())
        }
        (StartMode::FromStandalone, Some(stored)) if stored.member.is_standalone() => {
            let peers = Peers::new(PeerIdentity::ANONYMOUS, config.peer.clone());
            let deadline = Instant::now() + STARTUP_SKEW;
            for (_, slot) in config.slots.iter().filter(|(index, _)| *index != config.slot) {
                while let Err(problem) = check_new_member(config, &peers, stored.cluster_id(), slot).await {
                    if Instant::now() >= deadline {
                        let Slot { name, peer, .. } = slot;
                        return Err(format!(
                            "--from-standalone has changed nothing: member {name} at {peer}: {problem}"
                        ));
                    }
                    sleep(INTERVAL).await;
                }
            }
            Ok(())
        }
        (StartMode::Readdress(given), Some(stored)) if given != stored.cluster_id() => {
            Err(format!("--readdress {given}: the data directory belongs to cluster {}", stored.cluster_id()))
        }
        _ => Ok(()),
    }
}

async fn check_new_member(
    config: &Config,
    peers: &Peers,
    cluster: ClusterId,
    slot: &Slot,
) -> Result<(), String> {
    let found = describe(&peers.at_address(&slot.peer)).await?;
    found.check_identity(cluster, slot)?;
    if found.node != 0 {
        return Err(
            "it has already joined, so this data directory is an outdated copy: remove the flag, and set \
             --data-dir to the converted directory, or to an empty one if that is lost"
                .to_owned(),
        );
    }
    found.check_member_list(&config.slots)?;
    found.is_durable.then_some(()).ok_or_else(|| "restart it with --data-dir".to_owned())
}

/// Prepares a recovered node to start Raft, and returns the addresses that override its log.
pub(crate) async fn prepare(inner: &Inner, found: &mut OpenedNode) -> Result<Relocations, String> {
    let Some(own) = inner.slot().filter(|_| !inner.config.is_standalone()) else {
        return Ok(Relocations::default());
    };
    if found.identity.member.is_standalone() {
        found.identity.member = Member::new(0, own);
        found.identity.slots = Roster::from(vec![own.name.clone()]);
        let write = Write::Converted(Box::new(found.identity.clone()));
        found.log.write(write).await.map_err(|error| error.to_string())?;
        warn!(
            "converted the standalone data directory. Delete all earlier copies of it: each could grant locks in \
             the same fencing domain"
        );
    }
    match inner.mode {
        _ if found.is_sole_voter() => Ok(Relocations([(found.identity.node, own.clone())].into())),
        StartMode::Readdress(cluster) => Ok(readdress(inner, found, cluster).await),
        StartMode::Normal | StartMode::FromStandalone => Ok(Relocations::default()),
    }
}

/// Waits until all members agree on the new addresses.
async fn readdress(inner: &Inner, found: &OpenedNode, cluster: ClusterId) -> Relocations {
    let (mut relocations, mut moved) = (Relocations::default(), Vec::new());
    for (node, logged) in found.membership.nodes() {
        let slot = inner.config.slots.named(found.roster.name(logged.slot));
        // A member that is being replaced has two nodes, and only the process can tell which one has moved.
        let is_unique = found.membership.nodes().filter(|(_, other)| other.slot == logged.slot).count() == 1;
        relocations.0.extend(slot.filter(|_| is_unique).map(|slot| (*node, slot.clone())));
        if slot.is_none_or(|slot| !logged.is_at(slot)) {
            moved.push(logged);
        }
    }
    // Otherwise a leader has already logged these addresses, which it did after these checks.
    let mut quorum_since = None;
    while !moved.is_empty() {
        let unmoved = unmoved_nodes(inner, found).await;
        let has_quorum = found.membership.get_joint_config().iter().all(|voters| {
            voters.iter().filter(|voter| unmoved.contains_key(voter)).count() > voters.len() / 2
        });
        let (new, old) =
            tokio::join!(check_new_addresses(inner, cluster), check_old_addresses(inner, cluster, &moved));
        let mut agreed = old.and(new);
        // A quorum can serve without the flag, which may be left over. So a minority moves only with all its data.
        let is_complete = |nodes: &Vec<(NodeId, Slot)>| {
            nodes.len() == inner.config.slots.len()
                && nodes.iter().all(|(node, _)| found.membership.get_node(node).is_some())
        };
        if has_quorum && (fault!(IdentifiesMembersByAddress) || !agreed.as_ref().is_ok_and(is_complete)) {
            let has_waited = quorum_since.get_or_insert_with(Instant::now).elapsed() >= STARTUP_SKEW;
            let is_serving = unmoved.values().any(|hello| hello.begun);
            if unmoved.contains_key(&found.identity.node) && (is_serving || has_waited) {
                warn!("ignoring --readdress, because a quorum has not moved: remove the flag");
                return Relocations::default();
            }
            agreed =
                Err("a quorum still runs at the old addresses: stop it, then start every member with the \
                          same --cluster and --readdress, those with new addresses first"
                    .to_owned());
        }
        match agreed {
            Ok(nodes) => {
                info!("all members agree on the new addresses");
                // This node's log can be too old to have the current node of a member.
                relocations.0.extend(nodes);
                break;
            }
            Err(why) if inner.state.borrow().why_blank == why => {}
            Err(why) => {
                warn!(why, "--readdress is waiting; remove the flag if the addresses were changed earlier");
                inner.update_state(|state| state.why_blank = why);
            }
        }
        sleep(INTERVAL).await;
    }
    relocations
}

/// The nodes that run at their addresses in the log, and are configured with them.
async fn unmoved_nodes(inner: &Inner, found: &OpenedNode) -> BTreeMap<NodeId, Hello> {
    let probes = found.membership.nodes().map(async |(&node, logged)| {
        let hello = if node == found.identity.node {
            inner.hello()
        } else {
            hello(&inner.anonymous_peers.at_address(&logged.peer)).await.ok()?
        };
        // Members can get each other's addresses. The node ID would not do: this log can predate a replacement.
        let is_same_member =
            hello.name() == Some(found.roster.name(logged.slot)) || fault!(IdentifiesMembersByAddress);
        let reported = hello.member.as_ref()?;
        let configured = Member::with_addresses(logged.slot, reported.peer.clone(), reported.client.clone());
        (hello.cluster == found.identity.cluster && is_same_member && configured == *logged)
            .then_some((node, hello))
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Returns the node at each address. A minority of the members may be empty, and rejoins later.
async fn check_new_addresses(inner: &Inner, cluster: ClusterId) -> Result<Vec<(NodeId, Slot)>, String> {
    let slots = &inner.config.slots;
    let node_at = async |slot: &Slot| {
        let found = if inner.slot() == Some(slot) {
            inner.describe()
        } else {
            describe(&inner.anonymous_peers.at_address(&slot.peer)).await?
        };
        found.check_identity(cluster, slot)?;
        found.check_member_list(slots)?;
        if found.uses_other_addresses {
            return Err("it uses the old addresses: restart it with --readdress".to_owned());
        }
        Ok((found.node, slot.clone()))
    };
    let mut nodes = Vec::new();
    for (_, slot) in slots.iter() {
        let found = node_at(slot).await;
        nodes.push(found.map_err(|problem| format!("member {} at {}: {problem}", slot.name, slot.peer))?);
    }
    nodes.retain(|(node, _)| *node != 0);
    if nodes.len() < slots.majority() {
        return Err("a majority of the members has no data: check their --data-dir".to_owned());
    }
    Ok(nodes)
}

async fn check_old_addresses(inner: &Inner, cluster: ClusterId, moved: &[&Member]) -> Result<(), String> {
    let checks = moved.iter().map(async |member| {
        let peer = &member.peer;
        let Ok(hello) = hello(&inner.anonymous_peers.at_address(peer)).await else { return Ok(()) };
        // An old address can lead to a readdressed process, as after a change from IP addresses to host names.
        let is_readdressed = describe(&inner.anonymous_peers.at_address(peer))
            .await
            .is_ok_and(|found| found.check_member_list(&inner.config.slots).is_ok());
        if hello.cluster.to_be_bytes() == cluster.0 && !is_readdressed {
            return Err(format!("node {} still runs at the old address {peer}: stop it", hello.node));
        }
        Ok(())
    });
    join_all(checks).await.into_iter().collect()
}
