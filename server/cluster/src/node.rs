//! A process in a cluster: what all its tasks share, and how the rest of the
//! server uses it.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use ticketing_engine::{Epoch, Nanos, Replica};
use ticketing_peer::{ClusterId, Party};
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::storage::data_dir::DataDir;
use crate::storage::identity::Identity;
use crate::storage::log::Log;
use crate::storage::marker::Marker;
use crate::storage::state_machine::{Raft, StateMachine};
use crate::transport::acknowledgements::Acknowledgements;
use crate::transport::hello::hello;
use crate::transport::peers::Peers;
use crate::types::calls::{Form, Hello};
use crate::types::cluster_state::{ClusterState, Stage};
use crate::types::config::Config;
use crate::types::degradation::Degradation;
use crate::types::handover::Handover;
use crate::types::raft::{LogId, Member, NodeId};
use crate::types::slots::Slot;

/// Said of a process whose slot is not among those that it was given.
pub(crate) const NO_SLOT: &str = "the configuration has no slot for this node";

/// A process of a cluster. Clones are the same one.
#[derive(Clone, Debug)]
pub struct Cluster(pub(crate) Arc<Inner>);

/// A new cluster that this process is to take part in, and who is told whether it does.
pub(crate) type Formation = (Form, oneshot::Sender<Result<(), String>>);

pub(crate) struct Inner {
    pub(crate) config: Config,
    /// No two processes have the same, but those that are the same node.
    pub(crate) incarnation: Mutex<u128>,
    /// The node that this process was until its log regressed, as long as it has no new node ID.
    pub(crate) quarantined: Mutex<Option<Quarantined>>,
    pub(crate) marker: Option<Arc<Marker>>,
    pub(crate) state: watch::Sender<ClusterState>,
    /// Connections to whoever answers, under no name.
    pub(crate) anonymous_peers: Peers,
    pub(crate) running: Mutex<Option<Arc<Running>>>,
    pub(crate) formations: mpsc::Sender<Formation>,
    /// How many epochs this process has tried to begin.
    pub(crate) runs: AtomicU64,
    /// Where operators reach this process, if they do.
    pub(crate) admin: OnceLock<SocketAddr>,
    /// Declared last, so that the directory stays locked until the log in `running` is closed.
    pub(crate) data_dir: Option<Arc<DataDir>>,
}

/// A node that must not vote again, because its log has regressed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Quarantined {
    pub(crate) node: Party,
    /// The highest fencing token in its applied state.
    pub(crate) last_token: u64,
}

/// Locks a value that is only ever replaced as a whole, so that a panic cannot leave it inconsistent.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A node that takes part, or is about to.
pub(crate) struct Running {
    pub(crate) identity: ClusterId,
    pub(crate) node: NodeId,
    pub(crate) raft: Raft,
    pub(crate) state_machine: StateMachine,
    pub(crate) log: Log,
    pub(crate) peers: Peers,
    /// The cluster in which this node is a founder.
    pub(crate) form: Option<Form>,
    /// The epoch that was abandoned because a batch of it was refused.
    pub(crate) abandoned: watch::Sender<Option<Epoch>>,
    pub(crate) handover: Handover,
    /// Until when which slot may go to a new process although the old one lives.
    pub(crate) takeover: Mutex<Option<(u8, Instant)>>,
    /// Somebody asked for a slot.
    pub(crate) replacement_admitted: Notify,
    /// A peer has said that this node is none any more.
    pub(crate) superseded: Arc<Notify>,
    /// A connection of the leader has ended.
    pub(crate) hung_up: Notify,
    /// No node of the cluster goes back to an earlier release: it began with this one, or an operator
    /// has said so.
    pub(crate) is_upgraded: AtomicBool,
    /// When a leader was last heard.
    pub(crate) heard: Mutex<Instant>,
    /// From when this process has been this node, on its clock.
    pub(crate) since: Nanos,
    /// What the followers have acknowledged while this node was the leader.
    pub(crate) acknowledgements: Arc<Acknowledgements>,
    /// This node has rejected an append because it lacks the preceding entry.
    pub(crate) append_rejected: Notify,
    /// The last entry that a peer knew to be committed when this node started. The node votes for no
    /// candidate without it, itself included. Raft guarantees that anyway, unless a log has regressed.
    pub(crate) vote_floor: Option<LogId>,
}

impl fmt::Debug for Inner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("state", &*self.state.borrow()).finish_non_exhaustive()
    }
}

impl Cluster {
    /// Where this process stands, now and whenever it changes.
    #[must_use]
    pub fn state(&self) -> watch::Receiver<ClusterState> {
        self.0.state.subscribe()
    }

    /// The older name of [`Self::state`].
    #[doc(hidden)]
    pub fn standing(&self) -> watch::Receiver<ClusterState> {
        self.state()
    }

