//! The lifecycle of a process in a cluster: blank, then a node, until its end.
//!
//! Without a data directory the state of a node is gone when its process ends, and
//! with it its vote: it never comes back as the voter that it was. A process begins
//! blank. It becomes a node by one of two ways, each once: it is there when the
//! cluster is formed, or the leader gives it a new node id and its old slot. With a
//! data directory there is a third: it is the node that it finds there. A start
//! alone never initialises anything.

use std::sync::Arc;
use std::time::Duration;

use ticketing_peer::Party;
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tracing::{error, info};

use crate::lifecycle::blank::look_around;
use crate::lifecycle::enter::{become_node, start_node};
use crate::lifecycle::member::{Next, take_part};
use crate::lifecycle::quarantine;
use crate::lifecycle::regression::{Verdict, check_at_startup};
use crate::node::{Formation, Inner, Running, lock};
use crate::storage::data_dir::Opened;
use crate::types::calls::Form;
use crate::types::cluster_state::Stage;
use crate::types::raft::NodeId;

/// Between two looks at the peers.
const LOOK_INTERVAL: Duration = Duration::from_millis(150);

/// Runs until the process must end; the stage in the cluster state then says why.
pub(crate) async fn live(
    inner: Arc<Inner>,
    mut formations: mpsc::Receiver<Formation>,
    mut found: Option<Opened>,
) {
    let mut asked = None;
    loop {
        let begun = match (found.take(), asked.take()) {
            (Some(found), _) => resume(&inner, found).await,
            (None, Some((form, done))) => become_founder(&inner, form, done).await,
            (None, None) => be_blank(&inner, &mut formations).await,
        };
        let running = match begun {
            Ok(Some(running)) => running,
            Ok(None) => continue,
            Err(problem) => {
                error!(problem, "this process cannot be a node");
                return inner.update_state(|state| state.stage = Stage::Broken);
            }
        };
        match take_part(&inner, running, &mut formations).await {
            Next::Found(successor) => asked = Some(successor),
            Next::Rejoin => {}
            Next::Exit => return,
        }
    }
}

/// Resumes the node that was found on disk. `None`: its log has regressed, and this process is empty now.
async fn resume(inner: &Arc<Inner>, found: Opened) -> Result<Option<Arc<Running>>, String> {
    if !quarantine::is_marked(inner).await?
        && let Verdict::Intact { committed } = check_at_startup(inner, &found).await
    {
        return start_node(inner, found.identity.clone(), Some(found), committed).await.map(Some);
    }
    found.log.close().await;
    let node = Party { cluster: found.identity.cluster_id(), node: found.identity.node };
    quarantine::enter(inner, node, found.state_machine.last_token()).await?;
    Ok(None)
}

/// Waits for a formation, or for a cluster to come back into.
async fn be_blank(
    inner: &Arc<Inner>,
    formations: &mut mpsc::Receiver<Formation>,
) -> Result<Option<Arc<Running>>, String> {
    info!(
        slot = inner.slot().map_or("?", |slot| &slot.name),
        "waiting for `ticketing-server init`, or for the cluster that this place belongs to"
    );
    loop {
        tokio::select! {
            biased;
            Some((form, done)) = formations.recv() => return become_founder(inner, form, done).await,
            found = look_around(inner) => {
                match found {
                    Ok((cluster, node)) => {
                        return become_node(inner, inner.identity(cluster, node, None)?).await.map(Some);
                    }
                    Err(why) if inner.state.borrow().why_blank == why => {}
                    Err(why) => {
                        info!(why, "not in a cluster");
                        inner.update_state(|state| state.why_blank = why);
                    }
                }
                sleep(LOOK_INTERVAL).await;
            }
        }
    }
}

/// Takes part in a formation; `None`: it is not for this process, which stays blank.
async fn become_founder(
    inner: &Arc<Inner>,
    form: Form,
    done: oneshot::Sender<Result<(), String>>,
) -> Result<Option<Arc<Running>>, String> {
    let founders = form.founders.iter().map(|founder| founder.incarnation);
    let me = founders.clone().nth(usize::from(inner.config.slot));
    let refusal = if me != Some(*lock(&inner.incarnation)) {
        Some("it is not for this process: it has ended and begun again since it was asked".to_owned())
    } else if founders.count() != inner.config.slots.len() || form.cluster == 0 {
        Some("it is not for the nodes that this process was configured with".to_owned())
    } else {
        inner.marker.as_ref().and_then(|marker| marker.noted().objection_to(&form))
    };
    if let Some(refusal) = refusal {
        let _ = done.send(Err(refusal));
        return Ok(None);
    }
    let node = NodeId::from(inner.config.slot) + 1;
    let running = become_node(inner, inner.identity(form.cluster, node, Some(form))?).await?;
    // Whoever asked may have given up, and asks again or not.
    let _ = done.send(Ok(()));
    Ok(Some(running))
}
