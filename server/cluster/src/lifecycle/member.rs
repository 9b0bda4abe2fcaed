//! A node that takes part in its cluster, until its exit.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::error::Fatal;
use ticketing_peer::Party;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep_until};
use tracing::{error, warn};

use crate::lifecycle::{quarantine, regression};
use crate::node::{Formation, Inner, Running};
use crate::storage::store::Write;
use crate::tasks::{compaction, dead_leader, distance, epoch, grace, quorum, records, replacement};
use crate::types::cluster_state::Stage;

/// A formation that has not become a cluster by then never will.
const FORMING_PATIENCE: Duration = Duration::from_secs(30);

/// Why a node takes part no longer.
enum Exit {
    /// Its cluster has ended, and it founds the one that follows.
    Successor(Formation),
    /// The process was told to end.
    Stopped,
    /// Its slot has gone to another process.
    Superseded,
    /// It has lost entries that it had acknowledged.
    Regressed,
    /// Its cluster never began, and may be initialised again.
    NotFormed,
    /// It cannot go on, because of this.
    Broken(String),
}

/// What the process does after its node has exited.
pub(crate) enum Next {
    /// It becomes a founder of this new cluster.
    Found(Formation),
    /// It rejoins its cluster under a new node ID.
    Rejoin,
    /// It exits.
    Exit,
}

/// Takes part until the node exits.
pub(crate) async fn take_part(
    inner: &Arc<Inner>,
    running: Arc<Running>,
    formations: &mut mpsc::Receiver<Formation>,
) -> Next {
    let mut tasks = spawn_tasks(inner, &running);
    let exit = wait_for_exit(inner, &running, formations, &mut tasks).await;

    tasks.shutdown().await;
    inner.update_state(|state| state.epoch = None);
    // A node that has stopped already is as good.
    let _ = running.raft.shutdown().await;
    running.log.close().await;

    let problem = match exit {
        Exit::Successor(formation) => {
            if formation.0.is_forced {
                warn!(identity = %running.identity, "abandoning this cluster: an operator has forced a new one");
            } else {
                warn!(identity = %running.identity, "leaving a cluster that has ended, for a new one");
            }
            inner.set_running(None);
            return Next::Found(formation);
        }
        Exit::Regressed => {
            let node = Party { cluster: running.identity, node: running.node };
            match quarantine::enter(inner, node, running.state_machine.last_token()).await {
                Ok(()) => return Next::Rejoin,
                Err(problem) => problem,
            }
        }
        Exit::Stopped => return Next::Exit,
        Exit::Superseded => "this place has gone to another process: this one must end".to_owned(),
        Exit::NotFormed => {
            forget(inner).await;
            "the formation of the cluster was not completed: start again, then initialise it again".to_owned()
        }
        Exit::Broken(problem) => problem,
    };
    error!(problem, "this node ends");
    inner.update_state(|state| {
        if state.stage != Stage::Superseded {
            state.stage = Stage::Broken;
        }
    });
    Next::Exit
}

fn spawn_tasks(inner: &Arc<Inner>, running: &Arc<Running>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn(epoch::hold(Arc::clone(inner), Arc::clone(running)));
    tasks.spawn(replacement::keep(Arc::clone(inner), Arc::clone(running)));
    tasks.spawn(compaction::keep(Arc::clone(inner), Arc::clone(running)));
    tasks.spawn(quorum::watch(Arc::clone(inner), Arc::clone(running)));
    tasks.spawn(records::agree(Arc::clone(inner), Arc::clone(running)));
    if inner.config.slots.len() > 1 {
        tasks.spawn(dead_leader::watch(Arc::clone(inner), Arc::clone(running)));
        tasks.spawn(regression::report(Arc::clone(inner), Arc::clone(running)));
        tasks.spawn(distance::watch(Arc::clone(inner)));
        tasks.spawn(grace::watch(Arc::clone(inner), Arc::clone(running)));
    }
    tasks
}

async fn wait_for_exit(
    inner: &Inner,
    running: &Running,
    formations: &mut mpsc::Receiver<Formation>,
    tasks: &mut JoinSet<()>,
) -> Exit {
    let mut state = inner.state.subscribe();
    // It changes seldom, and closes when the replication ends.
    let mut replication = running.raft.server_metrics();
    let forming_until = Instant::now() + FORMING_PATIENCE;
    let mut regressed = pin!(regression::detected(running));
    loop {
        let stage = inner.stage();
        tokio::select! {
            Some((form, done)) = formations.recv() => {
                let succeeds = form.instead_of == u128::from_be_bytes(running.identity.0);
                match (stage, &running.form) {
                    (Stage::QuorumLost, _) if succeeds => return Exit::Successor((form, done)),
                    (Stage::Member, _) if succeeds && form.is_forced => return Exit::Successor((form, done)),
                    (Stage::Forming, Some(current)) if *current == form => {
                        let _ = done.send(Ok(()));
                    }
                    _ => {
                        let _ = done.send(Err(format!(
                            "this process is node {} of cluster {} already",
                            running.node, running.identity
                        )));
                    }
                }
            }
            // Of the stage depends what is waited for.
            Ok(()) = state.changed() => {}
            () = running.superseded.notified() => {
                inner.update_state(|state| state.stage = Stage::Superseded);
                if let Err(error) = running.log.write(Write::Superseded).await {
                    warn!(%error, "what the peers have said could not be written down");
                }
                return Exit::Superseded;
            }
            () = &mut regressed => return Exit::Regressed,
            changed = replication.changed() => {
                if changed.is_err() {
                    return end_of_replication(running);
                }
            }
            () = sleep_until(forming_until), if stage == Stage::Forming && running.may_give_up() => {
                return Exit::NotFormed;
            }
            Some(ended) = tasks.join_next() => {
                if let Err(error) = ended && error.is_panic() {
                    return Exit::Broken("a task of this node has failed".to_owned());
                }
            }
        }
    }
}

fn end_of_replication(running: &Running) -> Exit {
    let why = match &running.raft.metrics().borrow_watched().running_state {
        Err(Fatal::Stopped) => return Exit::Stopped,
        Err(fatal) => fatal.to_string(),
        Ok(()) => "its task has failed".to_owned(),
    };
    Exit::Broken(format!("the replication of this node has stopped: {why}"))
}

/// Removes what a formation that was not completed has left on disk.
async fn forget(inner: &Inner) {
    let Some(data_dir) = inner.data_dir.clone() else { return };
    match spawn_blocking(move || data_dir.forget()).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => warn!(%error, "a formation could not be forgotten"),
        Err(error) => warn!(%error, "a formation could not be forgotten"),
    }
}
