use openraft::raft::{AppendEntriesRequest, VoteRequest, VoteResponse};
use ticketing_peer::{Peer, PeerIdentity};
use tokio::net::TcpListener;

use super::*;
use crate::node::{Cluster, lock};
use crate::storage::tests::config;
use crate::transport::append::Append;
use crate::types::calls::{Form, Founder, decode, encode, kind};
use crate::types::config::Config;
use crate::types::raft::Types;
use crate::types::timing::Timing;

/// Node 2 is real. The test sends the messages of the leader, node 1, and of the candidate, node 3.
#[tokio::test]
async fn a_heartbeat_after_a_false_alarm_restores_the_leader_lease() {
    let (mut listeners, mut slots) = (Vec::new(), Vec::new());
    for node in 1..=3 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        slots.push(format!("n{node}={}@127.0.0.1:{node}", listener.local_addr().unwrap()));
        listeners.push(listener);
    }
    let (slots, timing) = (slots.join(",").parse().unwrap(), Timing::widest());
    let config = Config { slots, timing, ..config() };
    let inner = Cluster::start(config, listeners.remove(1)).await.unwrap().0;
    let member = |slot| inner.config.member(slot).unwrap();
    let incarnation = *lock(&inner.incarnation);
    let founders = (0..3).map(|slot| Founder { incarnation, member: member(slot) }).collect();
    inner.form(Form { cluster: 7, founders, ..Form::default() }).await.unwrap();
    let running = inner.running().unwrap();

    let identity = |node| PeerIdentity { cluster: running.identity, node };
    let [leader, candidate] = [1, 3].map(|node| {
        Peer::new(member(1).peer.as_str(), identity(node), identity(2), inner.config.peer.clone())
    });
    let (vote, deadline) = (Vote::new_committed(1, 1), Instant::now() + Duration::from_secs(60));
    let heartbeat = async || {
        let request =
            AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        leader.call(kind::APPEND, Append::new(request, 0).encode(), deadline).await.unwrap();
    };
    let grants_pre_vote = async || {
        let request = encode(&VoteRequest::<Types>::new(Vote::new(2, 3), None));
        let response = candidate.call(kind::PRE_VOTE, request, deadline).await;
        response.is_ok_and(|response| decode::<VoteResponse<Types>>(&response).unwrap().vote_granted)
    };

    heartbeat().await;
    for _ in 0..2 {
        running.replace(1, vote, &member(0).peer).await;
        assert!(grants_pre_vote().await, "each alarm cancels the lease");
        heartbeat().await;
        assert!(!grants_pre_vote().await, "the leader is alive");
    }
    sleep_until(running.detector.deadline().unwrap()).await;
    assert!(grants_pre_vote().await, "the restored lease expires");
}
