//! Sends a leader's heartbeats from a second thread while its runtime is busy.
//!
//! Raft shares a thread with the engine and the sessions, because a hand-off between threads would slow every
//! commit. Restoring or growing a large table blocks that thread, and so does a burst of requests. A successor
//! would have the same work, so an election would only repeat the stall.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use openraft::raft::AppendEntriesRequest;
use tokio::runtime::Builder;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::transport::append::Append;
use crate::transport::peers::Peers;
use crate::types::calls::kind;
use crate::types::raft::{Member, NodeId, Vote};
use crate::types::timing::HEARTBEAT;

/// A runtime that is blocked for longer without progress has hung, and the followers must elect another leader.
const MAX_STALL: Duration = Duration::from_secs(5);

/// The connections are used this often, because a distant one could not be reopened within the leader lease.
const PING_INTERVAL: Duration = Duration::from_secs(2);

type Followers = Vec<(NodeId, Member)>;

/// The thread of one term. It exits when this is dropped.
pub(crate) struct BackupHeartbeats(watch::Sender<Followers>);

impl BackupHeartbeats {
    /// `peers` must be unused, because a connection runs on the runtime that has opened it. A blocked runtime sets
    /// `has_advanced` to show that it has not hung, and the thread clears it.
    pub(crate) fn start(vote: Vote, peers: Peers, has_advanced: Arc<AtomicBool>) -> Self {
        let (sender, check_ins) = watch::channel(Followers::new());
        let report = |error: io::Error| warn!(%error, "cannot start the heartbeat thread; a busy leader may be deposed");
        let thread = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(run(vote, peers, check_ins, &has_advanced)),
            Err(error) => report(error),
        };
        if let Err(error) = thread::Builder::new().name("heartbeats".to_owned()).spawn(thread) {
            report(error);
        }
        Self(sender)
    }

    /// Reports that the runtime is responsive, and who needs heartbeats if it stalls. Call it every [`HEARTBEAT`].
    pub(crate) fn check_in(&self, followers: Followers) {
        self.0.send_replace(followers);
    }
}

async fn run(vote: Vote, peers: Peers, mut check_ins: watch::Receiver<Followers>, has_advanced: &AtomicBool) {
    // It asserts nothing about the log, so a late one is harmless.
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    let heartbeat = Append::new(heartbeat, 0).encode();
    let (mut alive_at, mut next_ping) = (Instant::now(), Instant::now());
    loop {
        let check_in = timeout(HEARTBEAT * 3 / 2, check_ins.changed()).await;
        let (now, followers) = (Instant::now(), check_ins.borrow().clone());
        let send = |kind, body: &[u8]| {
            for (node, member) in &followers {
                drop(peers.to(member, *node).call(kind, body.to_vec(), now + MAX_STALL));
            }
        };
        if has_advanced.swap(false, Ordering::Relaxed) && !fault!(LongRestoreCountsAsHung) {
            alive_at = now;
        }
        match check_in {
            Ok(Ok(())) => {
                alive_at = now;
                if next_ping <= now && !followers.is_empty() {
                    next_ping = now + PING_INTERVAL;
                    peers.retain(|node| followers.iter().any(|(follower, _)| *follower == node));
                    send(kind::HELLO, &[]);
                }
            }
            Ok(Err(_term_ended)) => return,
            Err(_) if now < alive_at + MAX_STALL && !fault!(BusyLeaderSkipsHeartbeats) => {
                send(kind::APPEND, &heartbeat);
            }
            Err(_) => {}
        }
    }
}
