//! Queues outlive their leader: whoever waited goes on, in the old order.

use std::net::SocketAddr;
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use ticketing::embed::{Embedded, block_on};
use ticketing::{ErrorKind, TicketBroker};
use ticketing_chaos::{Cluster, Cut, Host, Proxy};
use ticketing_test_support::wait_until;

use super::client::Client;
use super::{PATIENCE, Times, same_state};

const KEYS: usize = 10;

/// Who waits for each key.
const QUEUE: usize = 100;

/// Longer than anything here takes.
const WAIT: Duration = Duration::from_secs(250);

fn key(number: usize) -> String {
    format!("event-{number}")
}

/// Key and place of somebody who waited, and the token, or why there is none.
type Served = (usize, usize, Result<u64, ErrorKind>);

/// A client of its own, with all who wait for one key. They are sent in their order.
fn queue_up(
    cluster: &Cluster,
    lines: &[Proxy],
    number: usize,
    places: std::ops::Range<usize>,
    told: &Sender<Served>,
) -> Embedded {
    let addresses = match lines {
        [] => cluster.addresses(),
        lines => lines.iter().map(Proxy::addr).collect(),
    };
    let builder = TicketBroker::builder()
        .addresses(addresses.iter().map(ToString::to_string))
        .only_configured(!lines.is_empty());
    let embedded = cluster.as_client(|| Embedded::start(builder).unwrap());
    // Whoever waits for a connection goes on in any order.
    block_on(embedded.broker().wait_ready(PATIENCE)).unwrap();
    for place in places {
        let acquire = embedded.broker().acquire(&key(number), WAIT, Duration::from_secs(60));
        let told = told.clone();
        embedded.submit(acquire, move |outcome| {
            let outcome = outcome.expect("the broker lives").map(|ticket| ticket.token());
            // The ticket is given back by now, so the next one is on its way.
            let _ = told.send((number, place, outcome.map_err(|error| error.kind())));
        });
    }
    embedded
}

/// A thousand wait for ten keys when something happens to the leader. Returns how long it took until
/// the first of them was served after their keys were free.
fn nobody_loses_the_place(deed: impl FnOnce(&mut Cluster, Host)) -> Duration {
    let mut cluster = Cluster::builder().start();
    whoever_waits_is_served(&mut cluster, &[], |cluster, leader| {
        deed(cluster, leader);
        cluster.wait_leader_but(leader)
    })
}

/// The same for anything that happens to a cluster. `lines` lead clients to its nodes, if there are any;
/// `deed` returns who leads after it.
fn whoever_waits_is_served(
    cluster: &mut Cluster,
    lines: &[Proxy],
    deed: impl FnOnce(&mut Cluster, Host) -> Host,
) -> Duration {
    cluster.wait_whole();
    let held: Vec<u64> = (0..KEYS).map(|number| Client::new(cluster).take(&key(number), 0, 250)).collect();
    let (told, served) = channel();
    let queue = |cluster: &Cluster, places: std::ops::Range<usize>| -> Vec<Embedded> {
        (0..KEYS).map(|number| queue_up(cluster, lines, number, places.clone(), &told)).collect()
    };
    let queues = queue(cluster, 0..QUEUE);
    let leader = cluster.wait_leader();
    wait_until("everybody's place is in the log", PATIENCE, || {
        cluster.places(leader) == Some((KEYS * QUEUE) as u64)
    });

    let next = deed(cluster, leader);
    // They come while the others look for the leader.
    let late = queue(cluster, QUEUE..QUEUE + 2);
    wait_until("newcomers", PATIENCE, || {
        cluster.waiting(next).is_some_and(|waiting| waiting == (KEYS * (QUEUE + 2)) as u64)
    });
    let start = Instant::now();
    for (number, token) in held.into_iter().enumerate() {
        Client::new(cluster).release(&key(number), token);
    }

    let mut order = vec![Vec::new(); KEYS];
    let mut took = None;
    for _ in 0..KEYS * (QUEUE + 2) {
        let (number, place, outcome) = served.recv_timeout(PATIENCE).expect("everybody is served");
        took.get_or_insert(start.elapsed());
        order[number]
            .push((outcome.unwrap_or_else(|why| panic!("{place} of {}: {why}", key(number))), place));
    }
    for (number, mut order) in order.into_iter().enumerate() {
        order.sort_unstable();
        let places = order.iter().map(|(_, place)| *place);
        assert!(places.eq(0..QUEUE + 2), "{} went round in the wrong order: {order:?}", key(number));
    }
    queues.iter().chain(&late).for_each(Embedded::close);
    cluster.network().heal();
    if !cluster.node(leader).is_running() {
        cluster.node(leader).start();
    }
    cluster.wait_whole();
    same_state(cluster);
    took.expect("somebody was served")
}

#[test]
fn a_leader_is_killed_and_its_queues_go_on() {
    let mut times = Times::default();
    times.add(nobody_loses_the_place(|cluster, leader| cluster.node(leader).kill()));
    times.tell("first grant of an old queue");
}

#[test]
fn a_leader_is_told_to_stop_and_its_queues_go_on() {
    nobody_loses_the_place(|cluster, leader| cluster.node(leader).stop());
}

#[test]
fn the_machine_of_a_leader_vanishes_and_its_queues_go_on() {
    nobody_loses_the_place(|cluster, leader| {
        let others: Vec<Host> =
            cluster.hosts().chain([cluster.client()]).filter(|host| *host != leader).collect();
        cluster.network().cut(&Cut::isolate(leader, &others));
    });
}

/// A proxy before each node, for clients that know no other way.
fn lines(cluster: &Cluster) -> Vec<Proxy> {
    let (network, client) = (cluster.network(), cluster.client());
    let line = |host| {
        Proxy::start(SocketAddr::new(network.ip(client), 0), cluster.address(host), &network.place(client))
    };
    cluster.hosts().map(line).collect()
}

#[test]
fn every_connection_is_cut_once_and_the_queues_go_on() {
    let mut cluster = Cluster::builder().patient().start();
    let lines = lines(&cluster);
    whoever_waits_is_served(&mut cluster, &lines, |_, leader| {
        lines.iter().for_each(Proxy::cut);
        leader
    });
}

/// Whoever waits tries again often enough to be back within the grace.
#[test]
fn nobody_can_connect_for_most_of_the_grace_and_the_queues_go_on() {
    let mut cluster = Cluster::builder().patient().arg("--place-grace").arg("10").start();
    let lines = lines(&cluster);
    whoever_waits_is_served(&mut cluster, &lines, |_, leader| {
        lines.iter().for_each(|line| line.refuse(true));
        lines.iter().for_each(Proxy::cut);
        std::thread::sleep(Duration::from_secs(8));
        lines.iter().for_each(|line| line.refuse(false));
        leader
    });
}
