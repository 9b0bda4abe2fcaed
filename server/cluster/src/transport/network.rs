//! The openraft network implementation.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::entry::RaftEntry;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::{Serialize, de::DeserializeOwned};
use ticketing_engine::Nanos;
use ticketing_peer::{CallError, Peer, Refusal};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::state::image::{FullSnapshot, Image};
use crate::storage::log::{Log, STALL_TIMEOUT};
use crate::transport::acknowledgements::Acknowledgements;
use crate::transport::adaptive_timeout::AdaptiveTimeout;
use crate::transport::append::{Append, AppendResponse};
use crate::transport::commit_pacer::CommitPacer;
use crate::transport::peers::{Peers, Use};
use crate::transport::piggyback::Piggyback;
use crate::transport::pipeline::{Appended, pipeline};
use crate::transport::snapshot::{SendError, SnapshotSender};
use crate::transport::vote::Candidacy;
use crate::types::calls::{LogPosition, decode, encode, kind};
use crate::types::failure_detector::FailureDetector;
use crate::types::leader_health::SharedHealth;
use crate::types::raft::{LogId, Member, NodeId, Types, Vote};
use crate::types::relocations::Relocations;
use crate::types::timing::Timing;

/// A late vote still counts, and a voter with a slow disk may first have to save its own.
const VOTE_TIMEOUT: Duration = STALL_TIMEOUT.saturating_mul(2);

/// The connection factory of one node.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) peers: Peers,
    pub(crate) log: Log,
    pub(crate) clock: fn() -> Nanos,
    pub(crate) timing: Timing,
    pub(crate) detector: Arc<FailureDetector>,
    /// Notified when a peer reports that this node has been replaced.
    pub(crate) superseded: Arc<Notify>,
    pub(crate) acknowledgements: Arc<Acknowledgements>,
    pub(crate) health: SharedHealth,
    /// This node requests no votes while its log lacks this committed entry.
    pub(crate) vote_floor: Option<LogId>,
    pub(crate) relocations: Relocations,
}

impl Network {
    fn link(&self, target: NodeId, member: &Member, connect: impl FnOnce(&Member) -> Peer) -> Link {
        let member = &self.relocations.locate(target, member);
        Link {
            target,
            member: member.clone(),
            peer: connect(member),
            peers: self.peers.clone(),
            log: self.log.clone(),
            timing: self.timing,
            detector: Arc::clone(&self.detector),
            clock: self.clock,
            append_timeout: AdaptiveTimeout::new(self.timing.rpc_timeout()),
            heartbeats: None,
            snapshots: SnapshotSender::new(target, self.clock, Arc::clone(&self.acknowledgements)),
            superseded: Arc::clone(&self.superseded),
            acknowledgements: Arc::clone(&self.acknowledgements),
            health: self.health.clone(),
            vote_floor: self.vote_floor,
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Link {
        self.link(target, member, |member| self.peers.to(member, target))
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, member: &Member) -> Link {
        let link = self.link(target, member, |member| self.peers.connection(member, target, Use::Heartbeats));
        Link { heartbeats: Some(VecDeque::new()), ..link }
    }

    async fn new_snapshot_client(&mut self, target: NodeId, member: &Member) -> Link {
        // Not pooled: the follower discards an abandoned transfer when its connection closes.
        self.link(target, member, |member| self.peers.unpooled(member, target))
    }
}

type RpcResult<A> = Result<A, RPCError<Types>>;

/// The client for one target node.
pub(crate) struct Link {
    target: NodeId,
    member: Member,
    peer: Peer,
    peers: Peers,
    log: Log,
    timing: Timing,
    detector: Arc<FailureDetector>,
    clock: fn() -> Nanos,
    append_timeout: AdaptiveTimeout,
    /// The heartbeats in flight, oldest first. `None` if this link is not used for heartbeats.
    heartbeats: Option<VecDeque<Pin<Box<dyn Future<Output = Appended> + Send + Sync>>>>,
    snapshots: SnapshotSender,
    superseded: Arc<Notify>,
    acknowledgements: Arc<Acknowledgements>,
    health: SharedHealth,
    vote_floor: Option<LogId>,
}

fn failed(error: &CallError, superseded: &Notify) -> RPCError<Types> {
    if *error == CallError::Refused(Refusal::Retired) {
        superseded.notify_one();
    }
    if matches!(error, CallError::Unreachable(_) | CallError::Refused(_)) {
        RPCError::Unreachable(Unreachable::new(error))
    } else {
        RPCError::Network(NetworkError::new(error))
    }
}

fn invalid_response(problem: &str) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(format!("invalid response: {problem}")))
}

