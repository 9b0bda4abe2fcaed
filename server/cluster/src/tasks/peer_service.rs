//! Handles RPCs from peers.

#[cfg(test)]
mod tests;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt as _;
use openraft::Snapshot;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendError, TransferLeaderRequest, VoteRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use ticketing_engine::Nanos;
use ticketing_peer::{Call, Endpoint, Handler, Link, PeerIdentity, Refusal, Service};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout};
use tracing::debug;

use crate::node::{Inner, Running, lock};
use crate::state::observer;
use crate::transport::append::{Append, AppendResponse};
use crate::transport::vote::Candidacy;
use crate::types::calls::{Acknowledged, ChunkResponse, Form, Hello, SnapshotChunk, decode, encode, kind};
use crate::types::cluster_state::Stage;
use crate::types::config::StartMode;
use crate::types::description::Description;
use crate::types::raft::{SnapshotMeta, Types, Vote};
use crate::types::release::RELEASE;

/// Larger snapshots are rejected. A million locks take a tenth of this.
const MAX_SNAPSHOT_BYTES: u64 = 1 << 31;

/// A heartbeat waits this long for a stalled disk. Without a limit, they would accumulate while the disk hangs.
const MAX_STALL_WAIT: Duration = Duration::from_secs(10);

/// The limit of calls that wait for Raft. Its core blocks while it saves a vote, and a call outlives its connection.
const MAX_RAFT_CALLS: usize = 1024;

/// A probe is rejected once fewer permits remain. Skips can send one per round trip, and must not displace heartbeats.
const RESERVED_FROM_PROBES: usize = MAX_RAFT_CALLS / 2;

const DISK_STALLED: &str = "the disk of this node is stalled";

/// The service on the peer port.
pub(crate) struct PeerService {
    inner: Arc<Inner>,
    /// One permit per call that waits for Raft.
    raft_calls: Arc<Semaphore>,
}

impl PeerService {
    pub(crate) fn new(inner: Arc<Inner>) -> Self {
        Self { inner, raft_calls: Arc::new(Semaphore::new(MAX_RAFT_CALLS)) }
    }
}

impl Service for PeerService {
    fn identity(&self) -> PeerIdentity {
        let state = self.inner.state.borrow();
        PeerIdentity {
            cluster: state.identity.unwrap_or(PeerIdentity::ANONYMOUS.cluster),
            node: state.node.unwrap_or(0),
        }
    }

    fn admit(&self, from: PeerIdentity, meant: PeerIdentity) -> Result<(), Refusal> {
        let Some(running) = self.inner.running() else {
            if meant.node != 0 {
                self.inner.expected_by.send_replace(Some(meant.cluster));
            }
            return Ok(());
        };
        if from.node != 0 && running.is_removed(from.node) {
            return Err(Refusal::Retired);
        }
        Ok(())
    }

    fn connected(&self, link: Link) -> Box<dyn Handler> {
        let (inner, raft_calls) = (Arc::clone(&self.inner), Arc::clone(&self.raft_calls));
        Box::new(PeerConnection { inner, raft_calls, link, incoming: None })
    }

    fn endpoint_of(&self, from: PeerIdentity, source: SocketAddr) -> Option<Endpoint> {
        // A mesh's sidecar connects from a loopback address, where this process would dial itself.
        let running = self
            .inner
            .running()
            .filter(|_| !fault!(IgnoresSourceAddress) && !source.ip().to_canonical().is_loopback())?;
        Some(running.peers.endpoint(&running.member(from.node)?.peer))
    }
}

impl Running {
    /// Rejects a candidate whose log ends before [`Self::vote_floor`].
    fn check_candidate(&self, candidacy: Candidacy) -> Result<VoteRequest<Types>, String> {
        if candidacy.last_log_id < self.vote_floor {
            return Err("the candidate lacks committed entries".to_owned());
        }
        Ok(candidacy.arrived(self.raft.server_metrics().borrow_watched().vote))
    }

    /// Responds to [`kind::RECEIPTS`], without waiting for the disk.
    fn report_receipts(&self, call: Call) {
        self.receipts.set_stall_reported_at((decode(&call.body) == Ok(true)).then(Instant::now));
        // A node with a stalled disk rejects calls that have arrived.
        if self.log.is_stalled() {
            self.receipts.record();
        }
        call.reply.send(encode(&self.receipts.sample()));
    }

