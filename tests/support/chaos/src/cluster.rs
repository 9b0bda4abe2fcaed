//! A cluster of server processes, each on its own host.

mod membership;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde::Deserialize;
use ticketing_test_support::startup::{ClusterDir, member_names, run, run_server};
use ticketing_test_support::{Raw, Server, binary, wait_until};

use crate::{Host, Load, Network, Node, Proxy, Running};

/// The ports are the same on every host.
const CLIENT: u16 = 5225;
const PEER: u16 = 5235;

/// The port of the proxy that delays a node's peer traffic.
const PEER_PROXY: u16 = 5245;

/// The timeout for cluster startup and for every awaited state change.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The configuration of a cluster.
#[must_use]
#[derive(Clone, Debug)]
pub struct ClusterBuilder {
    nodes: usize,
    durable: bool,
    state_dir: bool,
    host_names: bool,
    args: Vec<String>,
    env: Vec<(Host, &'static str, OsString)>,
    peer_delay: Option<Duration>,
    program: Option<PathBuf>,
    under: &'static [&'static str],
    client_secret_file: Option<PathBuf>,
}

/// The `cluster` object of a node's `/status` response.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    /// `leader`, `follower`, `learner`, `blank`, etc.
    pub role: String,
    /// Whether the node grants locks.
    pub serving: bool,
    /// The cluster ID, once the cluster is initialized.
    pub identity: Option<String>,
    /// The node ID, once one is assigned.
    pub node: Option<u64>,
    /// The node's current term.
    pub term: u64,
    /// The leader, as known to this node.
    pub leader: Option<Member>,
    /// The voting members.
    pub voters: Vec<Member>,
    /// The members that are catching up before they become voters.
    pub learners: Vec<Member>,
    /// The last applied log index.
    pub applied: u64,
    /// A hash of the applied state. Nodes with equal `applied` have equal hashes.
    pub state_hash: String,
    /// The number of held locks.
    pub held: u64,
    /// Milliseconds since the last contact with a quorum.
    pub out_of_touch_ms: u64,
    /// The memory used by the log, in bytes.
    pub log_bytes: u64,
}

/// A cluster member, as reported in `/status`.
#[derive(Clone, Debug, Deserialize)]
pub struct Member {
    /// The node ID.
    pub node: u64,
    /// The member name.
    pub slot: String,
}

/// The `/status` response.
#[derive(Debug, Deserialize)]
struct StatusResponse {
    cluster: Option<Status>,
    waiters: Waiters,
    /// Earlier releases do not report it.
    #[serde(default)]
    degraded: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Waiters {
    waiting: u64,
    /// The first release does not report it.
    #[serde(default)]
    in_log: u64,
}

/// Nodes on hosts 0, 1, 2, ... of a network, plus one host for clients.
#[must_use]
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    /// The member name of each node.
    slots: Vec<String>,
    /// The hosts in the member list.
    members: Vec<Host>,
    client: Host,
    /// Whether the member list has host names instead of IP addresses.
    host_names: bool,
    /// The proxy in front of each node's peer port. Empty unless a peer delay is configured.
    peer_proxies: Vec<Proxy>,
    client_secret_file: Option<PathBuf>,
    dir: ClusterDir,
    network: Network,
}

impl Default for ClusterBuilder {
    fn default() -> Self {
        Self {
            nodes: 3,
            durable: false,
            state_dir: false,
            host_names: false,
            args: Vec::new(),
            env: Vec::new(),
            peer_delay: None,
            program: None,
            under: &[],
            client_secret_file: None,
        }
    }
}

impl ClusterBuilder {
    /// Sets the number of nodes. The default is 3.
    pub const fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Gives every node a data directory.
    pub const fn durable(mut self) -> Self {
        self.durable = true;
        self
    }

    /// Gives every node a `--state-dir`, in which it records its cluster ID.
    pub const fn state_dir(mut self) -> Self {
        self.state_dir = true;
        self
    }

    /// Lists the members by [`Host::name`]. The caller must make these names resolve.
    pub const fn host_names(mut self) -> Self {
        self.host_names = true;
        self
    }

