use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use tokio::runtime::Handle;
use tokio::task::block_in_place;

use super::*;
use crate::lifecycle::idle_node::IdleNode;

const TIMEOUT: Duration = Duration::from_secs(60);

/// The core blocks while it saves a vote, which a leader with a hung disk does for its successor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_do_not_accumulate_while_the_raft_core_is_blocked() {
    let (node, deadline) = (IdleNode::start(1).await, Instant::now() + TIMEOUT);
    let (unblock, blocked) = std::sync::mpsc::channel::<()>();
    let block = node.running.raft.external_request(move |_| _ = block_in_place(|| blocked.recv()));
    block.await.unwrap();
    let vote = Vote::new_committed(1, 1);
    let request = AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    let heartbeat = Bytes::from(Append::new(request, 0).encode());
    // The leader reconnects after each timeout, so the limit of a connection does not help.
    for _ in 0..4 {
        let leader = node.connect();
        let _pending = [(); 1000].map(|()| leader.call(kind::APPEND, heartbeat.clone(), deadline));
        leader.call(kind::HELLO, Vec::new(), deadline).await.unwrap();
    }
    let tasks = Handle::current().metrics().num_alive_tasks();
    assert!(tasks < 2000, "{tasks} tasks");

    drop(unblock);
    let leader = node.connect();
    while leader.call(kind::APPEND, heartbeat.clone(), deadline).await.is_err() {
        assert!(Instant::now() < deadline, "the node does not recover");
    }
}

#[tokio::test]
async fn a_snapshot_is_rejected_only_if_it_would_wait_for_a_stalled_write() {
    let node = IdleNode::start(1).await;
    let (vote, meta) = (Vote::new_committed(1, 1), SnapshotMeta::default());
    let chunk = encode(&SnapshotChunk { vote, meta, total: 2, offset: 0, bytes: vec![0].into() });
    for (write, is_accepted) in [("log write", false), ("snapshot", false), ("state directory write", true)] {
        let _stalled = node.running.log.io().track(write, Duration::ZERO);
        let leader = node.connect();
        let response = leader.call(kind::SNAPSHOT, chunk.clone(), Instant::now() + TIMEOUT).await;
        assert_eq!(response.is_ok(), is_accepted, "{write}: {response:?}");
    }
}

/// A pre-vote can cross a candidacy, so its rejection can report a term whose election is still in progress.
#[tokio::test]
async fn a_granted_vote_increases_the_election_timeout_even_in_a_reported_term() {
    for reported_term in [0, 8] {
        let node = IdleNode::start(1).await;
        let (detector, now) = (&node.running.detector, Instant::now());
        let timeout = detector.timeout();
        detector.contact(now - timeout);
        detector.term_reported(reported_term);

        let request =
            VoteRequest { vote: Vote::new(8, 1), last_log_id: None, leadership_transfer_from: None };
        let candidate = node.connect();
        candidate.call(kind::VOTE, encode(&Candidacy::new(&request)), now + TIMEOUT).await.unwrap();
        assert_eq!(node.running.log.vote(), Some(request.vote));
        assert!(detector.timeout() >= 2 * timeout, "{reported_term}");
    }
}
