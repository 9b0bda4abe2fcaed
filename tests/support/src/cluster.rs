//! A cluster of real server processes on loopback.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::{Server, ServerBuilder, TIMEOUT, binary, free_addr, wait_until};

/// The peer secret of every test cluster.
pub const PEER_SECRET: &str = "the secret of the peers in tests";

/// Three or five servers with the admin API enabled, ordered by member name (`a`, `b`, `c`, ...).
#[derive(Debug)]
pub struct Cluster {
    /// `None` for a node that was killed.
    pub nodes: Vec<Option<Server>>,
    builders: Vec<ServerBuilder>,
    slots: String,
    dir: TempDir,
}

impl Cluster {
    /// Starts uninitialized nodes. If `durable`, each has a data directory.
    #[must_use]
    pub fn blank(nodes: usize, durable: bool) -> Self {
        Self::uninitialized_with(&Server::builder(), nodes, durable)
    }

    fn uninitialized_with(server: &ServerBuilder, nodes: usize, durable: bool) -> Self {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let secret = dir.path().join("peer-secret");
        let mut file = std::fs::File::create(&secret).expect("create the peer secret file");
        file.write_all(PEER_SECRET.as_bytes()).expect("write the peer secret");
        let addrs = (0..2 * nodes).map(|_| free_addr()).collect::<Vec<_>>();
        let member = |(name, addrs): (char, &[SocketAddr])| format!("{name}={}@{}", addrs[0], addrs[1]);
        let slots = ('a'..).zip(addrs.chunks(2)).map(member).collect::<Vec<_>>().join(",");
        let builders = ('a'..).zip(addrs.chunks(2)).map(|(name, addrs)| {
            let builder = server
                .clone()
                .args(["--cluster", &slots, "--slot", &name.to_string()])
                .arg("--peer-secret-file")
                .arg(&secret)
                .listen(addrs[1])
                .admin();
            if durable { builder.data_dir(&dir.path().join(name.to_string())) } else { builder }
        });
        let builders = builders.collect::<Vec<_>>();
        let nodes = builders.iter().map(|builder| Some(builder.start())).collect();
        Self { nodes, builders, slots, dir }
    }

    /// Starts and initializes a cluster, and waits for a leader.
    #[must_use]
    pub fn start(nodes: usize, durable: bool) -> Self {
        Self::start_of(None, nodes, durable)
    }

    /// Like [`Cluster::start`], with the server of another release. `None` selects this workspace's
    /// server.
    #[must_use]
    pub fn start_of(program: Option<&Path>, nodes: usize, durable: bool) -> Self {
        Self::initialized_with(&Server::builder().program(program.map(Path::to_owned)), nodes, durable)
    }

    /// Like [`Cluster::start`], with the longest election timeout, so that a one-second stall does not
    /// depose the leader.
    #[must_use]
    pub fn steady(nodes: usize, durable: bool) -> Self {
        Self::initialized_with(&Server::builder().args(["--peer-round-trip", "500"]), nodes, durable)
    }

    fn initialized_with(server: &ServerBuilder, nodes: usize, durable: bool) -> Self {
        let cluster = Self::uninitialized_with(server, nodes, durable);
        let (success, output) = cluster.init();
        assert!(success, "init failed: {output}");
        let _ = cluster.leader();
        cluster
    }

    /// Runs `init` without a restart grace period. Returns whether it succeeded, and its output.
    #[must_use]
    pub fn init(&self) -> (bool, String) {
        self.operate(&["init", "--restart-grace", "0"])
    }

    /// Runs a server subcommand with the member list and the peer secret. Returns whether it succeeded,
    /// and its output.
    #[must_use]
    pub fn operate(&self, args: &[&str]) -> (bool, String) {
        let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
        command.args(args).args(["--cluster", &self.slots]);
        command.arg("--peer-secret-file").arg(self.dir.path().join("peer-secret"));
        let output = command.output().expect("run the server command");
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&text).into_owned())
    }

    /// Waits for a serving leader and returns its index.
    #[must_use]
    pub fn leader(&self) -> usize {
        let mut leader = None;
        wait_until("a serving leader", TIMEOUT, || {
            leader = (0..self.nodes.len()).find(|&index| self.status_contains(index, "\"serving\":true"));
            leader.is_some()
        });
        leader.expect("a leader")
    }

    /// Whether the node is running and its `/status` response contains `text`.
    #[must_use]
    pub fn status_contains(&self, index: usize, text: &str) -> bool {
        self.nodes[index].as_ref().is_some_and(|node| node.admin_get("/status").1.contains(text))
    }

    /// The value of `--cluster`.
    #[must_use]
    pub fn slots(&self) -> &str {
        &self.slots
    }

    /// The node at `index`, which must be running.
    #[must_use]
    pub fn node(&self, index: usize) -> &Server {
        self.nodes[index].as_ref().expect("a running node")
    }

    /// Kills a node with SIGKILL if it is running.
    pub fn kill(&mut self, index: usize) {
        if let Some(node) = self.nodes[index].take() {
            node.kill();
        }
    }

    /// Kills a node if it is running, and starts it again.
    pub fn restart(&mut self, index: usize) {
        self.kill(index);
        self.nodes[index] = Some(self.builders[index].start());
    }

    /// The comma-separated client addresses of the running nodes.
    #[must_use]
    pub fn clients(&self) -> String {
        let addrs = self.nodes.iter().flatten().map(|node| node.addr().to_string());
        addrs.collect::<Vec<_>>().join(",")
    }
}
