//! Sends snapshots to one follower.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::LogIdOptionExt as _;
use ticketing_engine::Nanos;
use ticketing_peer::{CallError, Peer};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until};

use crate::state::image::FullSnapshot;
use crate::transport::acknowledgements::{Acknowledgements, SentSnapshot};
use crate::types::calls::{ChunkResponse, SnapshotChunk, decode, encode, kind};
use crate::types::raft::{NodeId, SnapshotMeta, Vote};

/// Timeout of one chunk.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The response to the last chunk waits until the snapshot is on disk. This allows for 1 MB/s.
const INSTALL_TIME_PER_BYTE: Duration = Duration::from_micros(1);

/// Chunks are sent one at a time, so large ones are faster on a high-latency link. This size still meets the
/// timeout at 10 kB/s.
const CHUNK_BYTES: usize = 256 * 1024;

/// A follower that is slower than the load needs one snapshot after another. They are this many times their
/// serialization time apart, which limits the follower to 3% of a core.
const PACE: u32 = 30;

/// The limit of that interval, because the quorum may come to depend on this follower.
const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// Why a snapshot was not installed. openraft retries with its latest snapshot.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("{0}")]
    Retry(String),
}

pub(super) struct SnapshotSender {
    target: NodeId,
    clock: fn() -> Nanos,
    acknowledgements: Arc<Acknowledgements>,
}

/// A transfer in progress.
struct Transfer {
    vote: Vote,
    meta: SnapshotMeta,
    bytes: Bytes,
}

impl SnapshotSender {
    pub(super) const fn new(
        target: NodeId,
        clock: fn() -> Nanos,
        acknowledgements: Arc<Acknowledgements>,
    ) -> Self {
        Self { target, clock, acknowledgements }
    }

    /// Sends a snapshot, and returns the follower's vote.
    pub(super) async fn send(
        &self,
        peer: &Peer,
        vote: Vote,
        snapshot: FullSnapshot,
    ) -> Result<Vote, SendError> {
        self.start(peer, vote, snapshot).await?.finish(peer).await
    }

    async fn start(&self, peer: &Peer, vote: Vote, snapshot: FullSnapshot) -> Result<Transfer, SendError> {
        let previous = self.acknowledgements.last_snapshot(self.target);
        if let Some(previous) = previous.filter(|previous| previous.next_at > Instant::now()) {
            drop(snapshot);
            let _preparing = self.acknowledgements.prepare_snapshot(self.target);
            sleep_until(previous.next_at).await;
            return Err(SendError::Retry("there may be a newer snapshot by now".to_owned()));
        }
        // openraft retries ten times per second while a follower is down.
        peer.call(kind::HELLO, Vec::new(), Instant::now() + TIMEOUT).await?;
        let _preparing = self.acknowledgements.prepare_snapshot(self.target);
        let (FullSnapshot { meta, snapshot: image }, clock) = (snapshot, self.clock);
        let serialize = spawn_blocking(move || {
            let start = Instant::now();
            let bytes = Bytes::from(image.write(clock()));
            (bytes, start + MAX_INTERVAL.min(PACE * start.elapsed()))
        });
        let (bytes, next_at) = serialize.await.map_err(|error| SendError::Retry(error.to_string()))?;
        let index = meta.last_log_id.index().unwrap_or(0);
        self.acknowledgements.record_snapshot(self.target, SentSnapshot { index, next_at });
        Ok(Transfer { vote, meta, bytes })
    }
}

impl Transfer {
    async fn finish(self, peer: &Peer) -> Result<Vote, SendError> {
        let total = self.bytes.len();
        for offset in (0..total).step_by(CHUNK_BYTES) {
            let end = total.min(offset + CHUNK_BYTES);
            let chunk = SnapshotChunk {
                vote: self.vote,
                meta: self.meta.clone(),
                total: total as u64,
                offset: offset as u64,
                bytes: self.bytes.slice(offset..end),
            };
            let to_install = if end == total { u32::try_from(total).unwrap_or(u32::MAX) } else { 0 };
            let deadline = Instant::now() + TIMEOUT + INSTALL_TIME_PER_BYTE * to_install;
            match decode(&peer.call(kind::SNAPSHOT, encode(&chunk), deadline).await?) {
                Ok(ChunkResponse::Whole(vote)) => return Ok(vote),
                Ok(ChunkResponse::More) => {}
                Ok(ChunkResponse::Again(why)) => return Err(SendError::Retry(why)),
                Err(problem) => return Err(SendError::Retry(format!("invalid response: {problem}"))),
            }
        }
        Err(SendError::Retry("the peer requested data past the end of the snapshot".to_owned()))
    }
}
