//! Every secret and certificate of a cluster is rotated without downtime.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use ticketing::blocking::TicketBroker;
use ticketing::{ErrorKind, TlsOptions};
use ticketing_test_support::{Authority, Server, ServerBuilder, Signal, binary, free_addr, wait_until};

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

/// A node with its own credential files.
struct Node {
    files: PathBuf,
    builder: ServerBuilder,
    server: Server,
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

impl Node {
    fn start(files: &Path, addrs: &[SocketAddr], slots: &str, slot: &str) -> Self {
        let file = |name: &str| files.join(name).display().to_string();
        let (cert, key) = (file("cert.pem"), file("key.pem"));
        let builder = Server::builder().listen(addrs[1]).admin().args(
            [
                ["--cluster", slots],
                ["--slot", slot],
                ["--client-secret-file", &file("client-secret")],
                ["--peer-secret-file", &file("peer-secret")],
                ["--tls-cert", &cert],
                ["--tls-key", &key],
                ["--peer-tls-cert", &cert],
                ["--peer-tls-key", &key],
                ["--peer-tls-ca", &file("ca.pem")],
            ]
            .concat(),
        );
        Self { files: files.to_owned(), server: builder.start(), builder }
    }

    fn is_ready(&self) -> bool {
        self.server.admin_get("/readyz").0 == 200
    }

    /// Writes the step's credentials and reloads them with SIGHUP.
    fn reload(&self, step: Step<'_>) {
        write(&self.files, step);
        let reloads = || self.server.log().matches("reloaded").count();
        let before = reloads();
        self.server.signal(Signal::HUP);
        wait_until("the reload", TIMEOUT, || reloads() > before);
    }

    /// Restarts the node without state, so that it must authenticate with its peers again.
    fn restart(&mut self) {
        self.server.signal(Signal::KILL);
        self.server.wait_exit();
        self.server = self.builder.start();
        wait_until("the node to rejoin", TIMEOUT, || self.is_ready());
    }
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
    const OLD: &str = "the old secret of many bytes";
    const NEW: &str = "the new secret of many bytes";
    let (old, new) = (Authority::new(), Authority::new());
    let both = [&old, &new];
    let first =
        Step { client_secrets: OLD, peer_secrets: "the old secret of peers", signer: &old, roots: &[&old] };
    let steps = [
        Step {
            client_secrets: &format!("{OLD}\n{NEW}\n"),
            peer_secrets: "the old secret of peers\nthe new secret of peers\n",
            roots: &both,
            ..first
        },
        Step {
            client_secrets: &format!("{OLD}\n{NEW}\n"),
            peer_secrets: "the old secret of peers\nthe new secret of peers\n",
            signer: &new,
            roots: &both,
        },
        Step { client_secrets: NEW, peer_secrets: "the new secret of peers", signer: &new, roots: &[&new] },
    ];

    let dir = tempfile::tempdir().unwrap();
    let addrs = (0..6).map(|_| free_addr()).collect::<Vec<_>>();
    let names = ["a", "b", "c"];
    let slots = names.iter().zip(addrs.chunks(2)).map(|(name, at)| format!("{name}={}@{}", at[0], at[1]));
    let slots = slots.collect::<Vec<_>>().join(",");
    let mut nodes = names.iter().zip(addrs.chunks(2)).map(|(name, addrs)| {
        let files = dir.path().join(name);
        fs::create_dir(&files).unwrap();
        write(&files, first);
        Node::start(&files, addrs, &slots, name)
    });
    let mut nodes = nodes.by_ref().collect::<Vec<_>>();
    let file = |name: &str| nodes[0].files.join(name);
    let init = Command::new(binary("ticketing-server", "ticketing-server"))
        .args(["init", "--restart-grace", "0", "--cluster", &slots])
        .args([
            Path::new("--peer-secret-file"),
            &file("peer-secret"),
            Path::new("--peer-tls-ca"),
            &file("ca.pem"),
        ])
        .args([
            Path::new("--peer-tls-cert"),
            &file("cert.pem"),
            Path::new("--peer-tls-key"),
            &file("key.pem"),
        ])
        .output()
        .unwrap();
    assert!(init.status.success(), "{}", String::from_utf8_lossy(&init.stderr));
    wait_until("all nodes to be ready", TIMEOUT, || nodes.iter().all(Node::is_ready));

    let roots = dir.path().join("both.pem");
    fs::write(&roots, both.map(|root| fs::read_to_string(root.root_file()).unwrap()).concat()).unwrap();
    let clients = addrs.chunks(2).map(|at| at[1].to_string()).collect::<Vec<_>>().join(", ");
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
            for index in 0..nodes.len() {
                nodes[index].reload(step);
                // Restart in the middle of a step, while the nodes have different credentials.
                if index == 1 {
                    let restarted = number % nodes.len();
                    nodes[restarted].restart();
                }
                served(usize::from(number > 0));
            }
        }
        wait_until("all are ready", TIMEOUT, || nodes.iter().all(Node::is_ready));
        nodes.iter_mut().for_each(Node::restart);
        served(1);
    });
}

struct StopOnDrop<'a>(&'a [AtomicBool]);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.iter().for_each(|done| done.store(true, Ordering::SeqCst));
    }
}
