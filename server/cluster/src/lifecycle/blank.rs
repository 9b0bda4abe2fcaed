//! What a process that is in no cluster learns from its peers: the way back to its slot, or
//! why there is none.

use std::sync::Arc;
use std::time::Duration;

use ticketing_peer::ClusterId;
use tokio::time::Instant;

use crate::node::{Inner, NO_SLOT, lock};
use crate::types::calls::{Hello, Join, Joined, decode, encode, kind};
use crate::types::raft::{Member, NodeId};

/// Asks everybody who they are, and the leader of a cluster for a slot; or says why this
/// process stays as it is.
pub(crate) async fn look_around(inner: &Arc<Inner>) -> Result<(u128, NodeId), String> {
    let hellos = inner.hellos().await;
    let begun = hellos.iter().map(|(_, hello)| hello).filter(|hello| hello.begun).collect::<Vec<_>>();
    let Some(first) = begun.first() else { return Err(without_a_cluster(inner, &hellos)) };
    if begun.iter().any(|hello| hello.cluster != first.cluster) {
        return Err("the peers belong to different clusters: check the addresses".to_owned());
    }
    let mine = inner.config.slots.iter().map(|(_, slot)| slot.name.as_str());
    if !mine.eq(first.slots.iter().map(String::as_str)) {
        return Err(format!("the peers were configured with other nodes: {}", first.slots.join(", ")));
    }
    // A node that was cut off may take a cluster for ended that lives: whoever leads knows better.
    let leader = begun.iter().filter(|hello| !hello.quorum_lost).find_map(|hello| hello.leader.clone());
    let joined = match leader {
        Some(leader) => join(inner, &leader).await,
        None => Err("the cluster has no leader at the moment".to_owned()),
    };
    let is_lost = begun.iter().any(|hello| hello.quorum_lost);
    joined.map_err(|why| if is_lost { has_ended(first.cluster) } else { why })
}

/// Why nobody who answers is in a cluster.
fn without_a_cluster(inner: &Inner, hellos: &[(u8, Hello)]) -> String {
    let silent = inner.others().filter(|(index, _)| !hellos.iter().any(|(other, _)| other == index));
    let silent = silent.map(|(_, slot)| slot.name.as_str()).collect::<Vec<_>>();
    if silent.len() > inner.config.slots.len() / 2 {
        return format!(
            "too few nodes answer to know of a cluster; silent: {}. Does a server run there, with the same peer secret, \
             and can this one reach it?",
            silent.join(", ")
        );
    }
    let noted = inner.marker.as_ref().map_or(0, |marker| marker.noted().identity);
    let former =
        [noted].into_iter().chain(hellos.iter().map(|(_, hello)| hello.former)).find(|former| *former != 0);
    match former {
        Some(former) => has_ended(former),
        None => "no node knows of a cluster: `ticketing-server init` begins one. (If there was one, \
                 all have forgotten it, and it has ended)"
            .to_owned(),
    }
}

fn has_ended(cluster: u128) -> String {
    let cluster = ClusterId(cluster.to_be_bytes());
    format!(
        "cluster {cluster} has ended: the memory of a majority of its nodes is lost. `ticketing-server init \
         --new-identity` begins a new one"
    )
}

/// Asks this member for a slot, and whoever it names.
async fn join(inner: &Arc<Inner>, leader: &Member) -> Result<(u128, NodeId), String> {
    let member = inner.member().ok_or(NO_SLOT)?;
    let request = encode(&Join { incarnation: *lock(&inner.incarnation), member });
    let mut leader = leader.clone();
    for _ in 0..3 {
        let peer = inner.anonymous_peers.anybody_at(&leader.peer);
        let deadline = Instant::now() + Duration::from_secs(5);
        let answer = peer.call(kind::JOIN, request.clone(), deadline).await;
        let answer = answer.map_err(|error| format!("the leader at {}: {error}", leader.peer))?;
        match decode(&answer)? {
            Joined::Admitted { cluster, node } => return Ok((cluster, node)),
            Joined::NotLeader(Some(other)) => leader = other,
            Joined::NotLeader(None) => return Err("the cluster has no leader at the moment".to_owned()),
            Joined::NotNow(why) => return Err(why),
        }
    }
    Err("the cluster changes its leader at the moment".to_owned())
}