    /// Whether `node` has been removed from the cluster. Stale local state is safe here, because
    /// node IDs are never reused.
    fn is_removed(&self, node: u64) -> bool {
        self.state_machine.membership(|applied, registry| {
            let has_begun = applied.voter_ids().next().is_some();
            has_begun
                && applied.membership().get_node(&node).is_none()
                && registry.is_issued(node)
                && !registry.is_replacement(node)
        })
    }
}

/// The handler of one inbound peer connection.
struct PeerConnection {
    inner: Arc<Inner>,
    raft_calls: Arc<Semaphore>,
    link: Link,
    /// The snapshot that is being received.
    incoming: Option<IncomingSnapshot>,
}

struct IncomingSnapshot {
    vote: Vote,
    meta: SnapshotMeta,
    total: u64,
    bytes: BytesMut,
    /// When the first chunk arrived. The whole snapshot was serialized before that.
    began: Nanos,
}

impl Handler for PeerConnection {
    fn call(&mut self, call: Call) {
        match call.kind {
            kind::HELLO => {
                call.reply.send(encode(&self.hello()));
            }
            kind::DESCRIBE => {
                call.reply.send(encode(&self.inner.describe()));
            }
            kind::PROFILE => {
                call.reply.send(encode(&self.inner.profile()));
            }
            kind::INVITE => {
                *lock(&self.inner.invitation) = decode(&call.body).ok();
                call.reply.send(Vec::new());
            }
            kind::RELEASE => {
                call.reply.send(encode(&RELEASE));
            }
            kind::POLICY => {
                call.reply.send(encode(&*self.inner.policy.borrow()));
            }
            kind::SECRETS => {
                call.reply.send(self.inner.tag_secrets(&call.body));
            }
            kind::ADMIN => {
                call.reply.send(encode(&self.inner.admin.get()));
            }
            kind::ROUND_TRIP => {
                call.reply.send(encode(&self.inner.config.timing.round_trip_millis()));
            }
            kind::HISTORY => match self.same_cluster() {
                Some(_) => self.inner.queue_history_query(call),
                None => call.reply.fail("this process is not a node of the caller's cluster"),
            },
            kind::ACKNOWLEDGED | kind::REGRESSED => match self.same_cluster() {
                Some(running) => self.regression(&running, call),
                None => call.reply.fail("this process is not a node of the caller's cluster"),
            },
            kind::RECEIPTS => match self.addressed_node() {
                Some(running) => running.report_receipts(call),
                None => call.reply.fail("this process is not the addressed node"),
            },
            kind::FORM_IN_GRACE
            | kind::EXPECTED_BY
            | kind::CHECK_FORCE
            | kind::FORCE_FORM
            | kind::BEGIN
            | kind::JOIN_UNLESS_DUPLICATE
            | kind::PLAN
            | kind::ABORT
            | kind::REPLACE
            | kind::HAND_OVER => {
                tokio::spawn(handle_slow_call(Arc::clone(&self.inner), call));
            }
            kind::APPEND | kind::VOTE | kind::PRE_VOTE | kind::SNAPSHOT | kind::TRANSFER | kind::PROBE => {
                match self.addressed_node() {
                    Some(running) => self.raft(running, call),
                    None => call.reply.fail("this process is not the addressed node"),
                }
            }
            unknown => call.reply.fail(&format!("calls of kind {unknown} are not known here")),
        }
    }

    fn receiving(&mut self) {
        if let Some(running) = self.addressed_node().filter(|_| !fault!(IgnoresPartialAppends)) {
            running.receipts.record();
        }
    }
}

impl Drop for PeerConnection {
    fn drop(&mut self) {
        let leader = self.inner.state.borrow().leader.as_ref().map(|leader| leader.node);
        if let Some(running) = self.addressed_node().filter(|_| leader == Some(self.link.from.node)) {
            running.leader_disconnected.notify_one();
        }
    }
}

impl PeerConnection {
    fn hello(&self) -> Hello {
        let from = self.link.from.node;
        let is_removed = |running: Arc<Running>| from != 0 && running.is_removed(from);
        Hello { retired: self.inner.running().is_some_and(is_removed), ..self.inner.hello() }
    }

