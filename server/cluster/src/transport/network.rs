//! How openraft reaches the other nodes.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::entry::RaftEntry;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use serde::{Serialize, de::DeserializeOwned};
use ticketing_engine::Nanos;
use ticketing_peer::{CallError, Peer, Refusal};
use tokio::sync::Notify;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::state::image::{FullSnapshot, Image};
use crate::transport::acknowledgements::Acknowledgements;
use crate::transport::append::Append;
use crate::transport::peers::{Peers, Use};
use crate::transport::piggyback::Piggyback;
use crate::types::calls::{LogPosition, Piece, Received, decode, encode, kind};
use crate::types::raft::{LogId, Member, NodeId, Types, Vote};
use crate::types::timing::Timing;

/// A piece of a snapshot may be long on its way, and the last one is answered when all of
/// the snapshot is installed.
const SNAPSHOT_PATIENCE: Duration = Duration::from_secs(30);

/// Messages with entries that one peer may owe an answer for.
const PIPELINE: usize = 64;

/// Each piece waits for the answer to the one before: over a long way large ones are quicker,
/// and a line that carries ten kilobytes a second brings one within its time.
const PIECE_BYTES: usize = 256 * 1024;

/// Makes the connections of one node.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) peers: Peers,
    pub(crate) clock: fn() -> Nanos,
    pub(crate) timing: Timing,
    /// Told when a peer says that this node is none any more.
    pub(crate) superseded: Arc<Notify>,
    pub(crate) acknowledgements: Arc<Acknowledgements>,
    /// This node requests no votes while its log lacks this committed entry.
    pub(crate) vote_floor: Option<LogId>,
}

impl Network {
    fn link(&self, target: NodeId, peer: Peer) -> Link {
        Link {
            target,
            peer,
            clock: self.clock,
            patience: self.timing.patience(),
            pace: Pace::new(self.timing.patience()),
            heartbeats: None,
            superseded: Arc::clone(&self.superseded),
            acknowledgements: Arc::clone(&self.acknowledgements),
            vote_floor: self.vote_floor,
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Link {
        self.link(target, self.peers.to(member, target))
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, member: &Member) -> Link {
        let link = self.link(target, self.peers.connection(member, target, Use::Heartbeats));
        Link { heartbeats: Some(VecDeque::new()), ..link }
    }

    async fn new_snapshot_client(&mut self, target: NodeId, member: &Member) -> Link {
        self.link(target, self.peers.connection(member, target, Use::Snapshots))
    }
}

type Answer<A> = Result<A, RPCError<Types>>;

type Appended = Answer<StreamAppendResult<Types>>;

/// The way to one node.
pub(crate) struct Link {
    target: NodeId,
    peer: Peer,
    clock: fn() -> Nanos,
    patience: Duration,
    pace: Pace,
    /// Those that have not been answered, the oldest first; `None`: it carries no heartbeats.
    heartbeats: Option<VecDeque<Pin<Box<dyn Future<Output = Appended> + Send + Sync>>>>,
    superseded: Arc<Notify>,
    acknowledgements: Arc<Acknowledgements>,
    vote_floor: Option<LogId>,
}

/// How long a peer may take for each message with entries: longer and longer, as long as it
/// can be reached and does not manage. So a follower behind a slow line catches up in the
/// end, whatever the line carries.
#[derive(Clone)]
struct Pace {
    least: Duration,
    millis: Arc<AtomicU64>,
}

impl Pace {
    const LONGEST: Duration = Duration::from_secs(250);

    fn new(least: Duration) -> Self {
        Self { least, millis: Arc::default() }
    }

    fn patience(&self) -> Duration {
        Duration::from_millis(self.millis.load(Ordering::Relaxed)).clamp(self.least, Self::LONGEST)
    }

    /// A message was not answered that had this long.
    fn failed(&self, patience: Duration, error: &CallError) {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        if *error == CallError::TimedOut {
            self.millis.fetch_max(millis(2 * patience), Ordering::Relaxed);
        } else if matches!(error, CallError::Unreachable(_)) {
            // The way is cut, not slow.
            self.millis.store(0, Ordering::Relaxed);
        }
    }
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

fn senseless(problem: &str) -> RPCError<Types> {
    RPCError::Network(NetworkError::from_string(format!("the answer makes no sense: {problem}")))
}

/// An error after which openraft backs off.
fn unusable(problem: &str) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&std::io::Error::other(problem)))
}

impl Link {
    async fn request_vote(&self, kind: u8, request: &VoteRequest<Types>) -> Answer<VoteResponse<Types>> {
        if request.last_log_id < self.vote_floor {
            return Err(unusable("this node lacks committed entries and cannot become the leader"));
        }
        self.ask(kind, request).await
    }

    async fn ask<A: DeserializeOwned>(&self, kind: u8, message: &impl Serialize) -> Answer<A> {
        let answer = self.peer.call(kind, encode(message), Instant::now() + self.patience);
        let answer = answer.await.map_err(|error| failed(&error, &self.superseded))?;
        decode(&answer).map_err(|problem| senseless(&problem))
    }

