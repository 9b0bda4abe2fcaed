//! Clusters without data directories.

use std::time::{Duration, Instant};

use ticketing::{Domain, ErrorKind, TicketBroker};
use ticketing_chaos::{Cluster, Host, Status};
use ticketing_test_support::{Raw, wait_until};

use super::client::Client;
use super::{TIMEOUT, expect_not_active, is_definite, read_for};

/// After all nodes crash, the cluster does not recover automatically. A cluster that the operator
/// initializes has a new ID and higher tokens, and clients that expect the old fencing domain fail.
#[test]
fn a_power_loss_requires_a_new_cluster_id() {
    let mut cluster = Cluster::builder().state_dir().start();
    let old = cluster.status(Host(0)).unwrap().identity.unwrap();
    let token = Client::new(&cluster).take("key", 0, 250);
    cluster.hosts().for_each(|host| cluster.node(host).kill());
    cluster.hosts().for_each(|host| cluster.node(host).start());
    std::thread::sleep(Duration::from_secs(3));
    let is_blank = |status: &Status| status.role == "blank" && status.identity.is_none();
    assert!(cluster.hosts().all(|host| cluster.status(host).is_some_and(|status| is_blank(&status))));
    // Each node knows from its state directory that the cluster was lost.
    let ended = format!("cluster {old} is permanently lost");
    for host in cluster.hosts() {
        let (code, output) = cluster.node(host).admin("/readyz").unwrap();
        assert!(code == 503 && output.contains(&ended), "{output}");
        assert!(cluster.server(host).log().contains(&ended));
    }
    let (done, output) = cluster.try_init(&[]);
    assert!(!done && output.contains(&old) && output.contains("--new-identity"), "{output}");
    let (done, output) = cluster.try_init(&["--new-identity"]);
    assert!(done, "{output}");
    let leader = cluster.wait_leader();
    let new = cluster.status(leader).unwrap().identity.unwrap();
    assert_ne!(new, old);
    let next = Client::new(&cluster).take("key", 0, 250);
    assert!(next > token, "{next} after {token}");
    let (done, output) = cluster.try_init(&["--new-identity"]);
    assert!(!done && output.contains(&new), "a running cluster was reinitialized: {output}");
    let domain = Domain::parse(&old).unwrap();
    let kind = cluster.as_client(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let addresses = cluster.addresses().into_iter().map(|addr| addr.to_string());
            let broker = TicketBroker::builder().addresses(addresses).expect_domain(domain).build().unwrap();
            let requested = broker.acquire("other", Duration::from_secs(2), Duration::from_secs(5)).await;
            requested.map(drop).unwrap_err().kind()
        })
    });
    assert_eq!(kind, ErrorKind::WrongDomain);
}

/// A holder from the lost cluster keeps working until its lease expires. The new cluster does not grant
/// its key before then, even across a leader change.
#[test]
fn a_new_cluster_waits_for_the_leases_of_the_previous_one() {
    const LEASE: u8 = 15;
    let mut cluster = Cluster::builder().start();
    let requested = Instant::now();
    let token = Client::new(&cluster).take("key", 0, LEASE);
    cluster.hosts().for_each(|host| cluster.node(host).kill());
    cluster.hosts().for_each(|host| cluster.node(host).start());
    let (done, output) = cluster.try_init(&["--restart-grace", &LEASE.to_string()]);
    assert!(done && output.contains("grants locks in 15 s"), "{output}");

    let expect_grace_period = |cluster: &mut Cluster| {
        for host in cluster.hosts() {
            // Until the node knows the leader, it reports a different reason.
            wait_until("the restart grace period to be reported", TIMEOUT, || {
                let (code, output) = cluster.node(host).admin("/readyz").unwrap();
                assert_eq!(code, 503, "{output}");
                output.contains("for old leases to expire")
            });
            expect_not_active(cluster, host);
        }
    };
    expect_grace_period(&mut cluster);
    let mut leader = None;
    cluster.wait("a leader in the grace period", |statuses| {
        leader = statuses.iter().position(|status| status.as_ref().is_some_and(|it| it.role == "leader"));
        leader.is_some()
    });
    cluster.node(Host(leader.unwrap())).restart();
    cluster.wait_all_voters();
    expect_grace_period(&mut cluster);

    let next = Client::new(&cluster).take("key", 0, 5);
    assert!(
        requested.elapsed() >= Duration::from_secs(LEASE.into()),
        "granted after {:?}",
        requested.elapsed()
    );
    assert!(next > token, "{next} after {token}");
}

/// A process outlives its cluster and joins the next one, whose terms start from zero. Having been the
/// leader of the old cluster, possibly in a higher term, does not prevent it from leading the new one.
#[test]
fn a_survivor_leads_the_next_cluster() {
    for elections in [0, 1] {
        let mut cluster = Cluster::builder().start();
        for _ in 0..elections {
            let leader = cluster.wait_leader();
            cluster.node(leader).restart();
            cluster.wait_all_voters();
        }
        let survivor = cluster.wait_leader();
        let token = Client::new(&cluster).take("key", 0, 250);
        let others: Vec<Host> = cluster.hosts().filter(|&host| host != survivor).collect();
        others.iter().for_each(|&host| cluster.node(host).kill());
        others.iter().for_each(|&host| cluster.node(host).start());
        cluster.wait("the cluster to be declared lost", |statuses| {
            statuses[survivor.0].as_ref().is_some_and(|status| status.role == "over")
        });
        let (done, output) = cluster.try_init(&["--new-identity"]);
        assert!(done, "{output}");
        cluster.wait_all_voters();
        // Restart each leader in turn until the survivor is elected.
        for _ in 0..8 {
            let leader = cluster.wait_leader();
            // The lease from the previous iteration may not have expired yet.
            let next = Client::new(&cluster).take("key", 30, 1);
            assert!(next > token, "{next} after {token}");
            if leader == survivor {
                break;
            }
            cluster.node(leader).restart();
            cluster.wait_all_voters();
        }
    }
}

/// An uninitialized or joining process serves no client.
#[test]
fn an_uninitialized_process_serves_no_client() {
    let mut cluster = Cluster::builder().prepare();
    cluster.node(Host(0)).start();
    expect_not_active(&cluster, Host(0));
    cluster.node(Host(1)).start();
    cluster.node(Host(2)).start();
    // Many discovery attempts and election timeouts, none of which may start a cluster.
    std::thread::sleep(Duration::from_secs(2));
    assert!(cluster.hosts().all(|host| cluster.status(host).unwrap().role == "blank"));
    expect_not_active(&cluster, Host(0));
    cluster.init();
    cluster.wait_leader();
    // A restarted process accepts sessions only after it has joined.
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
                    let replies = read_for(&mut session, Duration::from_millis(300));
                    assert!(!replies.iter().any(is_definite), "{replies:?}");
                    break;
                }
                Err(reply) => assert_eq!(reply, "E(not_active)"),
            }
        }
    });
    cluster.wait_all_voters();
}
