//! State that is in memory only.

use std::time::{Duration, Instant};

use ticketing::{Domain, ErrorKind, TicketBroker};
use ticketing_chaos::{Cluster, Host, Status};
use ticketing_test_support::{Raw, wait_until};

use super::client::Client;
use super::{PATIENCE, expect_not_active, heard, is_definite};

/// A follower, then the leader, is replaced by a process without a memory: a
/// hundred locks are still held, and can be released.
#[test]
fn restarts_keep_what_is_held() {
    let mut cluster = Cluster::builder().start();
    let key = |number: u64| format!("key-{number}");
    for leads in [false, true] {
        let mut client = Client::new(&cluster);
        let tokens: Vec<u64> = (0..100).map(|number| client.take(&key(number), 0, 250)).collect();
        let leader = cluster.wait_leader();
        let host = cluster.hosts().find(|&host| (host == leader) == leads).unwrap();
        cluster.node(host).restart();
        cluster.wait_whole();
        let mut client = Client::new(&cluster);
        for (number, token) in (0..).zip(tokens) {
            assert!(client.is_held(&key(number)), "{number} was lost");
            client.release(&key(number), token);
        }
    }
}

/// Power is lost everywhere: nothing comes back by itself; what an operator begins in its
/// place has another identity, and higher tokens, and old clients are told.
#[test]
fn all_power_is_lost() {
    let mut cluster = Cluster::builder().noted().start();
    let old = cluster.status(Host(0)).unwrap().identity.unwrap();
    let token = Client::new(&cluster).take("key", 0, 250);
    cluster.hosts().for_each(|host| cluster.node(host).kill());
    cluster.hosts().for_each(|host| cluster.node(host).start());
    std::thread::sleep(Duration::from_secs(4));
    let is_blank = |status: &Status| status.role == "blank" && status.identity.is_none();
    assert!(cluster.hosts().all(|host| cluster.status(host).is_some_and(|status| is_blank(&status))));
    // With a note of it, each node knows what has happened.
    let ended = format!("cluster {old} has ended");
    for host in cluster.hosts() {
        let (code, said) = cluster.node(host).admin("/readyz").unwrap();
        assert!(code == 503 && said.contains(&ended), "{said}");
        assert!(cluster.server(host).log().contains(&ended));
    }
    let (done, said) = cluster.try_init(&[]);
    assert!(!done && said.contains(&old) && said.contains("--new-identity"), "{said}");
    let (done, said) = cluster.try_init(&["--new-identity"]);
    assert!(done, "{said}");
    let leader = cluster.wait_leader();
    let new = cluster.status(leader).unwrap().identity.unwrap();
    assert_ne!(new, old);
    let next = Client::new(&cluster).take("key", 0, 250);
    assert!(next > token, "{next} after {token}");
    let (done, said) = cluster.try_init(&["--new-identity"]);
    assert!(!done && said.contains(&new), "a cluster that lives was replaced: {said}");
    let domain = Domain::parse(&old).unwrap();
    let kind = cluster.as_client(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let addresses = cluster.addresses().into_iter().map(|addr| addr.to_string());
            let broker = TicketBroker::builder().addresses(addresses).expect_domain(domain).build().unwrap();
            let asked = broker.acquire("other", Duration::from_secs(2), Duration::from_secs(5)).await;
            asked.map(drop).unwrap_err().kind()
        })
    });
    assert_eq!(kind, ErrorKind::WrongDomain);
}

