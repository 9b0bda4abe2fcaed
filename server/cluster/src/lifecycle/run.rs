//! The main loop of a cluster process: uninitialized, then a running node, then exit.
//!
//! Without a data directory, a node's log and vote are lost when its process exits, so the process
//! must never resume as the same voter. Every process starts uninitialized and becomes a node in
//! one of three ways:
//!
//! - It is a founder when the cluster is initialized.
//! - The leader admits it as an existing or a planned member, under a new node ID.
//! - It recovers the node in its data directory.
//!
//! Starting a process never initializes a cluster.

use std::sync::Arc;
use std::time::Duration;

use ticketing_peer::PeerIdentity;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tracing::{error, info};

use crate::lifecycle::member::{Next, run_node};
use crate::lifecycle::regression::{Verdict, check_at_startup};
use crate::lifecycle::start_node::{become_node, start_node};
use crate::lifecycle::uninitialized::discover_cluster;
use crate::lifecycle::{quarantine, relocation};
use crate::node::{FoundingRequest, Inner, Running, lock};
use crate::storage::opened_node::OpenedNode;
use crate::types::calls::Form;
use crate::types::cluster_state::Stage;
use crate::types::raft::NodeId;

/// Interval between discovery attempts.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(150);

/// Runs until the process must exit. The stage in the cluster state then gives the reason.
pub(crate) async fn run(
    inner: Arc<Inner>,
    mut founding_requests: mpsc::Receiver<FoundingRequest>,
    mut found: Option<OpenedNode>,
) {
    let mut pending = None;
    loop {
        let started = match (found.take(), pending.take()) {
            (Some(found), _) => resume(&inner, found).await,
            (None, Some((form, done))) => become_founder(&inner, form, done).await,
            (None, None) => wait_for_cluster(&inner, &mut founding_requests).await,
        };
        let running = match started {
            Ok(Some(running)) => running,
            Ok(None) => continue,
            Err(problem) => {
                error!(problem, "cannot start the Raft node");
                return inner.update_state(|state| state.stage = Stage::Broken);
            }
        };
        match run_node(&inner, running, &mut founding_requests).await {
            Next::Found(successor) => pending = Some(successor),
            Next::Rejoin => {}
            Next::Exit => return,
        }
    }
}

/// Resumes the node that was found on disk. `None`: its log has regressed, and this process is empty now.
async fn resume(inner: &Arc<Inner>, mut found: OpenedNode) -> Result<Option<Arc<Running>>, String> {
    if !quarantine::is_marked(inner).await? {
        let relocations = relocation::prepare(inner, &mut found).await?;
        if let Verdict::Intact { committed } = check_at_startup(inner, &found).await {
            return start_node(inner, found.identity.clone(), Some(found), committed, relocations)
                .await
                .map(Some);
        }
    }
    found.log.close().await;
    let node = PeerIdentity { cluster: found.identity.cluster_id(), node: found.identity.node };
    quarantine::enter(inner, node, found.state_machine.last_token()).await?;
    Ok(None)
}

/// Waits until this process is initialized or admitted to an existing cluster.
async fn wait_for_cluster(
    inner: &Arc<Inner>,
    founding_requests: &mut mpsc::Receiver<FoundingRequest>,
) -> Result<Option<Arc<Running>>, String> {
    let slot = inner.slot().map_or("?", |slot| &slot.name);
    if lock(&inner.quarantined).is_some() {
        info!(slot, "waiting to rejoin the cluster under a new node ID");
    } else {
        info!(slot, "waiting for `ticketing-server init`, or to join an existing cluster");
    }
    let mut is_duplicate = false;
    loop {
        tokio::select! {
            biased;
            Some((form, done)) = founding_requests.recv() => return become_founder(inner, form, done).await,
            found = discover_cluster(inner, &mut is_duplicate) => {
                match found {
                    Ok(identity) => return become_node(inner, identity).await.map(Some),
                    Err(why) if inner.state.borrow().why_blank == why => {}
                    Err(why) => {
                        info!(why, "not in a cluster");
                        inner.update_state(|state| state.why_blank = why);
                    }
                }
                sleep(DISCOVERY_INTERVAL).await;
            }
        }
    }
}

/// Accepts a request to found a cluster. Returns `None` if the request is rejected and the process
/// stays uninitialized.
async fn become_founder(
    inner: &Arc<Inner>,
    form: Form,
    done: oneshot::Sender<Result<(), String>>,
) -> Result<Option<Arc<Running>>, String> {
    let founders = form.founders.iter().map(|founder| founder.incarnation);
    let me = founders.clone().nth(usize::from(inner.config.slot));
    let refusal = if me != Some(*lock(&inner.incarnation)) {
        Some("the process restarted during initialization".to_owned())
    } else if founders.count() != inner.config.slots.len() || form.cluster == 0 {
        Some("the request does not match this process's member list".to_owned())
    } else {
        inner.marker.as_ref().and_then(|marker| marker.recorded().rejection_reason(&form))
    };
    if let Some(refusal) = refusal {
        let _ = done.send(Err(refusal));
        return Ok(None);
    }
    let node = NodeId::from(inner.config.slot) + 1;
    let identity = inner.identity(form.cluster, node, inner.config.slots.names().into(), Some(form))?;
    let running = become_node(inner, identity).await?;
    // The caller may have timed out.
    let _ = done.send(Ok(()));
    Ok(Some(running))
}
