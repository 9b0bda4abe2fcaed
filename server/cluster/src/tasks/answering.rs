//! How this process answers its peers.

use std::sync::{Arc, PoisonError};

use bytes::BytesMut;
use futures_util::FutureExt as _;
use openraft::Snapshot;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesResponse, TransferLeaderRequest, VoteRequest};
use serde::Serialize;
use serde::de::DeserializeOwned;
use ticketing_engine::Nanos;
use ticketing_peer::{Call, Handler, Link, Party, Refusal, Service};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use tracing::debug;

use crate::node::{Inner, Running, lock};
use crate::tasks::records::RELEASE;
use crate::transport::append::Append;
use crate::types::calls::{
    Acknowledged, Form, Hello, Join, Joined, NOT_KNOWN, Piece, Received, decode, encode, kind,
};
use crate::types::cluster_state::Stage;
use crate::types::raft::{SnapshotMeta, Types, Vote};
use crate::types::readers::Readers;

/// A snapshot larger than this is not taken: a million locks are a tenth of it.
const LARGEST_SNAPSHOT: u64 = 1 << 31;

/// The address where peers are answered.
pub(crate) struct PeerService(pub(crate) Arc<Inner>);

impl Service for PeerService {
    fn me(&self) -> Party {
        let state = self.0.state.borrow();
        Party { cluster: state.identity.unwrap_or(Party::NOBODY.cluster), node: state.node.unwrap_or(0) }
    }

    fn admit(&self, from: Party, _meant: Party) -> Result<(), Refusal> {
        let Some(running) = self.0.running() else { return Ok(()) };
        if from.node != 0 && running.is_gone(from.node) {
            return Err(Refusal::Retired);
        }
        Ok(())
    }

    fn connected(&self, link: Link) -> Box<dyn Handler> {
        Box::new(Conversation { inner: Arc::clone(&self.0), link, incoming: None })
    }
}

impl Running {
    /// Rejects a candidate whose log ends before [`Self::vote_floor`].
    fn check_candidate(&self, request: &VoteRequest<Types>) -> Result<(), String> {
        if request.last_log_id < self.vote_floor {
            return Err("the candidate lacks committed entries".to_owned());
        }
        Ok(())
    }

    /// Whether this node was a member and is none any more. What is known here may
    /// be old, but it was true once, and node ids do not come back.
    fn is_gone(&self, node: u64) -> bool {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.committed_membership_config.membership();
        let has_begun = membership.voter_ids().next().is_some();
        has_begun
            && membership.get_node(&node).is_none()
            && self
                .state_machine
                .registry(|registry| registry.is_issued(node) && !registry.is_replacement(node))
    }
}

/// One connection of a peer.
struct Conversation {
    inner: Arc<Inner>,
    link: Link,
    /// The snapshot that is coming in.
    incoming: Option<Incoming>,
}

struct Incoming {
    vote: Vote,
    meta: SnapshotMeta,
    total: u64,
    bytes: BytesMut,
    /// When the first piece came. All of them were written before that.
    began: Nanos,
}

impl Handler for Conversation {
    fn call(&mut self, call: Call) {
        match call.kind {
            kind::HELLO => {
                call.reply.send(encode(&self.hello()));
            }
            kind::RELEASE => {
                call.reply.send(encode(&RELEASE));
            }
            kind::ADMIN => {
                call.reply.send(encode(&self.inner.admin.get()));
            }
            kind::ROUND_TRIP => {
                call.reply.send(encode(&self.inner.config.timing.round_trip_millis()));
            }
            kind::ACKNOWLEDGED | kind::REGRESSED => match self.same_cluster() {
                Some(running) => self.regression(&running, call),
                None => call.reply.fail("this process is not a node of the caller's cluster"),
            },
            kind::FORM
            | kind::FORM_IN_GRACE
            | kind::CHECK_FORCE
            | kind::FORCE_FORM
            | kind::BEGIN
            | kind::JOIN
            | kind::REPLACE
            | kind::RECORDS
            | kind::RAISE_LEVEL
            | kind::HAND_OVER => {
                tokio::spawn(attend(Arc::clone(&self.inner), call));
            }
            kind::APPEND | kind::VOTE | kind::PRE_VOTE | kind::SNAPSHOT | kind::TRANSFER => {
                match self.colleague() {
                    Some(running) => self.raft(running, call),
                    None => call.reply.fail("this process is not the node that is meant"),
                }
            }
            unknown => call.reply.fail(&format!("calls of kind {unknown} {NOT_KNOWN}")),
        }
    }
}