/// An error after which openraft backs off.
fn unusable(problem: &str) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&std::io::Error::other(problem)))
}

impl Link {
    /// A follower's connections are idle, so they may have died unnoticed, which would cost two election
    /// timeouts. A request that is overdue is therefore repeated on a new connection. Votes are idempotent.
    async fn request_vote(&self, kind: u8, request: &VoteRequest<Types>) -> RpcResult<VoteResponse<Types>> {
        if request.last_log_id < self.vote_floor {
            return Err(unusable("this node lacks committed entries and cannot become the leader"));
        }
        let request = &Candidacy::new(request);
        let hedge = async {
            tokio::time::sleep(self.timing.round_trip()).await;
            let peer = self.peers.unpooled(&self.member, self.target);
            // The short timeout limits the number of these connections.
            let response = self.call(&peer, kind, request, self.timing.rpc_timeout()).await.ok()?;
            self.peers.replace(&self.member, self.target, peer);
            Some(response)
        };
        tokio::select! {
            biased;
            response = self.call(&self.peer, kind, request, VOTE_TIMEOUT) => response,
            Some(response) = hedge => Ok(response),
        }
    }

    async fn call<A: DeserializeOwned>(
        &self,
        peer: &Peer,
        kind: u8,
        message: &impl Serialize,
        timeout: Duration,
    ) -> RpcResult<A> {
        let response = peer.call(kind, encode(message), Instant::now() + timeout);
        let response = response.await.map_err(|error| failed(&error, &self.superseded))?;
        decode(&response).map_err(|problem| invalid_response(&problem))
    }

    /// After a slow election, the first response waits for several writes, and a reconnect would delay it further.
    fn rpc_timeout(&self) -> Duration {
        self.append_timeout.get().max(self.timing.rpc_timeout() + 2 * self.detector.backoff())
    }

    /// Sends a probe instead of `heartbeat`. Its response counts as contact with the follower, unless this leader has
    /// yielded: its lease must then lapse, or it would vote for no successor.
    fn probe(
        &self,
        heartbeat: &AppendEntriesRequest<Types>,
    ) -> impl Future<Output = Appended> + Send + Sync + use<> {
        let (vote, matched, superseded) =
            (heartbeat.vote, heartbeat.prev_log_id, Arc::clone(&self.superseded));
        let (append_timeout, rpc_timeout) = (self.append_timeout.clone(), self.rpc_timeout());
        let contact = if self.health.lock().is_yielding() {
            Err(unusable("this leader has yielded"))
        } else {
            Ok(Ok(matched))
        };
        let response = self.peer.call_in_row(kind::PROBE, Vec::new(), Instant::now() + rpc_timeout);
        async move {
            match response.await {
                Ok(response) => {
                    let theirs = decode::<Vote>(&response).map_err(|problem| invalid_response(&problem))?;
                    if theirs > vote { Ok(Err(AppendError::HigherVote(theirs))) } else { contact }
                }
                Err(error) => {
                    append_timeout.failed(Instant::now(), rpc_timeout, &error);
                    Err(failed(&error, &superseded))
                }
            }
        }
    }

    /// Sends an append request, which may be empty. Requests are sent in call order, regardless of
    /// when their futures are awaited.
    fn append(
        &self,
        request: AppendEntriesRequest<Types>,
    ) -> impl Future<Output = Appended> + Send + Sync + use<> {
        let before = request.prev_log_id;
        let last = request.entries.last().map(RaftEntry::log_id).or(before);
        let (target, term) = (self.target, request.vote.leader_id.term);
        let acknowledgements = Arc::clone(&self.acknowledgements);
        // Read before sending: an acknowledgement that overtakes this append proves nothing about it.
        let acknowledged = acknowledgements.highest(target);
        let message = Append::new(request, (self.clock)()).encode();
        let (append_timeout, rpc_timeout) = (self.append_timeout.clone(), self.rpc_timeout());
        let sent = Instant::now();
        let response = self.peer.call_in_row(kind::APPEND, message, sent + rpc_timeout);
        let superseded = Arc::clone(&self.superseded);
        async move {
            let response = response.await.map_err(|error| {
                append_timeout.failed(Instant::now(), rpc_timeout, &error);
                failed(&error, &superseded)
            })?;
            if append_timeout.is_raised(rpc_timeout) {
                append_timeout.succeeded(Instant::now(), sent);
            }
            let last = match decode(&response).map_err(|problem| invalid_response(&problem))? {
                AppendResponse::Success => last,
                AppendResponse::PartialSuccess(last) => last,
                AppendResponse::HigherVote(vote) => return Ok(Err(AppendError::HigherVote(vote))),
                AppendResponse::Conflict => {
                    // A request without a preceding entry cannot conflict.
                    let log_id =
                        before.ok_or_else(|| invalid_response("conflict at the start of the log"))?;
                    // openraft would count the follower as healthy and retry without a pause.
                    if (LogPosition { term, last: before }) <= acknowledged {
                        acknowledgements.record_regression(target);
                        return Err(unusable("the follower has lost entries that it had acknowledged"));
                    }
                    return Ok(Err(AppendError::Conflict { log_id, hint: None }));
                }
            };
            acknowledgements.record_success(target, LogPosition { term, last });
            Ok(Ok(last))
        }
    }

