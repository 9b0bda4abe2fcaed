//! Cluster discovery: an uninitialized process queries its peers, and either joins their cluster or
//! reports why it cannot.

use std::sync::Arc;
use std::time::Duration;

use ticketing_peer::ClusterId;
use tokio::time::Instant;

use crate::node::{Inner, NO_SLOT, lock};
use crate::types::calls::{Hello, JoinRequest, JoinResponse, decode, encode, kind};
use crate::types::raft::{Member, NodeId};

/// Queries all peers and, if they have a cluster, requests admission from its leader. Returns the
/// cluster ID and the new node ID, or the reason why this process stays uninitialized.
pub(crate) async fn discover_cluster(inner: &Arc<Inner>) -> Result<(u128, NodeId), String> {
    let hellos = inner.hellos().await;
    let begun = hellos.iter().map(|(_, hello)| hello).filter(|hello| hello.begun).collect::<Vec<_>>();
    let Some(first) = begun.first() else { return Err(explain_no_cluster(inner, &hellos)) };
    if begun.iter().any(|hello| hello.cluster != first.cluster) {
        return Err("the peers belong to different clusters: check the addresses".to_owned());
    }
    let mine = inner.config.slots.iter().map(|(_, slot)| slot.name.as_str());
    if !mine.eq(first.slots.iter().map(String::as_str)) {
        return Err(format!("the peers have a different member list: {}", first.slots.join(", ")));
    }
    // A partitioned node can wrongly conclude that its cluster is lost, so try the leader first.
    let leader = begun.iter().filter(|hello| !hello.quorum_lost).find_map(|hello| hello.leader.clone());
    let joined = match leader {
        Some(leader) => join(inner, &leader).await,
        None => Err("the cluster has no leader".to_owned()),
    };
    let is_lost = begun.iter().any(|hello| hello.quorum_lost);
    joined.map_err(|why| if is_lost { cluster_lost_message(first.cluster) } else { why })
}

/// Explains why no reachable peer belongs to a cluster.
fn explain_no_cluster(inner: &Inner, hellos: &[(u8, Hello)]) -> String {
    let unreachable = inner.others().filter(|(index, _)| !hellos.iter().any(|(other, _)| other == index));
    let unreachable = unreachable.map(|(_, slot)| slot.name.as_str()).collect::<Vec<_>>();
    if unreachable.len() > inner.config.slots.len() / 2 {
        return format!(
            "too few peers are reachable to discover a cluster; unreachable: {}. Check that they are running, \
             reachable from this node, and use the same peer secret",
            unreachable.join(", ")
        );
    }
    let recorded = inner.marker.as_ref().map_or(0, |marker| marker.recorded().identity);
    let previous_cluster = [recorded]
        .into_iter()
        .chain(hellos.iter().map(|(_, hello)| hello.previous_cluster))
        .find(|previous_cluster| *previous_cluster != 0);
    match previous_cluster {
        Some(previous_cluster) => cluster_lost_message(previous_cluster),
        None => "no node belongs to a cluster: run `ticketing-server init` to create one (if these nodes \
                 formed a cluster before, it is permanently lost)"
            .to_owned(),
    }
}

fn cluster_lost_message(cluster: u128) -> String {
    let cluster = ClusterId(cluster.to_be_bytes());
    format!(
        "cluster {cluster} is permanently lost: a majority of its nodes lost their state. Run \
         `ticketing-server init --new-identity` to create a new one"
    )
}

/// Requests admission from `leader`, following redirects.
async fn join(inner: &Arc<Inner>, leader: &Member) -> Result<(u128, NodeId), String> {
    let member = inner.member().ok_or(NO_SLOT)?;
    let request = encode(&JoinRequest { incarnation: *lock(&inner.incarnation), member });
    let mut leader = leader.clone();
    for _ in 0..3 {
        let peer = inner.anonymous_peers.at_address(&leader.peer);
        let deadline = Instant::now() + Duration::from_secs(5);
        let response = peer.call(kind::JOIN, request.clone(), deadline).await;
        let response = response.map_err(|error| format!("the leader at {}: {error}", leader.peer))?;
        match decode(&response)? {
            JoinResponse::Admitted { cluster, node } => return Ok((cluster, node)),
            JoinResponse::NotLeader(Some(other)) => leader = other,
            JoinResponse::NotLeader(None) => return Err("the cluster has no leader".to_owned()),
            JoinResponse::NotNow(why) => return Err(why),
        }
    }
    Err("a leader election is in progress".to_owned())
}
