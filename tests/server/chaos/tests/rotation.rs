//! Every secret and certificate of a cluster is rotated without downtime.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ticketing::blocking::TicketBroker;
use ticketing::{ErrorKind, HoldOptions, TlsOptions};
use ticketing_test_support::{Authority, Cluster, PEER_SECRET, Raw, Server, ServerBuilder, wait_until};

use super::TIMEOUT;

/// The credentials of every node at one step of the rotation.
#[derive(Clone, Copy)]
struct Step<'a> {
    client_secrets: &'a str,
    peer_secrets: &'a str,
    /// The CA that signs the client-facing and peer certificates.
    signer: &'a Authority,
    /// The CAs that peers trust.
    roots: &'a [&'a Authority],
}

fn write(files: &Path, step: Step<'_>) {
    let identity = step.signer.issue("node", &["127.0.0.1"]);
    let roots = step.roots.iter().map(|root| fs::read_to_string(root.root_file()).unwrap());
    for (name, text) in [
        ("client-secret", step.client_secrets.to_owned()),
        ("peer-secret", step.peer_secrets.to_owned()),
        ("cert.pem", fs::read_to_string(&identity.certificate).unwrap()),
        ("key.pem", fs::read_to_string(&identity.key).unwrap()),
        ("ca.pem", roots.collect()),
    ] {
        fs::write(files.join(name), text).unwrap();
    }
}

/// The flags that name files in a node's credential directory.
fn flags(files: &Path, names: [(&str, &str); 3]) -> [String; 3] {
    names.map(|(flag, name)| format!("--{flag}={}", files.join(name).display()))
}

fn is_ready(node: &Server) -> bool {
    node.admin_get("/readyz").0 == 200
}

/// Restarts a node without state, so that it must authenticate with its peers again.
fn restart(cluster: &mut Cluster, index: usize) {
    cluster.restart(index);
    wait_until("the node to rejoin", TIMEOUT, || is_ready(cluster.node(index)));
}

/// Acquires and releases until `done` is set. Requests may be delayed, but authentication must never
/// fail.
fn work(servers: &str, secret: &str, roots: &Path, done: &AtomicBool, cycles: &AtomicU64) {
    let tls = TlsOptions::default().with_ca_file(roots);
    let broker = TicketBroker::builder().address(servers).secret(secret).tls(tls).build().unwrap();
    while !done.load(Ordering::SeqCst) {
        match broker.acquire("k", Duration::from_secs(5), Duration::from_secs(2)) {
            Ok(ticket) => {
                let _ = ticket.release();
                cycles.fetch_add(1, Ordering::SeqCst);
            }
            Err(error) => assert!(
                !matches!(error.kind(), ErrorKind::Auth | ErrorKind::Tls),
                "a client was locked out: {error:?}"
            ),
        }
    }
    broker.close();
}

#[test]
fn all_secrets_and_certificates_rotate_without_locking_out_a_client() {
    const OLD: &str = "the-old-s3cret-of-many-bytes";
    const NEW: &str = "the-new-s3cret-of-many-bytes";
    let (old, new) = (Authority::new(), Authority::new());
    let both = [&old, &new];
    let first = Step { client_secrets: OLD, peer_secrets: PEER_SECRET, signer: &old, roots: &[&old] };
    let steps = [
        Step {
            client_secrets: &format!("{OLD}\n{NEW}\n"),
            peer_secrets: &format!("{PEER_SECRET}\nthe-new-s3cret-of-peers\n"),
            roots: &both,
            ..first
        },
        Step {
            client_secrets: &format!("{OLD}\n{NEW}\n"),
            peer_secrets: &format!("{PEER_SECRET}\nthe-new-s3cret-of-peers\n"),
            signer: &new,
            roots: &both,
        },
        Step { client_secrets: NEW, peer_secrets: "the-new-s3cret-of-peers", signer: &new, roots: &[&new] },
    ];

    let dir = tempfile::tempdir().unwrap();
    let files = |index: usize| dir.path().join(index.to_string());
    let client = [("client-secret-file", "client-secret"), ("tls-cert", "cert.pem"), ("tls-key", "key.pem")];
    let peer = [("peer-tls-ca", "ca.pem"), ("peer-tls-cert", "cert.pem"), ("peer-tls-key", "key.pem")];
    let mut cluster = Cluster::blank_with(3, false, |index, node| {
        let files = files(index);
        fs::create_dir(&files).unwrap();
        write(&files, first);
        node.peer_secret_file(files.join("peer-secret")).args(flags(&files, client)).args(flags(&files, peer))
    });
    let [ca, cert, key] = flags(&files(0), peer);
    let (is_done, output) = cluster.operate(&["init", "--restart-grace", "0", &ca, &cert, &key]);
    assert!(is_done, "{output}");
    wait_until("all nodes to be ready", TIMEOUT, || cluster.nodes.iter().flatten().all(is_ready));

    let roots = dir.path().join("both.pem");
    fs::write(&roots, both.map(|root| fs::read_to_string(root.root_file()).unwrap()).concat()).unwrap();
    let clients = cluster.clients();
    let done = [AtomicBool::new(false), AtomicBool::new(false)];
    let cycles = [AtomicU64::new(0), AtomicU64::new(0)];
    let served = |client: usize| {
        let before = cycles[client].load(Ordering::SeqCst);
        wait_until("clients are served", TIMEOUT, || cycles[client].load(Ordering::SeqCst) > before + 10);
    };
    thread::scope(|scope| {
        // Stops the clients even if this thread panics.
        let _end = StopOnDrop(&done);
        let mut early = Some(scope.spawn(|| work(&clients, OLD, &roots, &done[0], &cycles[0])));
        served(0);
        for (number, step) in steps.into_iter().enumerate() {
            if number == 1 {
                scope.spawn(|| work(&clients, NEW, &roots, &done[1], &cycles[1]));
            }
            if let Some(early) = early.take_if(|_| number == 2) {
                done[0].store(true, Ordering::SeqCst);
                early.join().unwrap();
            }
            for index in 0..3 {
                write(&files(index), step);
                cluster.node(index).reload();
                // Restart in the middle of a step, while the nodes have different credentials.
                if index == 1 {
                    restart(&mut cluster, number);
                }
                served(usize::from(number > 0));
            }
        }
        wait_until("all are ready", TIMEOUT, || cluster.nodes.iter().flatten().all(is_ready));
        (0..3).for_each(|index| restart(&mut cluster, index));
        served(1);
    });
}