impl Drop for Conversation {
    fn drop(&mut self) {
        let leader = self.inner.state.borrow().leader.as_ref().map(|leader| leader.node);
        if let Some(running) = self.colleague().filter(|_| leader == Some(self.link.from.node)) {
            running.hung_up.notify_one();
        }
    }
}

impl Conversation {
    fn hello(&self) -> Hello {
        let from = self.link.from.node;
        let is_gone = |running: Arc<Running>| from != 0 && running.is_gone(from);
        Hello { retired: self.inner.running().is_some_and(is_gone), ..self.inner.hello() }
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

    /// This node, if the peer is one of its cluster and means it.
    fn colleague(&self) -> Option<Arc<Running>> {
        let running = self.inner.running()?;
        let Link { from, meant, .. } = self.link;
        let both = from.cluster == running.identity && meant.cluster == running.identity;
        (both && from.node != 0 && meant.node == running.node).then_some(running)
    }

    fn raft(&mut self, running: Arc<Running>, call: Call) {
        let now = (self.inner.config.clock)();
        match call.kind {
            kind::APPEND => pass::<Append, _, _>(call, |append| async move {
                let answer = running.raft.append_entries(append.arrived(now)?).await;
                if matches!(answer, Ok(AppendEntriesResponse::Success)) {
                    *running.heard.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
                } else if matches!(answer, Ok(AppendEntriesResponse::Conflict)) {
                    running.append_rejected.notify_one();
                }
                answer.map_err(|error| error.to_string())
            }),
            kind::VOTE => pass::<VoteRequest<_>, _, _>(call, |request| async move {
                running.check_candidate(&request)?;
                running.raft.vote(request).await.map_err(|error| error.to_string())
            }),
            kind::PRE_VOTE => pass::<VoteRequest<_>, _, _>(call, |request| async move {
                running.check_candidate(&request)?;
                running.raft.pre_vote(request).await.map_err(|error| error.to_string())
            }),
            kind::TRANSFER => pass::<TransferLeaderRequest<_>, _, _>(call, |request| async move {
                running.raft.handle_transfer_leader(request).await.map_err(|error| error.to_string())
            }),
            _ => self.piece(now, running, call),
        }
    }

    fn piece(&mut self, now: Nanos, running: Arc<Running>, call: Call) {
        let piece = match decode::<Piece>(&call.body) {
            Ok(piece) => piece,
            Err(problem) => return call.reply.fail(&problem),
        };
        match self.take(now, &piece) {
            Ok(None) => call.reply.send(encode(&Received::More)),
            Err(why) => call.reply.send(encode(&Received::Again(why))),
            Ok(Some(incoming)) => {
                tokio::spawn(async move {
                    match install(&running, incoming).await {
                        Ok(vote) => call.reply.send(encode(&Received::Whole(vote))),
                        Err(problem) => call.reply.fail(&problem),
                    }
                });
            }
        }
    }

    /// Adds a piece; returns the snapshot when it is whole.
    fn take(&mut self, now: Nanos, piece: &Piece) -> Result<Option<Incoming>, String> {
        if piece.offset == 0 {
            if piece.total > LARGEST_SNAPSHOT {
                return Err(format!("a snapshot of {} bytes is too large", piece.total));
            }
            let Piece { vote, meta, total, .. } = piece;
            let (vote, meta, total) = (*vote, meta.clone(), *total);
            self.incoming = Some(Incoming { vote, meta, total, bytes: BytesMut::new(), began: now });
        }
        let incoming = self.incoming.as_mut().ok_or("it does not begin at the beginning")?;
        let same =
            incoming.vote == piece.vote && incoming.meta == piece.meta && incoming.total == piece.total;
        let after = piece.offset + piece.bytes.len() as u64;
        if !same || piece.offset != incoming.bytes.len() as u64 || after > incoming.total {
            self.incoming = None;
            return Err("a piece does not follow the one before".to_owned());
        }
        incoming.bytes.extend_from_slice(&piece.bytes);
        Ok(if after == incoming.total { self.incoming.take() } else { None })
    }
}

async fn install(running: &Running, incoming: Incoming) -> Result<Vote, String> {
    let Incoming { vote, meta, bytes, began, .. } = incoming;
    let state_machine = running.state_machine.clone();
    let read = spawn_blocking(move || state_machine.read(began, &bytes));
    let image = read.await.map_err(|error| error.to_string())?.map_err(|bad| bad.to_string())?;
    let installed = running.raft.install_full_snapshot(vote, Snapshot { meta, snapshot: image }).await;
    Ok(installed.map_err(|fatal| fatal.to_string())?.vote)
}

/// Lets openraft answer. Its own queue is reached before this returns, so that
/// messages keep their order.
fn pass<Q, A, F>(call: Call, ask: impl FnOnce(Q) -> F)
where
    Q: DeserializeOwned,
    A: Serialize,
    F: Future<Output = Result<A, String>> + Send + 'static,
{
    let request = match decode::<Q>(&call.body) {
        Ok(request) => request,
        Err(problem) => return call.reply.fail(&problem),
    };
    let answer = ask(request);
    let mut answered = Box::pin(async move {
        match answer.await {
            Ok(answer) => call.reply.send(encode(&answer)),
            Err(problem) => call.reply.fail(&problem),
        }
    });
    if (&mut answered).now_or_never().is_none() {
        tokio::spawn(answered);
    }
}

/// Calls that take their time.
async fn attend(inner: Arc<Inner>, call: Call) {
    match answer(&inner, &call).await {
        Ok(answer) => call.reply.send(answer),
        Err(problem) => {
            debug!(%problem, "a call of a peer failed");
            call.reply.fail(&problem);
        }
    }
}

async fn answer(inner: &Inner, call: &Call) -> Result<Vec<u8>, String> {
    match call.kind {
        kind::FORM => inner.form(decode(&call.body)?).await?,
        kind::FORM_IN_GRACE => {
            let (form, secs) = decode::<(Form, u8)>(&call.body)?;
            inner.form(Form { restart_grace_secs: Some(secs), ..form }).await?;
        }
        kind::CHECK_FORCE => return Ok(encode(&inner.check_force().await?)),
        kind::FORCE_FORM => {
            let (form, secs) = decode::<(Form, u8)>(&call.body)?;
            inner.form(Form { restart_grace_secs: Some(secs), is_forced: true, ..form }).await?;
        }
        kind::BEGIN => inner.begin_to_serve().await?,
        kind::REPLACE => inner.allow_takeover(decode(&call.body)?)?,
        kind::HAND_OVER => inner.hand_over_to(decode(&call.body)?).await?,
        kind::RAISE_LEVEL => inner.raise_level().await?,
        kind::RECORDS => {
            return Ok(encode(&match inner.running() {
                Some(running) => running.records(&call.body).await,
                None => (Readers::ALL, false),
            }));
        }
        _ => return Ok(encode(&inner.admit(decode(&call.body)?).await)),
    }
    Ok(Vec::new())
}

impl Inner {
    /// What this process says of itself.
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
            former: self.former_cluster(),
            token_floor: self.token_floor(),
        }
    }

    /// The cluster ID that this member had before it became empty; zero if none is known.
    fn former_cluster(&self) -> u128 {
        let quarantined = lock(&self.quarantined).map(|old| u128::from_be_bytes(old.node.cluster.0));
        quarantined.or_else(|| Some(self.marker.as_ref()?.noted().identity)).unwrap_or(0)
    }

    /// No token of an identity until now is above this one, as far as this process knows.
    fn token_floor(&self) -> u64 {
        let noted = self.marker.as_ref().map_or(0, |marker| marker.noted().token_floor);
        let last = self.running().map_or(0, |running| running.state_machine.last_token());
        noted.max(last).max(lock(&self.quarantined).map_or(0, |old| old.last_token))
    }

    /// Whether the leader would admit this process, and if so, where.
    async fn admit(&self, join: Join) -> Joined {
        let Some(running) = self.running() else { return Joined::NotLeader(None) };
        running.admit(self, join).await
    }
}
