//! A cluster of real server processes on loopback.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

use crate::{PATIENCE, Server, ServerBuilder, binary, free_addr, wait_until};

/// The peers' secret of a cluster of tests.
pub const PEER_SECRET: &str = "the secret of the peers in tests";

/// Three or five servers, each with an admin address, in the order of their names
/// `a`, `b`, `c`...
#[derive(Debug)]
pub struct Cluster {
    /// `None`: killed.
    pub nodes: Vec<Option<Server>>,
    builders: Vec<ServerBuilder>,
    slots: String,
    folder: TempDir,
}

impl Cluster {
    /// Starts servers that wait to be initialised; `durable`: with a folder each.
    #[must_use]
    pub fn blank(nodes: usize, durable: bool) -> Self {
        Self::blank_of(&Server::builder(), nodes, durable)
    }

    fn blank_of(server: &ServerBuilder, nodes: usize, durable: bool) -> Self {
        let folder = tempfile::tempdir().expect("a folder for the cluster");
        let secret = folder.path().join("peer-secret");
        let mut file = std::fs::File::create(&secret).expect("room for the peer secret");
        file.write_all(PEER_SECRET.as_bytes()).expect("room for the peer secret");
        let addrs = (0..2 * nodes).map(|_| free_addr()).collect::<Vec<_>>();
        let place = |(name, addrs): (char, &[SocketAddr])| format!("{name}={}@{}", addrs[0], addrs[1]);
        let slots = ('a'..).zip(addrs.chunks(2)).map(place).collect::<Vec<_>>().join(",");
        let builders = ('a'..).zip(addrs.chunks(2)).map(|(name, addrs)| {
            let builder = server
                .clone()
                .args(["--cluster", &slots, "--slot", &name.to_string()])
                .arg("--peer-secret-file")
                .arg(&secret)
                .listen(addrs[1])
                .admin();
            if durable { builder.data_dir(&folder.path().join(name.to_string())) } else { builder }
        });
        let builders = builders.collect::<Vec<_>>();
        let nodes = builders.iter().map(|builder| Some(builder.start())).collect();
        Self { nodes, builders, slots, folder }
    }

    /// The same, initialised and with a leader.
    #[must_use]
    pub fn start(nodes: usize, durable: bool) -> Self {
        Self::start_of(None, nodes, durable)
    }

    /// The same with this program, a server of another release; `None`: the one of this workspace.
    #[must_use]
    pub fn start_of(program: Option<&Path>, nodes: usize, durable: bool) -> Self {
        Self::initialised(&Server::builder().program(program.map(Path::to_owned)), nodes, durable)
    }

    /// As [`Cluster::start`], for a test that counts on its leader: one that is held up for a second stays.
    #[must_use]
    pub fn steady(nodes: usize, durable: bool) -> Self {
        Self::initialised(&Server::builder().args(["--peer-round-trip", "500"]), nodes, durable)
    }

    fn initialised(server: &ServerBuilder, nodes: usize, durable: bool) -> Self {
        let cluster = Self::blank_of(server, nodes, durable);
        let (success, said) = cluster.init();
        assert!(success, "init was refused: {said}");
        let _ = cluster.leader();
        cluster
    }

    /// Initialises the cluster, where no client holds a lock of an earlier one; whether that
    /// succeeded, and what was said.
    #[must_use]
    pub fn init(&self) -> (bool, String) {
        self.operate(&["init", "--restart-grace", "0"])
    }

    /// Runs a command of the server with the list of all nodes and the secret;
    /// whether it succeeded, and what it said.
    #[must_use]
    pub fn operate(&self, args: &[&str]) -> (bool, String) {
        let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
        command.args(args).args(["--cluster", &self.slots]);
        command.arg("--peer-secret-file").arg(self.folder.path().join("peer-secret"));
        let output = command.output().expect("a process");
        let said = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&said).into_owned())
    }

    /// The index of the node that grants locks, as soon as there is one.
    #[must_use]
    pub fn leader(&self) -> usize {
        let mut leader = None;
        wait_until("a node grants locks", PATIENCE, || {
            leader = (0..self.nodes.len()).find(|&index| self.says(index, "\"serving\":true"));
            leader.is_some()
        });
        leader.expect("it was waited for")
    }

    /// Whether a node that runs has this in its status.
    #[must_use]
    pub fn says(&self, index: usize, text: &str) -> bool {
        self.nodes[index].as_ref().is_some_and(|node| node.admin_get("/status").1.contains(text))
    }

    /// The list of all nodes, as each was given it.
    #[must_use]
    pub fn slots(&self) -> &str {
        &self.slots
    }

    /// A node that runs.
    #[must_use]
    pub fn node(&self, index: usize) -> &Server {
        self.nodes[index].as_ref().expect("a node that runs")
    }

    /// Kills a node (SIGKILL), if it runs.
    pub fn kill(&mut self, index: usize) {
        if let Some(node) = self.nodes[index].take() {
            node.kill();
        }
    }

    /// Starts a node again.
    pub fn restart(&mut self, index: usize) {
        self.kill(index);
        self.nodes[index] = Some(self.builders[index].start());
    }

    /// Where clients reach the nodes, for a client's list of servers.
    #[must_use]
    pub fn clients(&self) -> String {
        let addrs = self.nodes.iter().flatten().map(|node| node.addr().to_string());
        addrs.collect::<Vec<_>>().join(",")
    }
}
