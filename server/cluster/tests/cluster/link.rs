//! In-process clusters whose nodes are behind slow or distant links.

use std::time::Duration;

use ticketing_chaos::{Location, Proxy};
use ticketing_cluster::{Cluster, Config, Init, Slots};
use ticketing_engine::Epoch;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::harness::{config, init};

/// The timeout for any condition.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Three in-memory nodes, named `a`, `b` and `c`.
pub(crate) struct Linked {
    pub(crate) nodes: Vec<Cluster>,
    /// The proxy in front of each node's peer port.
    pub(crate) links: Vec<Proxy>,
}

impl Linked {
    /// Initializes a cluster with this one-way latency.
    pub(crate) async fn start(one_way: Duration, configure: impl Fn(Config) -> Config) -> Self {
        let (mut listeners, mut links, mut text) = (Vec::new(), Vec::new(), Vec::new());
        for name in ["a", "b", "c"] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let peer = listener.local_addr().unwrap();
            let link = Proxy::start((peer.ip(), 0).into(), peer, &Location::default());
            link.distance(one_way);
            text.push(format!("{name}={}@127.0.0.1:{}", link.addr(), links.len() + 1));
            listeners.push(listener);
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
