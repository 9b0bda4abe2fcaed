//! In-process clusters whose nodes are behind slow or distant links.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use ticketing_cluster::{Cluster, Config, Init, Slots};
use ticketing_engine::Epoch;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::harness::{config, init};

/// The timeout for any condition.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The proxy in front of a node's peer port.
#[derive(Default)]
pub(crate) struct Link {
    /// The latency in each direction.
    one_way: Duration,
    /// Bytes per second of each connection; 0: unlimited.
    pub(crate) rate: AtomicU32,
    /// The bytes that have been delivered.
    pub(crate) delivered: AtomicUsize,
}

impl Link {
    /// Forwards bytes in order.
    async fn pass(self: Arc<Self>, mut from: OwnedReadHalf, mut to: OwnedWriteHalf) {
        let (sender, mut in_flight) = mpsc::channel::<(Instant, Vec<u8>)>(64);
        let read = async {
            let (sender, mut bytes) = (sender, vec![0; 16 * 1024]);
            while let Ok(count @ 1..) = from.read(&mut bytes).await {
                if sender.send((Instant::now() + self.one_way, bytes[..count].to_vec())).await.is_err() {
                    return;
                }
            }
        };
        let write = async {
            while let Some((arrives, bytes)) = in_flight.recv().await {
                if !self.one_way.is_zero() {
                    sleep_until(arrives).await;
                }
                let seconds = Duration::from_secs(bytes.len() as u64);
                if let Some(time) = seconds.checked_div(self.rate.load(Ordering::SeqCst)) {
                    sleep(time).await;
                }
                if to.write_all(&bytes).await.is_err() {
                    return in_flight.close();
                }
                self.delivered.fetch_add(bytes.len(), Ordering::SeqCst);
            }
        };
        tokio::join!(read, write);
    }

    async fn serve(self: Arc<Self>, listener: TcpListener, target: SocketAddr) {
        while let Ok((near, _)) = listener.accept().await {
            let link = Arc::clone(&self);
            tokio::spawn(async move {
                // The handshakes of TCP and TLS.
                sleep(4 * link.one_way).await;
                let Ok(far) = TcpStream::connect(target).await else { return };
                let _ = (near.set_nodelay(true), far.set_nodelay(true));
                let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
                tokio::join!(Arc::clone(&link).pass(from_near, to_far), link.pass(from_far, to_near));
            });
        }
    }
}

/// Three in-memory nodes, named `a`, `b` and `c`.
pub(crate) struct Linked {
    pub(crate) nodes: Vec<Cluster>,
    pub(crate) links: Vec<Arc<Link>>,
}

impl Linked {
    /// Initializes a cluster with this one-way latency.
    pub(crate) async fn start(one_way: Duration, configure: impl Fn(Config) -> Config) -> Self {
        let (mut listeners, mut links, mut text) = (Vec::new(), Vec::new(), Vec::new());
        for name in ["a", "b", "c"] {
            let (front, back) = (bind().await, bind().await);
            text.push(format!("{name}={}@127.0.0.1:{}", front.local_addr().unwrap(), links.len() + 1));
            let link = Arc::new(Link { one_way, ..Link::default() });
            tokio::spawn(Arc::clone(&link).serve(front, back.local_addr().unwrap()));
            listeners.push(back);
            links.push(link);
        }
        let slots = text.join(",").parse::<Slots>().unwrap();
        let mut nodes = Vec::new();
        for (slot, listener) in (0..).zip(listeners) {
            nodes.push(Cluster::start(configure(config(&slots, slot)), listener).await.unwrap());
        }
        Init { wait: TIMEOUT, ..init(&slots) }.run().await.unwrap();
        Self { nodes, links }
    }

    /// Waits for a serving leader, and returns its epoch and member index.
    pub(crate) async fn leader(&self) -> (Epoch, usize) {
        eventually("a leader has an epoch", || {
            let nodes = self.nodes.iter().enumerate();
            nodes.filter_map(|(slot, node)| Some((node.state().borrow().epoch?, slot))).max()
        })
        .await
    }
}

async fn bind() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

pub(crate) async fn eventually<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let found = async {
        loop {
            if let Some(found) = poll() {
                return found;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, found).await.expect(what)
}