    /// Selects the longest election timeout (1.8 to 2.4 s), for tests that need the leader to stay in
    /// office.
    pub fn stable_leader(self) -> Self {
        self.arg("--peer-round-trip").arg("500")
    }

    /// Makes every node authenticate clients with the secrets in this file.
    pub fn client_secret_file(mut self, path: PathBuf) -> Self {
        self.client_secret_file = Some(path);
        self
    }

    /// Adds an argument for every node.
    pub fn arg(mut self, arg: &str) -> Self {
        self.args.push(arg.to_owned());
        self
    }

    /// Sets an environment variable for the node on `host`.
    pub fn env(mut self, host: Host, name: &'static str, value: impl Into<OsString>) -> Self {
        self.env.push((host, name, value.into()));
        self
    }

    /// Routes peer traffic through proxies that simulate this [distance](Proxy::distance).
    pub const fn peer_delay(mut self, one_way: Duration) -> Self {
        self.peer_delay = Some(one_way);
        self
    }

    /// Runs the server of another release on each node, until [`Node::restart_with`] replaces it.
    pub fn program(mut self, path: PathBuf) -> Self {
        self.program = Some(path);
        self
    }

    /// Runs each node under a wrapper command, which must preserve the process ID.
    pub const fn under(mut self, words: &'static [&'static str]) -> Self {
        self.under = words;
        self
    }

    /// Starts the nodes, initializes the cluster and waits for a leader.
    pub fn start(&self) -> Cluster {
        self.start_on(Network::new(self.nodes + 1))
    }

    /// Like [`Self::start`], but always in a [`Lab`](crate::Lab), so that the network can be partitioned.
    ///
    /// # Panics
    /// If a lab is unavailable.
    pub fn start_in_lab(&self) -> Cluster {
        self.start_on(Network::namespaces(self.nodes + 1))
    }

    /// Like [`Self::start`], on a network that may have additional hosts.
    pub fn start_on(&self, network: Network) -> Cluster {
        let mut cluster = self.prepare_on(network);
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.init();
        cluster.wait_leader();
        cluster
    }

    /// Like [`Self::start`], but runs the `init` of another release.
    pub fn start_with_init_of(&self, program: &Path) -> Cluster {
        let mut cluster = self.prepare();
        cluster.nodes.iter_mut().for_each(Node::start);
        let mut init = Command::new(program);
        init.args(["init", "--restart-grace", "0", "--cluster", &cluster.slots()]);
        init.arg("--peer-secret-file").arg(cluster.secret());
        let (done, output) = cluster.network.location(Host(0)).within(|| run(&mut init));
        assert!(done, "init failed:\n{output}");
        cluster.wait_all_voters();
        cluster.wait_leader();
        cluster
    }

    /// Configures the nodes without starting them.
    pub fn prepare(&self) -> Cluster {
        self.prepare_on(Network::new(self.nodes + 1))
    }

    /// Like [`Self::prepare`], on this network.
    pub fn prepare_on(&self, network: Network) -> Cluster {
        let dir = ClusterDir::create();
        let slots = member_names(self.nodes).collect();
        let peer_proxies =
            self.peer_delay.map(|one_way| peer_proxies(&network, self.nodes, one_way)).unwrap_or_default();
        let (members, client) = ((0..self.nodes).map(Host).collect(), Host(self.nodes));
        let mut cluster = Cluster {
            nodes: Vec::new(),
            slots,
            members,
            client,
            host_names: self.host_names,
            client_secret_file: self.client_secret_file.clone(),
            peer_proxies,
            dir,
            network,
        };
        for index in 0..self.nodes {
            let node = self.node(&cluster, index, Host(index));
            cluster.nodes.push(node);
        }
        cluster
    }

    /// Configures the node for member `index` on `host`.
    fn node(&self, cluster: &Cluster, index: usize, host: Host) -> Node {
        let slot = &cluster.slots[index];
        let ip = cluster.network.ip(host);
        let mut builder = Server::builder().program(self.program.clone()).under(self.under);
        if cluster.members.len() > 1 {
            builder = cluster
                .dir
                .member(builder, &cluster.slots_with(index, host), slot)
                .args(["--peer-listen", &SocketAddr::new(ip, PEER).to_string()])
                .args(&self.args);
        }
        builder = match &self.client_secret_file {
            Some(path) => builder.secret_file(path),
            None => builder.arg("--insecure-no-auth"),
        };
        if self.durable {
            builder = builder.data_dir(&cluster.data_dir(index));
        }
        if self.state_dir {
            builder = builder.arg("--state-dir").arg(cluster.dir.join(format!("{slot}.state")));
        }
        for (_, name, value) in self.env.iter().filter(|(of, ..)| *of == host) {
            builder = builder.env(name, value);
        }
        Node::new(cluster.network.location(host), SocketAddr::new(ip, CLIENT), builder)
    }

    /// Configures a node on `host` to replace the member that runs on `of`.
    #[must_use]
    pub fn successor(&self, cluster: &Cluster, of: Host, host: Host) -> Node {
        self.node(cluster, of.0, host)
    }
}