/// Follows "Leaked secret" in docs/operations/production.md. In each pause, the leader is first in the minority, and
/// the nodes compare their secrets several times.
#[test]
#[ignore = "slow: waits 45 s between the nodes"]
fn the_leak_procedure_loses_no_hold_and_never_readmits_the_secret() {
    const LEAKED: &str = "the-leaked-client-secret";
    const FRESH: &str = "a-fresh-client-secret";
    const PAUSE: Duration = Duration::from_secs(45);
    let dir = tempfile::tempdir().unwrap();
    let (file, of_application) =
        (|index: usize| dir.path().join(index.to_string()), dir.path().join("application"));
    let cluster = Cluster::blank_with(3, true, |index, node| {
        fs::write(file(index), LEAKED).unwrap();
        node.secret_file(&file(index)).args(["--peer-round-trip", "500"])
    });
    let cluster = cluster.initialized();
    fs::write(&of_application, LEAKED).unwrap();
    let client = || TicketBroker::builder().address(cluster.clients());
    let application = client().secret_file(&of_application).build().unwrap();
    let thief = client().secret(LEAKED).build().unwrap();
    let steal = || thief.acquire("stolen", Duration::from_secs(1), Duration::from_secs(1));
    wait_until("the leaked secret works", TIMEOUT, || steal().is_ok());
    let leader = cluster.leader();
    let order = [leader, (leader + 1) % 3, (leader + 2) % 3];
    // The followers have more sessions than the leader, which would favor a transfer to them.
    let open = |index| Raw::open_with(cluster.node(index).addr(), LEAKED.as_bytes(), false);
    let mut sessions = [1, 8, 8]
        .into_iter()
        .zip(order)
        .map(|(count, index)| (index, (0..count).map(|_| open(index)).collect::<Vec<_>>()))
        .collect::<Vec<_>>();

    let held =
        application.hold_with("job", HoldOptions::default().with_lease(Duration::from_secs(15)), |block| {
            fs::write(&of_application, FRESH).unwrap();
            for (index, sessions) in &mut sessions {
                fs::write(file(*index), FRESH).unwrap();
                cluster.node(*index).reload();
                sessions.iter_mut().for_each(|session| session.expect_error("revoked"));
                let until = Instant::now() + if *index == order[2] { PAUSE / 3 } else { PAUSE };
                while Instant::now() < until {
                    assert!(steal().is_err(), "the leaked secret has acquired a lock");
                    assert_eq!(cluster.leader(), leader);
                    application.hold("short", drop).unwrap();
                    assert!(!block.should_stop());
                    thread::sleep(Duration::from_millis(500));
                }
            }
        });
    held.unwrap();
}

/// Removing the old peer secret closes every connection between the nodes.
#[test]
fn a_rotation_of_the_peer_secret_causes_no_election() {
    const FRESH: &str = "a-fresh-s3cret-of-the-peers";
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("peer-secret");
    fs::write(&file, PEER_SECRET).unwrap();
    let node =
        |_, node: ServerBuilder| node.peer_secret_file(file.clone()).args(["--peer-round-trip", "500"]);
    let cluster = Cluster::blank_with(3, false, node).initialized();
    wait_until("all nodes to be ready", TIMEOUT, || cluster.nodes.iter().flatten().all(is_ready));
    let broker = TicketBroker::builder().address(cluster.clients()).build().unwrap();
    let (leader, term) = (cluster.leader(), cluster.node(0).metric("ticketing_term"));
    for secrets in [&format!("{PEER_SECRET}\n{FRESH}"), FRESH] {
        fs::write(&file, secrets).unwrap();
        for offset in 1..=3 {
            cluster.node((leader + offset) % 3).reload();
            broker.hold("k", drop).unwrap();
        }
    }
    cluster.node((leader + 1) % 3).wait_log("a reload has removed its peer secret");
    assert_eq!((cluster.leader(), cluster.node(0).metric("ticketing_term")), (leader, term));
}

struct StopOnDrop<'a>(&'a [AtomicBool]);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|done| done.store(true, Ordering::SeqCst));
    }
}
