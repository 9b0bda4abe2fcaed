//! Clusters with a high round-trip time between their nodes.

use std::net::SocketAddr;
use std::time::Duration;

use ticketing_cluster::{Cluster, Config, Init, Slots, Timing};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::harness::{config, init};

/// The timeout for any condition.
const TIMEOUT: Duration = Duration::from_secs(120);

/// How long a leader must last: more than ten election timeouts.
const STABLE: Duration = Duration::from_secs(12);

/// Forwards bytes in order, each after `delay`.
async fn pass(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (sender, mut in_flight) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    tokio::spawn(async move {
        while let Some((arrives, bytes)) = in_flight.recv().await {
            sleep_until(arrives).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    let mut bytes = vec![0; 16 * 1024];
    while let Ok(count @ 1..) = from.read(&mut bytes).await {
        if sender.send((Instant::now() + delay, bytes[..count].to_vec())).is_err() {
            return;
        }
    }
}

/// Starts a proxy to `target` that adds `delay` in each direction, and returns its address.
async fn delaying_proxy(target: SocketAddr, delay: Duration) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let Ok(far) = TcpStream::connect(target).await else { continue };
            near.set_nodelay(true).unwrap();
            far.set_nodelay(true).unwrap();
            let ((from_near, to_near), (from_far, to_far)) = (near.into_split(), far.into_split());
            tokio::spawn(pass(from_near, to_far, delay));
            tokio::spawn(pass(from_far, to_near, delay));
        }
    });
    address
}

/// Initializes a cluster of three nodes with this one-way latency.
async fn start_with_latency(one_way: Duration, timing: Timing) -> Vec<Cluster> {
    let (mut listeners, mut text) = (Vec::new(), Vec::new());
    for name in ["a", "b", "c"] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = delaying_proxy(listener.local_addr().unwrap(), one_way).await;
        text.push(format!("{name}={address}@127.0.0.1:{}", listeners.len() + 1));
        listeners.push(listener);
    }
    let slots = text.join(",").parse::<Slots>().unwrap();
    let mut nodes = Vec::new();
    for (slot, listener) in (0..).zip(listeners) {
        let config = Config { timing, ..config(&slots, slot) };
        nodes.push(Cluster::start(config, listener).await.unwrap());
    }
    Init { wait: TIMEOUT, ..init(&slots) }.run().await.unwrap();
    nodes
}

/// Waits for a serving leader and returns its term.
async fn leader_term(nodes: &[Cluster]) -> u64 {
    let poll = async {
        loop {
            let epochs = nodes.iter().filter_map(|node| node.state().borrow().epoch);
            if let Some(epoch) = epochs.max() {
                return epoch.term;
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, poll).await.expect("a leader")
}

/// Waits until one leader lasts for [`STABLE`]. A busy machine can depose a few leaders, but timeouts that
/// are too short for the latency depose every one.
async fn wait_for_stable_leader(one_way: u64, timing: Timing) {
    let nodes = start_with_latency(Duration::from_millis(one_way), timing).await;
    let stable = async {
        loop {
            let term = leader_term(&nodes).await;
            sleep(STABLE).await;
            if leader_term(&nodes).await == term {
                return;
            }
        }
    };
    timeout(TIMEOUT, stable).await.expect("a stable leader");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: observes a leader for 12 s"]
async fn the_leader_is_stable_at_a_round_trip_time_of_150_ms() {
    wait_for_stable_leader(75, Timing::default()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: observes a leader for 12 s"]
async fn the_leader_is_stable_at_a_configured_round_trip_time_of_300_ms() {
    wait_for_stable_leader(150, Timing::of_round_trip(300).unwrap()).await;
}
