use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::FutureExt as _;
use ticketing_engine::Replica;
use ticketing_peer::{Call, Config, Handler, Limits, Link, PeerIdentity, Refusal, Secret, Service, serve};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::mpsc;

use super::*;
use crate::state::image::Image;
use crate::state::registry::Registry;

const FOLLOWER: NodeId = 2;

/// A follower that passes the chunks to the test.
#[derive(Clone)]
struct Follower(mpsc::UnboundedSender<Call>);

impl Service for Follower {
    fn identity(&self) -> PeerIdentity {
        PeerIdentity::ANONYMOUS
    }

    fn admit(&self, _: PeerIdentity, _: PeerIdentity) -> Result<(), Refusal> {
        Ok(())
    }

    fn connected(&self, _: Link) -> Box<dyn Handler> {
        Box::new(self.clone())
    }
}

impl Handler for Follower {
    fn call(&mut self, call: Call) {
        if call.kind == kind::HELLO { call.reply.send(Vec::new()) } else { self.0.send(call).unwrap() }
    }
}

fn config() -> Config {
    Config { secret: Secret::new(b"a secret for the tests").unwrap(), tls: None, limits: Limits::default() }
}

fn peer(address: std::net::SocketAddr) -> Peer {
    Peer::new(address.to_string(), PeerIdentity::ANONYMOUS, PeerIdentity::ANONYMOUS, config())
}

async fn follower() -> (Peer, mpsc::UnboundedReceiver<Call>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (peer, (sender, chunks)) = (peer(listener.local_addr().unwrap()), mpsc::unbounded_channel());
    tokio::spawn(serve(listener, Arc::new(Follower(sender)), config(), std::future::pending()));
    (peer, chunks)
}

fn snapshot() -> FullSnapshot {
    let image = Image { replica: Replica::new([1, 2]), registry: Registry::default() };
    FullSnapshot { meta: SnapshotMeta::default(), snapshot: image }
}

#[tokio::test]
async fn nothing_is_serialized_for_an_unreachable_follower() {
    static SERIALIZED: AtomicUsize = AtomicUsize::new(0);
    let clock = || SERIALIZED.fetch_add(1, Ordering::SeqCst) as Nanos;
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let sender = SnapshotSender::new(FOLLOWER, clock, Arc::default());
    let result = sender.send(&peer(closed.local_addr().unwrap()), Vote::new(1, 1), snapshot()).await;
    assert!(matches!(result, Err(SendError::Call(_))), "{result:?}");
    assert_eq!(SERIALIZED.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_large_snapshot_is_sent_in_chunks() {
    let ((peer, mut chunks), vote) = (follower().await, Vote::new(1, 1));
    let transfer = Transfer { vote, meta: snapshot().meta, bytes: vec![0; 2 * CHUNK_BYTES + 1].into() };
    let receive = async {
        for (index, response) in
            [ChunkResponse::More, ChunkResponse::More, ChunkResponse::Whole(vote)].iter().enumerate()
        {
            let call = chunks.recv().await.unwrap();
            assert_eq!(decode::<SnapshotChunk>(&call.body).unwrap().offset, (index * CHUNK_BYTES) as u64);
            call.reply.send(encode(response));
        }
    };
    assert_eq!(tokio::join!(transfer.finish(&peer), receive).0.unwrap(), vote);
    assert!(chunks.recv().now_or_never().is_none());
}

#[tokio::test]
async fn consecutive_snapshots_are_paced_by_their_cost() {
    const COST: Duration = Duration::from_millis(5);
    let clock = || {
        std::thread::sleep(COST);
        0
    };
    let ((peer, mut chunks), vote) = (follower().await, Vote::new(1, 1));
    let (acknowledgements, start) = (Arc::default(), Instant::now());
    for _ in 0..2 {
        // openraft creates a sender for each snapshot.
        let sender = SnapshotSender::new(FOLLOWER, clock, Arc::clone(&acknowledgements));
        let send = async { while sender.send(&peer, vote, snapshot()).await.is_err() {} };
        let install = async { chunks.recv().await.unwrap().reply.send(encode(&ChunkResponse::Whole(vote))) };
        tokio::join!(send, install);
    }
    assert!(start.elapsed() >= PACE * COST);
}
