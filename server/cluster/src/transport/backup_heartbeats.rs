//! Sends a leader's heartbeats from a second thread while its runtime is busy.
//!
//! Raft shares a thread with the engine and the sessions, because a hand-off between threads would slow every
//! commit. Restoring or growing a large table blocks that thread, and so does a burst of requests. A successor
//! would have the same work, so an election would only repeat the stall.
//!
//! The thread also runs the [`HangDetector`], which must work while the runtime is blocked. It sends no heartbeats for a
//! leader that hangs.

use std::sync::Arc;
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
use crate::types::hang_detector::{EngineMonitor, HangDetector, MAX_STALL};
use crate::types::raft::{Member, NodeId, Vote};
use crate::types::timing::HEARTBEAT;

/// The connections are used this often, because a distant one could not be reopened within the leader lease.
const PING_INTERVAL: Duration = Duration::from_secs(2);

type Followers = Vec<(NodeId, Member)>;

/// The thread of one term. It exits when this is dropped.
pub(crate) struct BackupHeartbeats(watch::Sender<Followers>);

impl BackupHeartbeats {
    /// `peers` must be unused, because a connection runs on the runtime that has opened it.
    pub(crate) fn start(vote: Vote, peers: Peers, engine: Arc<EngineMonitor>) -> Self {
        let (sender, check_ins) = watch::channel(Followers::new());
        let report = |error: io::Error| warn!(%error, "cannot start the heartbeat thread; a busy leader may be deposed, and a hung one may stay");
        let thread = move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => runtime.block_on(run(vote, peers, check_ins, &engine)),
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

async fn run(vote: Vote, peers: Peers, mut check_ins: watch::Receiver<Followers>, engine: &EngineMonitor) {
    // It asserts nothing about the log, so a late one is harmless.
    let heartbeat =
        AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    let heartbeat = Append::new(heartbeat, 0).encode();
    let (mut detector, mut observed_at, mut next_ping) =
        (HangDetector::default(), Instant::now(), Instant::now());
    let max_wait = HEARTBEAT * 3 / 2;
    loop {
        let check_in = timeout(max_wait, check_ins.changed()).await;
        let (now, followers) = (Instant::now(), check_ins.borrow().clone());
        let send = |kind, body: &[u8]| {
            for (node, member) in &followers {
                drop(peers.to(member, *node).call(kind, body.to_vec(), now + MAX_STALL));
            }
        };
        // Any further time was a pause of the whole process, which is no hang.
        let elapsed = max_wait.min(now - std::mem::replace(&mut observed_at, now));
        let is_hung = detector.observe(elapsed, engine.take_activity(check_in.is_ok()));
        if is_hung {
            engine.declare_hung();
        }
        match check_in {
            Ok(Ok(())) => {
                if next_ping <= now && !followers.is_empty() {
                    next_ping = now + PING_INTERVAL;
                    peers.retain(|node| followers.iter().any(|(follower, _)| *follower == node));
                    send(kind::HELLO, &[]);
                }
            }
            Ok(Err(_term_ended)) => return,
            Err(_) if !is_hung && !fault!(BusyLeaderSkipsHeartbeats) => {
                send(kind::APPEND, &heartbeat);
            }
            Err(_) => {}
        }
    }
}
