//! Waiters keep their queue positions for longer than one request can wait.

use std::sync::mpsc::{TryRecvError, channel};
use std::time::{Duration, Instant};

use ticketing::TicketBroker;
use ticketing::embed::{Embedded, block_on};
use ticketing_chaos::Cluster;
use ticketing_test_support::wait_until;

use super::TIMEOUT;

const KEY: &str = "sale";
const MINUTE: Duration = Duration::from_secs(60);

/// The limits of the waiters, in arrival order.
const LIMITS: [u16; 3] = [1, 2, 1];

/// Shorter than the 3 s that a client would deduct for clock drift if it counted from the acquire.
const LEASE: Duration = Duration::from_secs(2);

fn client(cluster: &Cluster) -> Embedded {
    let builder = TicketBroker::builder().addresses(cluster.addresses().iter().map(ToString::to_string));
    cluster.as_client(|| Embedded::start(builder).unwrap())
}

/// The first two leaders each serve for more than 255 s, so both must extend the waits.
#[test]
#[ignore = "slow: waits for ten minutes"]
fn waiters_keep_their_positions_for_ten_minutes_through_two_leader_crashes() {
    // Other tests load the machine meanwhile, which must not cost a waiter its position.
    let mut cluster = Cluster::builder().stable_leader().arg("--place-grace").arg("20").start();
    let holder = client(&cluster);
    let held = block_on(holder.broker().acquire(KEY, TIMEOUT, 2 * MINUTE)).unwrap();
    let kept = held.keep(20 * MINUTE).unwrap();

    let (results, served) = channel();
    let leader = cluster.wait_leader();
    let mut waiters = Vec::new();
    for (position, limit) in (1..).zip(LIMITS) {
        let waiter = client(&cluster);
        let acquire = waiter.broker().acquire(KEY, 20 * MINUTE, LEASE).limit(limit);
        let (placement, results) = (acquire.placement(), results.clone());
        waiter.submit(acquire, move |outcome| {
            // Dropping the ticket releases the lock to the next waiter.
            let _ =
                results.send((position, outcome.expect("the client is open").map(|ticket| ticket.token())));
        });
        wait_until("a replicated queue entry", TIMEOUT, || {
            cluster.replicated_waiters(leader) == Some(position.into())
        });
        waiters.push((position, placement, waiter));
    }

    let start = Instant::now();
    for half_minutes in 1..=20 {
        std::thread::sleep((MINUTE / 2 * half_minutes).saturating_sub(start.elapsed()));
        if [9, 19].contains(&half_minutes) {
            let leader = cluster.wait_leader();
            cluster.node(leader).kill();
            cluster.wait_leader_other_than(leader);
            cluster.node(leader).start();
            cluster.wait_all_voters();
        }
        assert_eq!(served.try_recv().map(|result| format!("{result:?}")), Err(TryRecvError::Empty));
        assert_eq!(kept.loss_reason(), None);
        for (position, placement, _) in &waiters {
            wait_until(&format!("position {position} after {:?}", start.elapsed()), TIMEOUT, || {
                block_on(placement.place()).is_ok_and(|it| (it.place, it.waiters) == (*position, 3))
            });
        }
    }

    let mut tokens = vec![(held.token(), 0)];
    block_on(held.release()).unwrap();
    for _ in LIMITS {
        let (position, token) = served.recv_timeout(TIMEOUT).expect("every waiter is served");
        tokens.push((token.unwrap_or_else(|error| panic!("position {position}: {error}")), position));
    }
    tokens.sort_unstable();
    assert!(tokens.iter().map(|(_, position)| *position).eq(0..=3), "granted out of order: {tokens:?}");
}