    /// The applied state. In an epoch it is what its engine begins with, as long
    /// as that has proposed nothing.
    #[must_use]
    pub fn replica(&self) -> Option<Replica> {
        Some(self.0.running()?.state_machine.latest().replica)
    }

    /// How long it is since a majority was seen, by this node or through its leader.
    #[must_use]
    pub fn out_of_touch(&self) -> Duration {
        self.0.running().map_or(Duration::MAX, |running| running.out_of_touch())
    }

    /// Completes when this process must end; [`ClusterState::stage`] and the log say why.
    pub async fn ended(&self) {
        let mut state = self.state();
        let ended = |state: &ClusterState| matches!(state.stage, Stage::Superseded | Stage::Broken);
        // It lives as long as this handle.
        let _ = state.wait_for(ended).await;
    }

    /// Ends this node's part in its cluster.
    pub async fn shutdown(&self) {
        if let Some(running) = self.0.running() {
            // A node that has ended already is as good.
            let _ = running.raft.shutdown().await;
            running.log.close().await;
        }
    }
}

impl Inner {
    pub(crate) fn running(&self) -> Option<Arc<Running>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_running(&self, running: Option<Arc<Running>>) {
        *self.running.lock().unwrap_or_else(PoisonError::into_inner) = running;
    }

    /// Changes what the rest of the server sees.
    pub(crate) fn update_state(&self, change: impl FnOnce(&mut ClusterState)) {
        self.state.send_if_modified(|state| {
            let before = state.clone();
            change(state);
            *state != before
        });
    }

    /// Resets the state to that of an empty process and applies `change`. Log regressions are kept: the
    /// next node of this process reports them.
    pub(crate) fn reset_state(&self, change: impl FnOnce(&mut ClusterState)) {
        self.update_state(|state| {
            let ClusterState { mut degraded, log_regressions, .. } = std::mem::take(state);
            degraded.retain(|degradation| *degradation == Degradation::LogRegression);
            (state.degraded, state.log_regressions) = (degraded, log_regressions);
            change(state);
        });
    }

    /// Starts or stops reporting a degradation. Returns whether that is a change, so that the caller logs it once.
    pub(crate) fn set_degraded(&self, degradation: Degradation, is_present: bool) -> bool {
        self.state.send_if_modified(|state| {
            if is_present { state.degraded.insert(degradation) } else { state.degraded.remove(&degradation) }
        })
    }

    pub(crate) fn stage(&self) -> Stage {
        self.state.borrow().stage
    }

    /// The slot that this process fills.
    pub(crate) fn slot(&self) -> Option<&Slot> {
        self.config.slots.get(self.config.slot)
    }

    /// The identity of the node that this process becomes.
    pub(crate) fn identity(
        &self,
        cluster: u128,
        node: NodeId,
        form: Option<Form>,
    ) -> Result<Identity, String> {
        let member = self.member().ok_or(NO_SLOT)?;
        let (incarnation, slots) = (*lock(&self.incarnation), self.config.slots.names());
        Ok(Identity { cluster, node, incarnation, member, slots, form })
    }

    /// This process as a member.
    pub(crate) fn member(&self) -> Option<Member> {
        self.config.member(self.config.slot)
    }

    /// Everybody else's slot.
    pub(crate) fn others(&self) -> impl Iterator<Item = (u8, &Slot)> {
        self.config.slots.iter().filter(|(index, _)| *index != self.config.slot)
    }

    /// Who answers at the other slots.
    pub(crate) async fn hellos(&self) -> Vec<(u8, Hello)> {
        let asked = self.others().map(|(index, slot)| {
            let peer = self.anonymous_peers.anybody_at(&slot.peer);
            async move { Some((index, hello(&peer).await.ok()?)) }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

impl Running {
    /// Whether a node whose cluster does not begin may end and be forgotten: nobody
    /// relies on what it has promised.
    pub(crate) fn may_give_up(&self) -> bool {
        !self.log.is_durable() || self.log.is_pristine()
    }

    /// Who votes: one configuration, or two while one replaces the other.
    pub(crate) fn voters(&self) -> Vec<BTreeSet<NodeId>> {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().clone()
    }

    /// Whether this node knows a leader other than itself.
    pub(crate) fn follows_another_node(&self) -> bool {
        self.raft.server_metrics().borrow_watched().current_leader.is_some_and(|leader| leader != self.node)
    }

    /// Which of the members this is.
    pub(crate) fn member(&self, node: NodeId) -> Option<Member> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_node(&node).cloned()
    }

    /// How long it is since a majority was seen: by itself if this node leads, or
    /// through its leader.
    pub(crate) fn out_of_touch(&self) -> Duration {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        if metrics.membership_config.membership().voter_ids().eq([self.node]) {
            // A server alone is its own majority.
            return Duration::ZERO;
        }
        let heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner).elapsed();
        match metrics.last_quorum_acked.as_ref().filter(|_| metrics.state == ServerState::Leader) {
            Some(acknowledged) => acknowledged.elapsed(),
            None => heard,
        }
    }
}