    /// Sends entries, or none. Messages are written in the order of these calls, not of the
    /// awaits.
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
        let (pace, patience) = (self.pace.clone(), self.pace.patience());
        let answer = self.peer.call_in_row(kind::APPEND, message, Instant::now() + patience);
        let superseded = Arc::clone(&self.superseded);
        async move {
            let answer = answer.await.map_err(|error| {
                pace.failed(patience, &error);
                failed(&error, &superseded)
            })?;
            match decode(&answer).map_err(|problem| senseless(&problem))? {
                // Nothing comes before nothing, so nothing can conflict with it.
                AppendEntriesResponse::Conflict if before.is_none() => {
                    Err(senseless("a conflict with the beginning of the log"))
                }
                // openraft would count the follower as healthy and retry without a pause.
                AppendEntriesResponse::Conflict if (LogPosition { term, last: before }) <= acknowledged => {
                    acknowledgements.record_regression(target);
                    Err(unusable("the follower has lost entries that it had acknowledged"))
                }
                answer @ (AppendEntriesResponse::Success
                | AppendEntriesResponse::PartialSuccess(_)
                | AppendEntriesResponse::Conflict
                | AppendEntriesResponse::HigherVote(_)) => {
                    let result = answer.into_stream_result(before, last);
                    if let Ok(last) = result {
                        acknowledgements.record_success(target, LogPosition { term, last });
                    }
                    Ok(result)
                }
            }
        }
    }

    /// Sends a heartbeat; returns when it, or one of those before it, has been answered.
    ///
    /// openraft waits no longer for an answer than until the next heartbeat is due. Over a
    /// longer way it comes after that, when others are on theirs: to throw it away then would
    /// be never to hear from a distant node. The leader takes it for that of the last one, so
    /// it believes itself in touch for one round trip longer than it is. No decision stands on
    /// that belief: whatever is told has been committed.
    async fn beat(&mut self, heartbeat: AppendEntriesRequest<Types>) -> Appended {
        let sent = Box::pin(self.append(heartbeat));
        let waiting = self.heartbeats.get_or_insert_default();
        waiting.push_back(sent);
        let mut last = None;
        while let Some(oldest) = waiting.front_mut() {
            let answer = match &last {
                // Whatever else has come by now is newer.
                Some(Ok(_)) => oldest.now_or_never(),
                Some(Err(_)) | None => Some(oldest.await),
            };
            if answer.is_none() {
                break;
            }
            last = answer;
            waiting.pop_front();
        }
        last.unwrap_or_else(|| Err(senseless("there was no heartbeat")))
    }

    async fn send_pieces(&self, vote: Vote, snapshot: FullSnapshot) -> Answer<SnapshotResponse<Types>> {
        let (image, clock) = (snapshot.snapshot, self.clock);
        let write = spawn_blocking(move || Bytes::from(image.write(clock())));
        let whole = write.await.map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        let total = whole.len();
        let mut offset = 0;
        loop {
            let end = (offset + PIECE_BYTES).min(total);
            let bytes: Bytes = whole.slice(offset..end);
            let piece = Piece {
                vote,
                meta: snapshot.meta.clone(),
                total: total as u64,
                offset: offset as u64,
                bytes,
            };
            let answer = self.peer.call(kind::SNAPSHOT, encode(&piece), Instant::now() + SNAPSHOT_PATIENCE);
            let answer = answer.await.map_err(|error| failed(&error, &self.superseded))?;
            match decode(&answer).map_err(|problem| senseless(&problem))? {
                Received::Whole(vote) => return Ok(SnapshotResponse::new(vote)),
                Received::More if end < total => offset = end,
                Received::More => return Err(senseless("more is asked for than there is")),
                Received::Again(why) => {
                    return Err(RPCError::Network(NetworkError::from_string(why)));
                }
            }
        }
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Image;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> Answer<AppendEntriesResponse<Types>> {
        Ok(self.append(request).await?.into())
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Answer<BoxStream<'s, Appended>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let answers: BoxStream<'s, _> = if self.heartbeats.is_some() {
            Box::pin(stream::unfold((self, requests), |(link, mut requests)| async {
                let answer = link.beat(requests.next().await?).await;
                Some((answer, (link, requests)))
            }))
        } else {
            let link = &*self;
            Box::pin(Piggyback::new(requests).map(|request| link.append(request)).buffered(PIPELINE))
        };
        Box::pin(async move { Ok(answers) })
    }

    async fn vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Answer<VoteResponse<Types>> {
        self.request_vote(kind::VOTE, &request).await
    }

    async fn pre_vote(&mut self, request: VoteRequest<Types>, _: RPCOption) -> Answer<VoteResponse<Types>> {
        self.request_vote(kind::PRE_VOTE, &request).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: FullSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        tokio::select! {
            sent = self.send_pieces(vote, snapshot) => sent.map_err(|error| match error {
                RPCError::Timeout(error) => StreamingError::Timeout(error),
                RPCError::Unreachable(error) => StreamingError::Unreachable(error),
                RPCError::Network(error) => StreamingError::Network(error),
                RPCError::RemoteError(error) => StreamingError::Network(NetworkError::new(&error)),
            }),
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _option: RPCOption,
    ) -> Answer<TransferLeaderResponse<Types>> {
        self.ask(kind::TRANSFER, &request).await
    }
}