    /// This node, if the caller is a node of the same cluster.
    fn same_cluster(&self) -> Option<Arc<Running>> {
        let from = self.link.from;
        self.inner.running().filter(|running| from.cluster == running.identity && from.node != 0)
    }

    /// Responds to a peer that checks its log for a regression, or reports one.
    fn regression(&self, running: &Running, call: Call) {
        let node = self.link.from.node;
        if call.kind == kind::REGRESSED {
            if !running.follows_another_node() {
                running.acknowledgements.record_regression(node);
            }
            return call.reply.send(Vec::new());
        }
        let position = running.acknowledgements.highest(node);
        let committed = running.state_machine.latest().applied;
        call.reply.send(encode(&Acknowledged { position, committed }));
    }

    /// This node, if the caller is a node of the same cluster and addressed it by its node ID.
    fn addressed_node(&self) -> Option<Arc<Running>> {
        let running = self.inner.running()?;
        let Link { from, meant, .. } = self.link;
        let both = from.cluster == running.identity && meant.cluster == running.identity;
        (both && from.node != 0 && meant.node == running.node).then_some(running)
    }

    fn raft(&mut self, running: Arc<Running>, call: Call) {
        let has_room = call.kind != kind::PROBE || self.raft_calls.available_permits() > RESERVED_FROM_PROBES;
        let Some(permit) = Arc::clone(&self.raft_calls).try_acquire_owned().ok().filter(|_| has_room) else {
            return call.reply.fail("too many calls are waiting for this node's disk");
        };
        let (now, from) = ((self.inner.config.clock)(), self.link.from.node);
        match call.kind {
            kind::APPEND => forward_to_raft::<Append, _, _>(call, permit, |append| async move {
                let request = append.arrived(now)?;
                // On arrival, because the response may wait for this node's disk.
                if request.vote.leader_id.term >= running.log.latest_term() {
                    running.detector.contact(Instant::now());
                }
                let (vote, is_heartbeat) = (request.vote, request.entries.is_empty());
                let _receipt = (!is_heartbeat).then(|| running.receipts.track());
                let result = running.raft.append_entries(request).await.map_err(|error| error.to_string())?;
                match result {
                    Ok(last) => {
                        observer::acknowledged(running.node, vote, last);
                        running.record_leader_contact(vote);
                    }
                    Err(AppendError::Conflict { .. }) => running.append_rejected.notify_one(),
                    Err(AppendError::HigherVote(_)) => {}
                }
                // Otherwise the leader would count this node towards its quorum although it can store nothing.
                if is_heartbeat && result.is_ok() {
                    timeout(MAX_STALL_WAIT, running.log.wait_while_stalled())
                        .await
                        .map_err(|_| DISK_STALLED)?;
                }
                Ok(AppendResponse::from(result))
            }),
            kind::VOTE => forward_to_raft::<Candidacy, _, _>(call, permit, |candidacy| async move {
                let request = running.check_candidate(candidacy)?;
                let response = running.raft.vote(request).await.map_err(|error| error.to_string())?;
                if response.vote_granted {
                    observer::acknowledged(running.node, response.vote, None);
                    // Saving a vote in a reported term is no contact, but this request proves that the election is current.
                    if running.detector.is_reported(response.vote.leader_id.term) {
                        running.detector.contact(Instant::now());
                    }
                }
                Ok(response)
            }),
            kind::PRE_VOTE => forward_to_raft::<Candidacy, _, _>(call, permit, |candidacy| async move {
                let request = running.check_candidate(candidacy)?;
                let is_rival = from < running.node;
                let mut response = running.raft.pre_vote(request).await.map_err(|error| error.to_string())?;
                // Every election but that of a leadership transfer starts with a pre-vote. Checked last, because
                // this node may have been saving a vote meanwhile.
                response.vote_granted &= running.detector.allows_election(Instant::now());
                if response.vote_granted && is_rival {
                    running.detector.saw_rival();
                }
                Ok(response)
            }),
            kind::PROBE => forward_to_raft::<(), _, _>(call, permit, |()| async move {
                timeout(MAX_STALL_WAIT, running.log.wait_while_stalled()).await.map_err(|_| DISK_STALLED)?;
                // The metrics can lag behind a vote that has been granted.
                Ok(running.log.vote().unwrap_or_else(|| running.raft.server_metrics().borrow_watched().vote))
            }),
            kind::TRANSFER => {
                forward_to_raft::<TransferLeaderRequest<_>, _, _>(call, permit, |request| async move {
                    running.raft.handle_transfer_leader(request).await.map_err(|error| error.to_string())
                });
            }
            _ => self.chunk(now, running, call),
        }
    }

