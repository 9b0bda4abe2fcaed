//! Clients abandon a leader that no longer serves, and discover a leader at an unconfigured address.

use std::time::{Duration, Instant};

use ticketing::{Acquire, ErrorKind, TicketBroker, TicketError};
use ticketing_chaos::{Cluster, Host, Network, Node, Partition};
use ticketing_test_support::{Signal, wait_until};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::TIMEOUT;
use super::client::Client;

/// A slower election can consume the 5 s for which the client retries a release.
const QUICK_ELECTION: Duration = Duration::from_secs(2);

/// Connects a client on the client host to `addresses`.
fn broker(cluster: &Cluster, addresses: &[String]) -> (Runtime, TicketBroker) {
    cluster.as_client(|| {
        // The runtime's threads inherit the network namespace.
        let builder = &mut tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_all().build().unwrap();
        let broker = runtime.block_on(async { TicketBroker::connect(addresses) }).unwrap();
        (runtime, broker)
    })
}

/// Awaits an acquire in the background and returns its error, if any.
fn spawn_acquire(runtime: &Runtime, acquire: Acquire) -> JoinHandle<Option<TicketError>> {
    runtime.spawn(async move { acquire.await.err() })
}

/// Joins a background task. `TIMEOUT` is far shorter than the timeouts of the acquires.
#[track_caller]
fn join<T>(runtime: &Runtime, task: JoinHandle<T>) -> T {
    let result = runtime.block_on(async { tokio::time::timeout(TIMEOUT, task).await });
    result.expect("the client is still waiting for the old leader").unwrap()
}

/// The leader fails while a client has a long-queued acquire, a new acquire and a release.
fn abandon_leader(cluster: &Cluster, fault: impl Fn(Host)) {
    let leader = cluster.wait_leader();
    let addresses = cluster.addresses().iter().map(ToString::to_string).collect::<Vec<_>>();
    let (runtime, broker) = broker(cluster, &addresses);
    let (wait, lease) = (Duration::from_secs(120), Duration::from_secs(120));
    let mine = runtime.block_on(broker.acquire("mine", wait, lease)).unwrap();
    let taken = Client::new(cluster).take("taken", 0, 250);
    let queued = spawn_acquire(&runtime, broker.acquire("taken", wait, lease));
    // Long enough for the queue entry to be replicated and for the server to send a keep-alive.
    std::thread::sleep(Duration::from_secs(3));

    fault(leader);
    let began = Instant::now();
    let recent = spawn_acquire(&runtime, broker.acquire("taken", wait, lease));
    let release = runtime.spawn(mine.release());
    let old = cluster.address(leader).to_string();
    wait_until("the client to discover the new leader", TIMEOUT, || {
        broker.connections().iter().any(|status| status.leads == Some(true) && status.address != old)
    });
    let known = Instant::now();
    // Only the old leader received the new acquire.
    let error = join(&runtime, recent).expect("the key is still held");
    assert!(error.is_indeterminate() || error.is_busy(), "{error:?}");
    // The replicated waiter continues at the new leader.
    Client::new(cluster).release("taken", taken);
    let error = join(&runtime, queued);
    assert!(error.is_none(), "{error:?}");
    if let Err(error) = join(&runtime, release) {
        let election = known - began;
        let is_excused = error.kind() == ErrorKind::ReleaseUnconfirmed && election > QUICK_ELECTION;
        assert!(is_excused, "the release failed after an election of {election:?}: {error:?}");
    }
    runtime.block_on(broker.close());
}

#[test]
fn clients_abandon_a_paused_leader() {
    let cluster = Cluster::builder().start();
    abandon_leader(&cluster, |leader| cluster.server(leader).signal(Signal::STOP));
}

#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn clients_abandon_a_partitioned_leader() {
    let cluster = Cluster::builder().start_in_lab();
    abandon_leader(&cluster, |leader| {
        let others = cluster.hosts().filter(|&host| host != leader).collect::<Vec<_>>();
        cluster.network().cut(&Partition::between(&[leader], &others));
    });
}

fn is_leader(node: &Node) -> bool {
    let Some((_, page)) = node.admin("/status") else { return false };
    serde_json::from_str::<serde_json::Value>(&page).unwrap()["cluster"]["role"] == "leader"
}

/// A replacement at a new address becomes the leader while clients still have the old address list.
#[test]
fn clients_discover_a_leader_at_a_new_address() {
    let builder = Cluster::builder();
    let mut cluster = builder.start_on(Network::new(5));
    let addresses = cluster.addresses().iter().map(ToString::to_string).collect::<Vec<_>>();
    let leader = cluster.wait_leader();
    let replaced = cluster.hosts().find(|&host| host != leader).unwrap();
    let mut successor = builder.successor(&cluster, replaced, Host(4));
    successor.start();
    let (done, output) = cluster.try_replace(replaced);
    assert!(done, "{output}");
    wait_until("the old server to exit", TIMEOUT, || !cluster.node(replaced).is_running());

    let began = Instant::now();
    while !is_leader(&successor) {
        assert!(began.elapsed() < 3 * TIMEOUT, "the replacement never became the leader");
        let Some(leader) = cluster.leader() else { continue };
        let role = |host| cluster.status(host).map(|status| status.role).unwrap_or_default();
        let third = cluster.hosts().find(|&host| host != leader && host != replaced).unwrap();
        cluster.server(leader).signal(Signal::STOP);
        wait_until("another leader", TIMEOUT, || is_leader(&successor) || role(third) == "leader");
        cluster.server(leader).signal(Signal::CONT);
        wait_until("the old leader to follow", TIMEOUT, || role(leader) == "follower");
    }

    let (runtime, broker) = broker(&cluster, &addresses);
    let wait = Duration::from_secs(20);
    let ticket = runtime.block_on(broker.acquire("seat:12", wait, wait)).expect("the new leader is found");
    runtime.block_on(ticket.release()).unwrap();
    runtime.block_on(broker.close());
}
