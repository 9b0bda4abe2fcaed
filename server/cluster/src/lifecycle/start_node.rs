//! Starts the Raft node, either as a new node or from recovered state.

use std::sync::{Arc, Mutex};

use ticketing_peer::PeerIdentity;
use tokio::sync::{Notify, OnceCell, watch};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tracing::info;

use crate::lifecycle::quarantine;
use crate::lifecycle::raft_changes::watch_changes;
use crate::node::{Inner, Running};
use crate::storage::identity::Identity;
use crate::storage::log::Log;
use crate::storage::opened_node::OpenedNode;
use crate::storage::state_machine::{Raft, StateMachine};
use crate::transport::acknowledgements::Acknowledgements;
use crate::transport::network::Network;
use crate::transport::receipts::Receipts;
use crate::types::cluster_state::Stage;
use crate::types::coordination::Coordination;
use crate::types::failure_detector::FailureDetector;
use crate::types::handover::Handover;
use crate::types::leader_health::SharedHealth;
use crate::types::quorum_contact::QuorumContact;
use crate::types::raft::LogId;
use crate::types::relocations::Relocations;

/// Starts a new node. Its identity is persisted before it participates in Raft.
pub(crate) async fn become_node(inner: &Arc<Inner>, identity: Identity) -> Result<Arc<Running>, String> {
    // First, because the next steps set aside the files that know the old tokens.
    if let Some(form) = identity.form.as_ref().filter(|form| form.new_identity)
        && let Some(data_dir) = inner.data_dir.clone()
    {
        let floor = form.first_token.saturating_sub(1);
        let raised = spawn_blocking(move || data_dir.token_floor.raise(floor)).await;
        raised.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    }
    quarantine::leave(inner).await?;
    let opened = match inner.data_dir.clone() {
        Some(data_dir) => {
            let (identity, inner) = (identity.clone(), Arc::clone(inner));
            let created = spawn_blocking(move || data_dir.create_node(&identity, &inner.config)).await;
            Some(created.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?)
        }
        None => None,
    };
    start_node(inner, identity, opened, None, Relocations::default()).await
}

/// Starts Raft for a new or recovered node.
pub(crate) async fn start_node(
    inner: &Arc<Inner>,
    identity: Identity,
    opened: Option<OpenedNode>,
    vote_floor: Option<LogId>,
    relocations: Relocations,
) -> Result<Arc<Running>, String> {
    let is_sole_voter = opened.as_ref().is_some_and(OpenedNode::is_sole_voter);
    let (log, state_machine) = match opened {
        Some(OpenedNode { log, state_machine, .. }) => (log, state_machine),
        None => (Log::default(), StateMachine::new(inner.config.hash_seed, inner.config.clock)),
    };
    if let Some(marker) = &inner.marker {
        let first_token = identity.form.as_ref().map_or(0, |form| form.first_token);
        marker.enter(identity.cluster, first_token).map_err(|error| error.to_string())?;
    }
    let (identity, Identity { node, form, slots: initial_roster, .. }) = (identity.cluster_id(), identity);
    let peers = inner.anonymous_peers.separate(PeerIdentity { cluster: identity, node });
    let superseded = Arc::new(Notify::new());
    let config = inner.config.timing.config().map_err(|error| error.to_string())?;
    let acknowledgements = Arc::new(Acknowledgements::default());
    let detector = Arc::new(FailureDetector::new(inner.config.timing.leader_lease()));
    let health = SharedHealth::new(inner.config.timing);
    let network = Network {
        health: health.clone(),
        detector: Arc::clone(&detector),
        peers: peers.clone(),
        log: log.clone(),
        clock: inner.config.clock,
        timing: inner.config.timing,
        superseded: Arc::clone(&superseded),
        acknowledgements: Arc::clone(&acknowledgements),
        vote_floor,
        relocations: relocations.clone(),
    };
    let raft =
        Raft::new(node, config, network, log.with_detector(Arc::clone(&detector)), state_machine.clone());
    let raft = raft.await.map_err(|error| error.to_string())?;
    let started = Instant::now();
    let running = Arc::new(Running {
        identity,
        node,
        address: inner.slot().map(|slot| slot.peer.clone()),
        raft_changes: watch_changes(raft.server_metrics()),
        raft,
        state_machine,
        log,
        peers,
        form,
        abandoned: watch::Sender::new(None),
        handover: Handover::default(),
        coordination: Coordination::default(),
        initial_roster,
        relocations,
        superseded,
        leader_disconnected: Notify::new(),
        detector,
        health,
        contact: Mutex::new(QuorumContact::new(started, inner.config.timing)),
        probes: Mutex::default(),
        started,
        since: (inner.config.clock)(),
        acknowledgements,
        receipts: Receipts::default(),
        append_rejected: Notify::new(),
        vote_floor,
        closed: OnceCell::new(),
    });
    inner.set_running(Some(Arc::clone(&running)));
    inner.reset_state(|state| {
        (state.stage, state.identity, state.node) = (Stage::Forming, Some(identity), Some(node));
    });
    if is_sole_voter {
        info!("recovering locks from disk");
        // openraft elects a sole voter at once.
        if !running.raft.is_initialized().await.map_err(|error| error.to_string())? {
            inner.initialize_raft().await?;
        }
    } else {
        info!(%identity, node, "Raft node started");
    }
    Ok(running)
}