    fn chunk(&mut self, now: Nanos, running: Arc<Running>, call: Call) {
        let chunk = match decode::<SnapshotChunk>(&call.body) {
            Ok(chunk) => chunk,
            Err(problem) => return call.reply.fail(&problem),
        };
        // Each snapshot would wait in memory for the disk.
        if chunk.offset == 0 && running.log.is_stalled() {
            return call.reply.fail(DISK_STALLED);
        }
        // The transfer may delay the heartbeats of a slow link.
        if chunk.vote >= running.raft.server_metrics().borrow_watched().vote {
            running.record_leader_contact(chunk.vote);
        }
        running.receipts.record();
        match self.take(now, &chunk) {
            Ok(None) => call.reply.send(encode(&ChunkResponse::More)),
            Err(why) => call.reply.send(encode(&ChunkResponse::Again(why))),
            Ok(Some(incoming)) => {
                tokio::spawn(async move {
                    match install(&running, incoming).await {
                        Ok(vote) => call.reply.send(encode(&ChunkResponse::Whole(vote))),
                        Err(problem) => call.reply.fail(&problem),
                    }
                });
            }
        }
    }

    /// Appends a chunk. Returns the snapshot once it is complete.
    fn take(&mut self, now: Nanos, chunk: &SnapshotChunk) -> Result<Option<IncomingSnapshot>, String> {
        if chunk.offset == 0 {
            if chunk.total > MAX_SNAPSHOT_BYTES {
                return Err(format!("a snapshot of {} bytes is too large", chunk.total));
            }
            let SnapshotChunk { vote, meta, total, .. } = chunk;
            let (vote, meta, total) = (*vote, meta.clone(), *total);
            self.incoming = Some(IncomingSnapshot { vote, meta, total, bytes: BytesMut::new(), began: now });
        }
        let incoming = self.incoming.as_mut().ok_or("the first snapshot chunk is missing")?;
        let same =
            incoming.vote == chunk.vote && incoming.meta == chunk.meta && incoming.total == chunk.total;
        let after = chunk.offset.saturating_add(chunk.bytes.len() as u64);
        if !same || chunk.offset != incoming.bytes.len() as u64 || after > incoming.total {
            self.incoming = None;
            return Err("snapshot chunk is out of sequence".to_owned());
        }
        incoming.bytes.extend_from_slice(&chunk.bytes);
        Ok(if after == incoming.total { self.incoming.take() } else { None })
    }
}

async fn install(running: &Running, incoming: IncomingSnapshot) -> Result<Vote, String> {
    let _receipt = running.receipts.track();
    let IncomingSnapshot { vote, meta, bytes, began, .. } = incoming;
    let state_machine = running.state_machine.clone();
    let read = spawn_blocking(move || state_machine.read(began, &bytes));
    let image = read.await.map_err(|error| error.to_string())?.map_err(|bad| bad.to_string())?;
    let last = meta.last_log_id;
    let installed = running.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: image }).await;
    let own_vote = installed.map_err(|fatal| fatal.to_string())?.vote;
    if own_vote == vote {
        observer::acknowledged(running.node, vote, last);
    }
    Ok(own_vote)
}

/// Forwards a call to openraft. The request is enqueued there before this returns, which preserves
/// the message order.
fn forward_to_raft<Q, A, F>(call: Call, permit: OwnedSemaphorePermit, submit: impl FnOnce(Q) -> F)
where
    Q: DeserializeOwned,
    A: Serialize,
    F: Future<Output = Result<A, String>> + Send + 'static,
{
    let request = match decode::<Q>(&call.body) {
        Ok(request) => request,
        Err(problem) => return call.reply.fail(&problem),
    };
    let response = submit(request);
    let mut responded = Box::pin(async move {
        match response.await {
            Ok(response) => call.reply.send(encode(&response)),
            Err(problem) => call.reply.fail(&problem),
        }
        drop(permit);
    });
    if (&mut responded).now_or_never().is_none() {
        tokio::spawn(responded);
    }
}