/// Starts a delaying proxy in front of each node's peer port.
fn peer_proxies(network: &Network, nodes: usize, one_way: Duration) -> Vec<Proxy> {
    let start_proxy = |host| {
        let at = |port| SocketAddr::new(network.ip(host), port);
        let proxy = Proxy::start(at(PEER_PROXY), at(PEER), &network.location(host));
        proxy.distance(one_way);
        proxy
    };
    (0..nodes).map(Host).map(start_proxy).collect()
}

impl Cluster {
    /// A builder for a cluster of three nodes by default.
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder::default()
    }

    /// The network between the hosts.
    #[must_use]
    pub const fn network(&self) -> &Network {
        &self.network
    }

    /// The path of the peer secret file.
    #[must_use]
    pub fn secret(&self) -> PathBuf {
        self.dir.secret()
    }

    /// The data directory of a durable node.
    #[must_use]
    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.dir.join(format!("node-{index}"))
    }

    /// The value of `--cluster`.
    #[must_use]
    pub fn slots(&self) -> String {
        self.slots_with(usize::MAX, Host(0))
    }

    /// The value of `--cluster`, with member `moved` on host `to`.
    fn slots_with(&self, moved: usize, to: Host) -> String {
        let addresses = |Host(index)| {
            let slot = &self.slots[index];
            let host = if index == moved { to } else { Host(index) };
            let peer = self.peer_proxies.get(host.0).map_or_else(|| self.peer_address(host), Proxy::addr);
            if self.host_names {
                format!("{slot}={name}:{}@{name}:{CLIENT}", peer.port(), name = host.name())
            } else {
                format!("{slot}={peer}@{}", self.address(host))
            }
        };
        self.hosts().map(addresses).collect::<Vec<_>>().join(",")
    }

    /// Runs `init` on the first host and waits until every node is a voter.
    pub fn init(&self) {
        let (done, output) = self.try_init(&[]);
        assert!(done, "init failed:\n{output}");
        // `init` returns as soon as a quorum has elected a leader.
        self.wait_all_voters();
    }

    /// Runs `init` with additional arguments, and returns whether it succeeded and its output. The
    /// restart grace period is 0 unless `args` sets it.
    #[must_use]
    pub fn try_init(&self, args: &[&str]) -> (bool, String) {
        let slots = self.slots();
        self.network.location(Host(0)).within(|| self.dir.init(&slots, args))
    }

    /// The admin address of a node, which is reachable only from its own host.
    #[must_use]
    pub fn admin(&self, of: Host) -> String {
        self.server(of).admin_addr().to_string()
    }

    /// Runs `replace` for the member on `host`. Returns whether it succeeded, and its output.
    #[must_use]
    pub fn try_replace(&self, host: Host) -> (bool, String) {
        self.run_admin(host, &["replace", &self.slots[host.0]])
    }

    /// Like [`Self::run`], against the admin API of that node, and with the client secret if the cluster has one.
    #[must_use]
    pub fn run_admin(&self, host: Host, args: &[&str]) -> (bool, String) {
        let mut flags = vec![format!("--admin={}", self.admin(host))];
        flags.extend(
            self.client_secret_file.iter().map(|it| format!("--client-secret-file={}", it.display())),
        );
        self.run(host, &args.iter().copied().chain(flags.iter().map(String::as_str)).collect::<Vec<_>>())
    }

    /// Runs a server subcommand on `host`. Returns whether it succeeded, and its output.
    #[must_use]
    pub fn run(&self, host: Host, args: &[&str]) -> (bool, String) {
        self.network.location(host).within(|| run_server(args))
    }

    /// Runs the contended benchmark (64 tasks) for `cycles` acquire/release cycles. Returns whether it
    /// succeeded, and its output.
    #[must_use]
    pub fn full_load(&self, cycles: u64) -> (bool, String) {
        let addresses: Vec<String> = self.addresses().iter().map(SocketAddr::to_string).collect();
        let (servers, cycles) = (addresses.join(","), cycles.to_string());
        let args = ["--server", &servers, "--json", "bench", "contended", "--cycles", &cycles];
        self.ticketing(self.client(), &args)
    }

    /// Runs the CLI on `host`. Returns whether it succeeded, and its output.
    #[must_use]
    pub fn ticketing(&self, host: Host, args: &[&str]) -> (bool, String) {
        let program = binary("ticketing-cli", "ticketing");
        self.network.location(host).within(|| run(Command::new(program).args(args)))
    }

    /// The client address of the node on a host.
    #[must_use]
    pub fn address(&self, of: Host) -> SocketAddr {
        SocketAddr::new(self.network.ip(of), CLIENT)
    }

    /// The peer address of the node on a host.
    #[must_use]
    pub fn peer_address(&self, of: Host) -> SocketAddr {
        SocketAddr::new(self.network.ip(of), PEER)
    }

    /// The proxy through which peers reach the node on a host.
    ///
    /// # Panics
    /// If no [peer delay](ClusterBuilder::peer_delay) is configured.
    #[must_use]
    pub fn proxy_to(&self, host: Host) -> &Proxy {
        &self.peer_proxies[host.0]
    }

    /// The client addresses of all nodes.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.hosts().map(|host| self.address(host)).collect()
    }

    /// The client host, which follows the hosts of the initial nodes.
    #[must_use]
    pub const fn client(&self) -> Host {
        self.client
    }

    /// Runs `work` on a new thread on the client host.
    pub fn as_client<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.network.location(self.client()).within(work)
    }

    /// Starts a workload on the client host.
    #[must_use]
    pub fn load(&self, load: &Load) -> Running {
        load.start(&self.network.location(self.client()), &self.addresses(), 0)
    }

    /// Opens a session from the client host to a node.
    #[must_use]
    #[track_caller]
    pub fn session(&self, with: Host) -> Raw {
        self.try_session(with).unwrap_or_else(|| panic!("{with:?} rejected the session"))
    }

    /// Like [`Self::session`], but returns `None` if the node rejects the session.
    #[must_use]
    pub fn try_session(&self, with: Host) -> Option<Raw> {
        let addr = self.address(with);
        self.as_client(|| Raw::try_open(addr))
    }

    /// The hosts in the member list.
    pub fn hosts(&self) -> impl Iterator<Item = Host> + use<> {
        self.members.clone().into_iter()
    }

    /// The node on a host.
    #[must_use]
    pub fn node(&mut self, host: Host) -> &mut Node {
        &mut self.nodes[host.0]
    }

    /// The process on a host.
    #[must_use]
    pub fn server(&self, host: Host) -> &Server {
        self.nodes[host.0].server()
    }

    /// The status of a node, or `None` if it does not respond.
    #[must_use]
    pub fn status(&self, host: Host) -> Option<Status> {
        self.status_response(host)?.cluster
    }

    /// The number of waiters at a node, or `None` if it does not respond.
    #[must_use]
    pub fn waiting(&self, host: Host) -> Option<u64> {
        Some(self.status_response(host)?.waiters.waiting)
    }

    /// The number of a node's waiters that are replicated, or `None` if it does not respond.
    #[must_use]
    pub fn replicated_waiters(&self, host: Host) -> Option<u64> {
        Some(self.status_response(host)?.waiters.in_log)
    }

    /// The totals of [`Node::lost_and_expired`] over all nodes.
    #[must_use]
    pub fn lost_and_expired(&self) -> (u64, u64) {
        self.nodes
            .iter()
            .map(Node::lost_and_expired)
            .fold((0, 0), |sum, node| (sum.0 + node.0, sum.1 + node.1))
    }

    /// The HTTP status and body of an admin response, or `None` if the node does not respond.
    #[must_use]
    pub fn admin_get(&self, host: Host, path: &str) -> Option<(u16, String)> {
        self.nodes[host.0].admin(path)
    }

    /// The degradations that a node reports; empty if it does not respond.
    #[must_use]
    pub fn degraded(&self, host: Host) -> Vec<String> {
        self.status_response(host).map(|status_response| status_response.degraded).unwrap_or_default()
    }

    /// Waits until a node reports this degradation.
    #[track_caller]
    pub fn wait_degraded(&self, host: Host, reason: &str) {
        wait_until(reason, TIMEOUT, || self.degraded(host).iter().any(|reported| reported == reason));
    }

    fn status_response(&self, host: Host) -> Option<StatusResponse> {
        let (code, body) = self.nodes[host.0].admin("/status")?;
        assert_eq!(code, 200, "{body}");
        Some(serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}")))
    }

    /// The serving leader with the highest term.
    #[must_use]
    pub fn leader(&self) -> Option<Host> {
        self.leader_among(|_| true)
    }

    /// Waits for a ready leader.
    #[track_caller]
    pub fn wait_leader(&self) -> Host {
        let mut leader = None;
        wait_until("a leader", TIMEOUT, || {
            leader = self.leader().filter(|&host| self.is_ready(host));
            leader.is_some()
        });
        leader.expect("a leader")
    }

    /// Waits for a ready leader on a host other than `not`.
    #[track_caller]
    pub fn wait_leader_other_than(&self, not: Host) -> Host {
        let mut leader = None;
        wait_until("another leader", TIMEOUT, || {
            leader = self.leader_among(|host| host != not).filter(|&host| self.is_ready(host));
            leader.is_some()
        });
        leader.expect("a leader")
    }

    /// A leader reports `serving` shortly before it accepts client requests.
    fn is_ready(&self, host: Host) -> bool {
        matches!(self.nodes[host.0].admin("/readyz"), Some((200, _)))
    }

    fn leader_among(&self, wanted: impl Fn(Host) -> bool) -> Option<Host> {
        let serving_status =
            |host| self.status(host).filter(|status| status.role == "leader" && status.serving);
        let leaders = self.hosts().filter(|&host| wanted(host));
        leaders.filter_map(|host| Some((serving_status(host)?.term, host))).max().map(|(_, host)| host)
    }

    /// Waits until every running process is a voter and all nodes agree on the membership.
    #[track_caller]
    pub fn wait_all_voters(&self) {
        self.wait("every node to be a voter", |statuses| {
            let nodes: Option<Vec<u64>> = statuses.iter().map(|status| status.as_ref()?.node).collect();
            let Some(mut nodes) = nodes else { return false };
            nodes.sort_unstable();
            statuses.iter().flatten().all(|status| {
                let mut voters: Vec<u64> = status.voters.iter().map(|voter| voter.node).collect();
                voters.sort_unstable();
                voters == nodes && status.learners.is_empty() && status.leader.is_some()
            })
        });
    }

    /// Waits until the statuses of the nodes satisfy `wanted`. A node that does not respond has the
    /// status `None`.
    #[track_caller]
    pub fn wait(&self, what: &str, mut wanted: impl FnMut(&[Option<Status>]) -> bool) {
        wait_until(what, TIMEOUT, || {
            let statuses: Vec<_> = self.hosts().map(|host| self.status(host)).collect();
            wanted(&statuses)
        });
    }
}