    /// Sends a heartbeat, and returns when it or an earlier one has a response. Cancellation safe.
    ///
    /// openraft sends no heartbeat while it waits for a response, so on a high-latency link the leader's
    /// last contact would be up to two round trips old. The caller therefore stops waiting when the next
    /// heartbeat is due. The leader credits a late response to its latest heartbeat, so it overestimates
    /// its contact by one round trip. Safety does not depend on that, because a result is reported
    /// only after it has committed.
    async fn heartbeat(&mut self, heartbeat: AppendEntriesRequest<Types>) -> Appended {
        let is_probed = self.health.lock().is_probed(self.target);
        let sent = Box::pin(if is_probed {
            self.probe(&heartbeat).left_future()
        } else {
            self.append(heartbeat).right_future()
        });
        let waiting = self.heartbeats.get_or_insert_default();
        waiting.push_back(sent);
        let mut last = None;
        while let Some(oldest) = waiting.front_mut() {
            let response = match &last {
                // Any other response that has already arrived is newer.
                Some(Ok(_)) => oldest.now_or_never(),
                Some(Err(_)) | None => Some(oldest.await),
            };
            if response.is_none() {
                break;
            }
            last = response;
            waiting.pop_front();
        }
        last.unwrap_or_else(|| Err(invalid_response("no heartbeat in flight")))
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Image;

    async fn append_entries(&mut self, request: AppendEntriesRequest<Types>, _option: RPCOption) -> Appended {
        self.append(request).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, Appended>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let responses: BoxStream<'s, _> = if self.heartbeats.is_some() {
            let interval = option.hard_ttl();
            Box::pin(stream::unfold((self, requests), move |(link, mut requests)| async move {
                let response = timeout(interval, link.heartbeat(requests.next().await?)).await;
                let response =
                    response.unwrap_or_else(|late| Err(RPCError::Network(NetworkError::new(&late))));
                Some((response, (link, requests)))
            }))
        } else {
            let link = &*self;
            let mut pacer = CommitPacer::default();
            let send = move |mut request: AppendEntriesRequest<Types>| {
                // An empty append would restart the follower's election timeout, like a heartbeat.
                let is_dispensable = request.entries.is_empty() || fault!(SuspendsReplication);
                if is_dispensable && link.health.lock().is_probed(link.target) {
                    async { Err(unusable("this leader cannot commit")) }.left_future()
                } else {
                    pacer.pace(Instant::now(), &mut request);
                    link.append(request).right_future()
                }
            };
            Box::pin(pipeline(Piggyback::new(requests), send, link.log.first_retained()))
        };
        Box::pin(async move { Ok(responses) })
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> RpcResult<VoteResponse<Types>> {
        self.request_vote(kind::VOTE, &request).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        let rivals = self.detector.rivals();
        if !self.detector.allows_campaign(Instant::now()) {
            return Err(unusable("the election timeout has not expired, or this node has just yielded"));
        }
        let mut response = self.request_vote(kind::PRE_VOTE, &request).await?;
        self.detector.term_reported(response.vote.leader_id.term);
        response.vote_granted &= self.detector.rivals() <= rivals;
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: FullSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let sent = tokio::select! {
            sent = self.snapshots.send(&self.peer, vote, snapshot) => sent,
            closed = cancel => return Err(StreamingError::Closed(closed)),
        };
        sent.map(SnapshotResponse::new).map_err(|error| {
            if let SendError::Call(error) = &error
                && let RPCError::Unreachable(unreachable) = failed(error, &self.superseded)
            {
                return StreamingError::Unreachable(unreachable);
            }
            StreamingError::Network(NetworkError::new(&error))
        })
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> RpcResult<TransferLeaderResponse<Types>> {
        self.call(&self.peer, kind::TRANSFER, &request, self.timing.rpc_timeout()).await
    }
}