/// Handles a call that may take long, in its own task.
async fn handle_slow_call(inner: Arc<Inner>, call: Call) {
    match response(&inner, &call).await {
        Ok(response) => call.reply.send(response),
        Err(problem) => {
            debug!(%problem, "peer call failed");
            call.reply.fail(&problem);
        }
    }
}

async fn response(inner: &Inner, call: &Call) -> Result<Vec<u8>, String> {
    match call.kind {
        kind::FORM_IN_GRACE => {
            let (form, secs) = decode::<(Form, u8)>(&call.body)?;
            inner.form(Form { restart_grace_secs: Some(secs), ..form }).await?;
        }
        kind::EXPECTED_BY => return Ok(encode(&inner.expecting_cluster().await)),
        kind::CHECK_FORCE => return Ok(encode(&inner.check_force().await?)),
        kind::FORCE_FORM => {
            let (form, secs) = decode::<(Form, u8)>(&call.body)?;
            inner.form(Form { restart_grace_secs: Some(secs), is_forced: true, ..form }).await?;
        }
        kind::BEGIN => inner.start_and_wait_for_leader().await?,
        kind::REPLACE => inner.allow_replacement(decode(&call.body)?).await?,
        kind::PLAN => return Ok(encode(&inner.handle(decode(&call.body)?).await)),
        kind::ABORT => return Ok(encode(&inner.abort().await)),
        kind::JOIN_UNLESS_DUPLICATE => {
            let (join, mut is_duplicate) = decode(&call.body)?;
            let response = inner.admit(join, &mut is_duplicate).await;
            return Ok(encode(&(response, is_duplicate)));
        }
        kind::HAND_OVER => inner.hand_over_to(decode(&call.body)?).await?,
        unknown => return Err(format!("calls of kind {unknown} are not slow")),
    }
    Ok(Vec::new())
}

impl Inner {
    /// The response to [`kind::HELLO`].
    pub(crate) fn hello(&self) -> Hello {
        let state = self.state.borrow().clone();
        let leader = self.running().and_then(|running| running.member(state.leader?.node));
        Hello {
            cluster: state.identity.map_or(0, |identity| u128::from_be_bytes(identity.0)),
            node: state.node.unwrap_or(0),
            member: self.member(),
            incarnation: *lock(&self.incarnation),
            quorum_lost: state.stage == Stage::QuorumLost,
            begun: matches!(state.stage, Stage::Member | Stage::QuorumLost),
            leader,
            slots: self.config.slots.names(),
            retired: false,
            previous_cluster: self.previous_cluster_id(),
            token_floor: self.token_floor(),
        }
    }

    /// The ID of the cluster that this member belonged to before it lost its state; zero if unknown.
    fn previous_cluster_id(&self) -> u128 {
        let quarantined = lock(&self.quarantined).map(|old| u128::from_be_bytes(old.node.cluster.0));
        quarantined.or_else(|| Some(self.marker.as_ref()?.recorded().identity)).unwrap_or(0)
    }

    /// An upper bound of all tokens that this process knows to have been issued.
    fn token_floor(&self) -> u64 {
        let recorded = self.marker.as_ref().map_or(0, |marker| marker.recorded().token_floor);
        let last = self.running().map_or(0, |running| running.state_machine.last_token());
        let replaced = self.data_dir.as_ref().map_or(0, |data_dir| data_dir.token_floor.get());
        recorded.max(replaced).max(last).max(lock(&self.quarantined).map_or(0, |old| old.last_token))
    }

    /// The response to [`kind::DESCRIBE`].
    pub(crate) fn describe(&self) -> Description {
        let Hello { cluster, node, .. } = self.hello();
        let slots = &self.config.slots;
        let has_addresses = self.running().map_or(matches!(self.mode, StartMode::Readdress(_)), |running| {
            let is_logged = |(_, slot)| running.members().iter().any(|(_, member)| member.is_at(slot));
            !running.relocations.0.is_empty() || slots.iter().all(is_logged)
        });
        Description {
            cluster,
            node,
            name: self.slot().map(|slot| slot.name.clone()).unwrap_or_default(),
            slots: slots.to_string(),
            is_durable: self.data_dir.is_some(),
            uses_other_addresses: node != 0 && !has_addresses,
        }
    }
}