/// Whoever held a lock when all power was lost works on until its lease is over. Nobody gets that
/// lock from the next cluster before, whoever leads there meanwhile.
#[test]
fn a_new_cluster_waits_for_the_leases_of_the_former_one() {
    const LEASE: u8 = 15;
    let mut cluster = Cluster::builder().start();
    let asked = Instant::now();
    let token = Client::new(&cluster).take("key", 0, LEASE);
    cluster.hosts().for_each(|host| cluster.node(host).kill());
    cluster.hosts().for_each(|host| cluster.node(host).start());
    let (done, said) = cluster.try_init(&["--restart-grace", &LEASE.to_string()]);
    assert!(done && said.contains("It grants locks in 15 s"), "{said}");

    let is_told = |cluster: &mut Cluster| {
        for host in cluster.hosts() {
            // Until it has heard of the leader, it names another obstacle.
            wait_until("that it tells of the old leases", PATIENCE, || {
                let (code, said) = cluster.node(host).admin("/readyz").unwrap();
                assert_eq!(code, 503, "{said}");
                said.contains("nothing is granted for another")
            });
            expect_not_active(cluster, host);
        }
    };
    is_told(&mut cluster);
    let mut leader = None;
    cluster.wait("a leader that waits", |statuses| {
        leader = statuses.iter().position(|status| status.as_ref().is_some_and(|it| it.role == "leader"));
        leader.is_some()
    });
    cluster.node(Host(leader.unwrap())).restart();
    cluster.wait_whole();
    is_told(&mut cluster);

    let next = Client::new(&cluster).take("key", 0, 5);
    assert!(asked.elapsed() >= Duration::from_secs(LEASE.into()), "granted after {:?}", asked.elapsed());
    assert!(next > token, "{next} after {token}");
}

/// A process outlives its cluster, and takes part in the next one, whose terms begin anew:
/// that it led the old one, or had led it in a later term, keeps it from nothing.
#[test]
fn a_survivor_leads_the_next_cluster() {
    for elections in [0, 1] {
        let mut cluster = Cluster::builder().start();
        for _ in 0..elections {
            let leader = cluster.wait_leader();
            cluster.node(leader).restart();
            cluster.wait_whole();
        }
        let survivor = cluster.wait_leader();
        let token = Client::new(&cluster).take("key", 0, 250);
        let others: Vec<Host> = cluster.hosts().filter(|&host| host != survivor).collect();
        others.iter().for_each(|&host| cluster.node(host).kill());
        others.iter().for_each(|&host| cluster.node(host).start());
        cluster.wait("the end of the cluster", |statuses| {
            statuses[survivor.0].as_ref().is_some_and(|status| status.role == "over")
        });
        let (done, said) = cluster.try_init(&["--new-identity"]);
        assert!(done, "{said}");
        cluster.wait_whole();
        // Whoever begins, and then the others, until the survivor has led.
        for _ in 0..8 {
            let leader = cluster.wait_leader();
            // The lease of the last turn may not have ended yet.
            let next = Client::new(&cluster).take("key", 30, 1);
            assert!(next > token, "{next} after {token}");
            if leader == survivor {
                break;
            }
            cluster.node(leader).restart();
            cluster.wait_whole();
        }
    }
}

/// A process that is in no cluster, or is about to be, answers no client.
#[test]
fn a_blank_process_serves_nobody() {
    let mut cluster = Cluster::builder().prepare();
    cluster.node(Host(0)).start();
    expect_not_active(&cluster, Host(0));
    cluster.node(Host(1)).start();
    cluster.node(Host(2)).start();
    std::thread::sleep(Duration::from_secs(1));
    expect_not_active(&cluster, Host(0));
    cluster.init();
    cluster.wait_leader();
    // A process that begins anew serves again only as a node.
    let leader = cluster.wait_leader();
    let host = cluster.hosts().find(|&host| host != leader).unwrap();
    let token = Client::new(&cluster).take("key", 0, 250);
    cluster.node(host).restart();
    cluster.as_client(|| {
        loop {
            let mut session = Raw::connect(cluster.address(host));
            match session.greet(b"", false) {
                Ok(_) => {
                    session.release("key", token + 1);
                    session.acquire("key", 5, 0, 5);
                    let said = heard(&mut session, Duration::from_millis(300));
                    assert!(!said.iter().any(is_definite), "{said:?}");
                    break;
                }
                Err(said) => assert_eq!(said, "E(not_active)"),
            }
        }
    });
    cluster.wait_whole();
}
