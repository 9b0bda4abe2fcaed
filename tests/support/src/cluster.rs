//! A cluster of real server processes on loopback.

use std::convert::identity;
use std::net::SocketAddr;
use std::path::Path;

use crate::startup::{ClusterDir, member_names};
use crate::{Server, ServerBuilder, Signal, TIMEOUT, free_addr, wait_until};

/// Three or five servers with the admin API enabled, ordered by member name (`a`, `b`, `c`, ...).
#[derive(Debug)]
pub struct Cluster {
    /// `None` for a node that was killed.
    pub nodes: Vec<Option<Server>>,
    /// The settings with which each node restarts.
    pub builders: Vec<ServerBuilder>,
    slots: String,
    dir: ClusterDir,
}

impl Cluster {
    /// Starts uninitialized nodes. If `durable`, each has a data directory.
    #[must_use]
    pub fn blank(nodes: usize, durable: bool) -> Self {
        Self::blank_with(nodes, durable, |_, node| node)
    }

    /// Like [`Cluster::blank`]. `configure` can override the settings of the node at each index.
    #[must_use]
    pub fn blank_with(
        nodes: usize,
        durable: bool,
        configure: impl Fn(usize, ServerBuilder) -> ServerBuilder,
    ) -> Self {
        Self::launch(&Server::builder(), nodes, durable, identity, configure)
    }

    fn launch(
        server: &ServerBuilder,
        nodes: usize,
        durable: bool,
        mut proxy: impl FnMut(SocketAddr) -> SocketAddr,
        configure: impl Fn(usize, ServerBuilder) -> ServerBuilder,
    ) -> Self {
        let dir = ClusterDir::create();
        let (mut members, mut builders) = (Vec::new(), Vec::new());
        for name in member_names(nodes) {
            let (peer, client) = (free_addr(), free_addr());
            let advertised = proxy(peer);
            members.push(format!("{name}={advertised}@{client}"));
            let mut builder = server.clone().listen(client).admin();
            if advertised != peer {
                builder = builder.args(["--peer-listen", &peer.to_string()]);
            }
            builders.push(if durable { builder.data_dir(&dir.join(name)) } else { builder });
        }
        let slots = members.join(",");
        let builders = builders.into_iter().zip(member_names(nodes)).enumerate();
        let builders: Vec<_> =
            builders.map(|(index, (node, name))| configure(index, dir.member(node, &slots, &name))).collect();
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
        Self::start_with(&Server::builder().program(program.map(Path::to_owned)), nodes, durable)
    }

    /// Like [`Cluster::start`], with the longest election timeout, so that a one-second stall does not
    /// depose the leader.
    #[must_use]
    pub fn steady(nodes: usize, durable: bool) -> Self {
        Self::start_with(&Server::builder().args(["--peer-round-trip", "500"]), nodes, durable)
    }

    /// Like [`Cluster::start`], in memory. `proxy` maps each node's peer address to the one that its peers dial.
    #[must_use]
    pub fn behind_proxies(nodes: usize, proxy: impl FnMut(SocketAddr) -> SocketAddr) -> Self {
        Self::launch(&Server::builder(), nodes, false, proxy, |_, node| node).initialized()
    }

    /// Like [`Cluster::start`], with the settings of `server` on every node.
    #[must_use]
    pub fn start_with(server: &ServerBuilder, nodes: usize, durable: bool) -> Self {
        Self::launch(server, nodes, durable, identity, |_, node| node).initialized()
    }

    /// Runs `init`, and waits for a leader.
    #[must_use]
    pub fn initialized(self) -> Self {
        let (success, output) = self.init();
        assert!(success, "init failed: {output}");
        let _ = self.leader();
        self
    }

    /// Runs `init` without a restart grace period. Returns whether it succeeded, and its output.
    #[must_use]
    pub fn init(&self) -> (bool, String) {
        self.dir.init(&self.slots, &[])
    }

    /// Runs a server subcommand with the member list and the peer secret. Returns whether it succeeded,
    /// and its output.
    #[must_use]
    pub fn operate(&self, args: &[&str]) -> (bool, String) {
        self.dir.operate(&self.slots, args)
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

    /// Stops a node gracefully, starts it with changed settings, and waits until it is ready.
    pub fn reconfigure(&mut self, index: usize, change: impl FnOnce(ServerBuilder) -> ServerBuilder) {
        if let Some(mut node) = self.nodes[index].take() {
            node.signal(Signal::TERM);
            assert!(node.wait_exit().success());
        }
        self.builders[index] = change(self.builders[index].clone());
        self.restart(index);
        wait_until("the node is ready", TIMEOUT, || self.node(index).admin_get("/readyz").0 == 200);
    }

    /// The comma-separated client addresses of the running nodes.
    #[must_use]
    pub fn clients(&self) -> String {
        let addrs = self.nodes.iter().flatten().map(|node| node.addr().to_string());
        addrs.collect::<Vec<_>>().join(",")
    }
}
