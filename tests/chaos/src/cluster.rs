//! A cluster of server processes, a host for each.

use std::ffi::OsString;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde::Deserialize;
use tempfile::TempDir;
use ticketing_test_support::{Raw, Server, binary, wait_until};

use crate::{Host, Load, Network, Node, Proxy, Running, Way, disk};

/// The ports are the same on every host.
const CLIENT: u16 = 5225;
const PEER: u16 = 5235;

/// Where the proxy of a node that is far away listens for its peers.
const DISTANT_PEER: u16 = 5245;

const PEER_SECRET: &str = "the secret of the peers in tests";

/// How long a cluster may take to come up, or to change in the way that is waited for.
const PATIENCE: Duration = Duration::from_secs(30);

/// How a cluster is to be set up.
#[must_use]
#[derive(Clone, Debug)]
pub struct ClusterBuilder {
    nodes: usize,
    durable: bool,
    noted: bool,
    args: Vec<String>,
    env: Vec<(Host, &'static str, OsString)>,
    slow_disks: Vec<(Host, Duration)>,
    apart: Option<Duration>,
    program: Option<PathBuf>,
}

/// What a node says of itself on its admin page.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    /// `leader`, `follower`, `learner`, `blank`...
    pub role: String,
    /// Whether it grants locks.
    pub serving: bool,
    /// The cluster's identity, once it has one.
    pub identity: Option<String>,
    /// Its node id, once it has one.
    pub node: Option<u64>,
    /// The term of its vote.
    pub term: u64,
    /// The node that it takes for the leader.
    pub leader: Option<Member>,
    /// Who has a vote.
    pub voters: Vec<Member>,
    /// Who is about to have one.
    pub learners: Vec<Member>,
    /// How far it has applied the log.
    pub applied: u64,
    /// Of the applied state: equal on all nodes at equal `applied`.
    pub state_hash: String,
    /// Keys that are held.
    pub held: u64,
    /// Milliseconds since it has seen a majority.
    pub out_of_touch_ms: u64,
    /// Memory that the log takes, in bytes.
    pub log_bytes: u64,
}

/// A member of the cluster, as a node names it.
#[derive(Clone, Debug, Deserialize)]
pub struct Member {
    /// Its node id.
    pub node: u64,
    /// The name of its slot.
    pub slot: String,
}

/// The whole admin page.
#[derive(Debug, Deserialize)]
struct Page {
    cluster: Option<Status>,
    waiters: Waiters,
    /// Earlier releases do not report it.
    #[serde(default)]
    degraded: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Waiters {
    waiting: u64,
    /// Nodes of the first release do not say it.
    #[serde(default)]
    in_log: u64,
}

/// Nodes on hosts 0, 1, 2... of a network, and a host for clients.
#[must_use]
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    slots: Vec<String>,
    /// To the node on each host, for its peers; none if they are not apart.
    lines: Vec<Proxy>,
    folder: TempDir,
    network: Network,
}

impl Default for ClusterBuilder {
    fn default() -> Self {
        Self {
            nodes: 3,
            durable: false,
            noted: false,
            args: Vec::new(),
            env: Vec::new(),
            slow_disks: Vec::new(),
            apart: None,
            program: None,
        }
    }
}

impl ClusterBuilder {
    /// How many nodes; 3 by default.
    pub const fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Every node keeps its state in a folder of its own.
    pub const fn durable(mut self) -> Self {
        self.durable = true;
        self
    }

    /// Every node keeps a note of the identity that it was in.
    pub const fn noted(mut self) -> Self {
        self.noted = true;
        self
    }

    /// Lets the nodes bear with a late leader for as long as they can, for tests that need it to stay and
    /// are not about that.
    pub fn patient(self) -> Self {
        self.arg("--peer-round-trip").arg("500")
    }

    /// Adds an argument for every node.
    pub fn arg(mut self, arg: &str) -> Self {
        self.args.push(arg.to_owned());
        self
    }

    /// Sets a variable of the environment for the node on a host.
    pub fn env(mut self, host: Host, name: &'static str, value: impl Into<OsString>) -> Self {
        self.env.push((host, name, value.into()));
        self
    }

    /// Lets every fsync of the nodes on these hosts take so much longer; see
    /// [`slow_disks_are_missing`](crate::slow_disks_are_missing).
    pub fn slow_disks(mut self, hosts: &[Host], by: Duration) -> Self {
        self.slow_disks.extend(hosts.iter().map(|&host| (host, by)));
        self
    }

    /// Lets whatever nodes send to each other arrive so much later, each way.
    pub const fn apart(mut self, one_way: Duration) -> Self {
        self.apart = Some(one_way);
        self
    }

    /// Lets the nodes be servers of another release, until each is [exchanged](Node::exchange).
    pub fn program(mut self, path: PathBuf) -> Self {
        self.program = Some(path);
        self
    }

    /// Starts the nodes, gives the cluster its identity, and waits until it has a leader.
    pub fn start(&self) -> Cluster {
        self.start_on(Network::new(self.nodes + 1))
    }

    /// The same in a [`Lab`](crate::Lab), or nothing where there can be none; then what passes
    /// between two hosts cannot be cut.
    #[must_use]
    pub fn start_in_lab(&self) -> Option<Cluster> {
        let network = Network::new(self.nodes + 1);
        network.lab().is_some().then(|| self.start_on(network))
    }

    /// The same on a network that may have more hosts.
    pub fn start_on(&self, network: Network) -> Cluster {
        let mut cluster = self.prepare_on(network);
        cluster.nodes.iter_mut().for_each(Node::start);
        cluster.init();
        cluster.wait_leader();
        cluster
    }

    /// The nodes, none of which runs yet.
    pub fn prepare(&self) -> Cluster {
        self.prepare_on(Network::new(self.nodes + 1))
    }

    fn prepare_on(&self, network: Network) -> Cluster {
        let folder = tempfile::tempdir().expect("a folder for the cluster");
        let slots: Vec<String> = ('a'..).take(self.nodes).map(String::from).collect();
        let lines = self.apart.map(|one_way| lines(&network, self.nodes, one_way)).unwrap_or_default();
        let mut cluster = Cluster { nodes: Vec::new(), slots, lines, folder, network };
        let mut file = std::fs::File::create(cluster.secret()).expect("room for the peer secret");
        file.write_all(PEER_SECRET.as_bytes()).expect("room for the peer secret");
        for index in 0..self.nodes {
            let node = self.node(&cluster, index, Host(index));
            cluster.nodes.push(node);
        }
        cluster
    }

    /// The node of a slot, on this host.
    fn node(&self, cluster: &Cluster, index: usize, host: Host) -> Node {
        let slot = &cluster.slots[index];
        let ip = cluster.network.ip(host);
        let mut builder = Server::builder()
            .args(["--cluster", &cluster.slots_with(index, host), "--slot", slot])
            .args(["--peer-listen", &SocketAddr::new(ip, PEER).to_string()])
            .arg("--peer-secret-file")
            .arg(cluster.secret())
            .arg("--insecure-no-auth")
            .args(&self.args)
            .program(self.program.clone());
        if self.durable {
            builder = builder.data_dir(&cluster.data_dir(index));
        }
        if self.noted {
            builder = builder.arg("--state-dir").arg(cluster.folder.path().join(format!("{slot}.state")));
        }
        for (_, name, value) in self.env.iter().filter(|(of, ..)| *of == host) {
            builder = builder.env(name, value);
        }
        for (_, by) in self.slow_disks.iter().filter(|(of, _)| *of == host) {
            builder = disk::slow(builder, *by);
        }
        Node::new(cluster.network.place(host), SocketAddr::new(ip, CLIENT), builder)
    }

    /// A node that is to take the slot of another one, from a host of its own.
    #[must_use]
    pub fn successor(&self, cluster: &Cluster, of: Host, host: Host) -> Node {
        self.node(cluster, of.0, host)
    }
}

/// A long line to each node.
fn lines(network: &Network, nodes: usize, one_way: Duration) -> Vec<Proxy> {
    let line = |host| {
        let at = |port| SocketAddr::new(network.ip(host), port);
        let proxy = Proxy::start(at(DISTANT_PEER), at(PEER), &network.place(host));
        proxy.delay(Way::There, one_way, Duration::ZERO);
        proxy.delay(Way::Back, one_way, Duration::ZERO);
        proxy
    };
    (0..nodes).map(Host).map(line).collect()
}

impl Cluster {
    /// Three nodes, or as many as the builder says.
    pub fn builder() -> ClusterBuilder {
        ClusterBuilder::default()
    }

    /// What lies between its hosts.
    #[must_use]
    pub const fn network(&self) -> &Network {
        &self.network
    }

    /// The file with the secret of the peers.
    #[must_use]
    pub fn secret(&self) -> PathBuf {
        self.folder.path().join("peer.secret")
    }

    /// Where a durable node keeps its state.
    #[must_use]
    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.folder.path().join(&self.slots[index])
    }

    /// The value of `--cluster`.
    #[must_use]
    pub fn slots(&self) -> String {
        self.slots_with(usize::MAX, Host(0))
    }

    /// The same, with one of the slots on another host.
    fn slots_with(&self, moved: usize, to: Host) -> String {
        let addresses = |(index, slot): (usize, &String)| {
            let host = if index == moved { to } else { Host(index) };
            let peer = self.lines.get(host.0).map_or_else(|| self.peer_address(host), Proxy::addr);
            format!("{slot}={peer}@{}", self.address(host))
        };
        self.slots.iter().enumerate().map(addresses).collect::<Vec<_>>().join(",")
    }

    /// Gives the cluster its identity, from the host of the first node, and waits until all take part.
    pub fn init(&self) {
        let (done, said) = self.try_init(&[]);
        assert!(done, "init was refused:\n{said}");
        // That is done once a majority has a leader.
        self.wait_whole();
    }

    /// Asks for an identity, with these arguments too; whether there is one now, and what
    /// was said. Unless they say otherwise, no client holds a lock of an earlier one.
    #[must_use]
    pub fn try_init(&self, args: &[&str]) -> (bool, String) {
        let (slots, secret) = (self.slots(), self.secret());
        let mut all = vec!["init", "--cluster", &slots, "--peer-secret-file"];
        all.push(secret.to_str().expect("a path of letters"));
        if !args.contains(&"--restart-grace") {
            all.extend(["--restart-grace", "0"]);
        }
        self.run(Host(0), &[&all[..], args].concat())
    }

    /// Where the node on a host serves its admin pages, for processes on that host.
    #[must_use]
    pub fn admin(&self, of: Host) -> String {
        self.server(of).admin_addr().to_string()
    }

    /// Lets another process take the slot of the node on a host; whether that was
    /// allowed, and what was said.
    #[must_use]
    pub fn try_replace(&self, host: Host) -> (bool, String) {
        self.run(host, &["replace", &self.slots[host.0], "--admin", &self.admin(host)])
    }

    /// Lets all nodes write what the release before cannot read; whether that was allowed, and what was
    /// said.
    #[must_use]
    pub fn finish_upgrade(&self, host: Host) -> (bool, String) {
        self.run(host, &["finish-upgrade", "--admin", &self.admin(host)])
    }

    /// Runs a subcommand of the server on a host; whether it succeeded, and what it said.
    #[must_use]
    pub fn run(&self, host: Host, args: &[&str]) -> (bool, String) {
        self.run_program(host, binary("ticketing-server", "ticketing-server"), args)
    }

    /// Takes locks and gives them back as fast as 64 tasks can, for so many cycles; whether all
    /// was well, and what the benchmark said.
    #[must_use]
    pub fn full_load(&self, cycles: u64) -> (bool, String) {
        let addresses: Vec<String> = self.addresses().iter().map(SocketAddr::to_string).collect();
        let (servers, cycles) = (addresses.join(","), cycles.to_string());
        let args = ["--server", &servers, "--json", "bench", "contended", "--cycles", &cycles];
        self.ticketing(self.client(), &args)
    }

    /// Runs the command line on a host; whether it succeeded, and what it said.
    #[must_use]
    pub fn ticketing(&self, host: Host, args: &[&str]) -> (bool, String) {
        self.run_program(host, binary("ticketing-cli", "ticketing"), args)
    }

    fn run_program(&self, host: Host, program: PathBuf, args: &[&str]) -> (bool, String) {
        let output = self.network.place(host).within(|| {
            let mut command = Command::new(program);
            command.args(args).stdin(Stdio::null()).output()
        });
        let output = output.expect("a process");
        let said = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8_lossy(&said).into_owned())
    }

    /// Where clients find the node on a host.
    #[must_use]
    pub fn address(&self, of: Host) -> SocketAddr {
        SocketAddr::new(self.network.ip(of), CLIENT)
    }

    /// Where peers find the node on a host.
    #[must_use]
    pub fn peer_address(&self, of: Host) -> SocketAddr {
        SocketAddr::new(self.network.ip(of), PEER)
    }

    /// The line over which peers reach the node on a host.
    ///
    /// # Panics
    /// If the nodes are not [apart](ClusterBuilder::apart).
    #[must_use]
    pub fn line_to(&self, host: Host) -> &Proxy {
        &self.lines[host.0]
    }

    /// Where clients find the nodes.
    #[must_use]
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.hosts().map(|host| self.address(host)).collect()
    }

    /// The host that is left to the clients: the one after those of the nodes.
    #[must_use]
    pub fn client(&self) -> Host {
        Host(self.nodes.len())
    }

    /// Does something on the host of the clients, on a thread of its own.
    pub fn as_client<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        self.network.place(self.client()).within(work)
    }

    /// Lets clients loose on their host.
    #[must_use]
    pub fn load(&self, load: &Load) -> Running {
        load.start(&self.network.place(self.client()), &self.addresses(), 0)
    }

    /// A session with the node on a host, from the host of the clients.
    #[must_use]
    #[track_caller]
    pub fn session(&self, with: Host) -> Raw {
        self.try_session(with).unwrap_or_else(|| panic!("{with:?} does not let a client in"))
    }

    /// The same, or `None`: the node does not let it in.
    #[must_use]
    pub fn try_session(&self, with: Host) -> Option<Raw> {
        let addr = self.address(with);
        self.as_client(|| Raw::try_open(addr))
    }

    /// The hosts of the nodes.
    pub fn hosts(&self) -> impl Iterator<Item = Host> + use<> {
        (0..self.nodes.len()).map(Host)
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

    /// What a node says of itself; `None`: it says nothing.
    #[must_use]
    pub fn status(&self, host: Host) -> Option<Status> {
        self.page(host)?.cluster
    }

    /// How many acquires wait at a node; `None`: it says nothing.
    #[must_use]
    pub fn waiting(&self, host: Host) -> Option<u64> {
        Some(self.page(host)?.waiters.waiting)
    }

    /// How many of those who wait at a node have a place in the log; `None`: it says nothing.
    #[must_use]
    pub fn places(&self, host: Host) -> Option<u64> {
        Some(self.page(host)?.waiters.in_log)
    }

    /// How many grants the nodes have counted as lost with their connection.
    #[must_use]
    pub fn lost_grants(&self) -> u64 {
        self.nodes.iter().map(Node::lost_grants).sum()
    }

    /// The HTTP status and body of an admin page of a node; `None`: it does not respond.
    #[must_use]
    pub fn admin_get(&self, host: Host, path: &str) -> Option<(u16, String)> {
        self.nodes[host.0].admin(path)
    }

    /// The degradations that a node reports; empty if it does not respond.
    #[must_use]
    pub fn degraded(&self, host: Host) -> Vec<String> {
        self.page(host).map(|page| page.degraded).unwrap_or_default()
    }

    /// Waits until a node reports this degradation.
    #[track_caller]
    pub fn wait_degraded(&self, host: Host, reason: &str) {
        wait_until(reason, PATIENCE, || self.degraded(host).iter().any(|reported| reported == reason));
    }

    fn page(&self, host: Host) -> Option<Page> {
        let (code, body) = self.nodes[host.0].admin("/status")?;
        assert_eq!(code, 200, "{body}");
        Some(serde_json::from_str(&body).unwrap_or_else(|error| panic!("{error}: {body}")))
    }

    /// The node that serves, in the highest term of those that do.
    #[must_use]
    pub fn leader(&self) -> Option<Host> {
        self.leader_among(|_| true)
    }

    /// Waits until a node leads.
    #[track_caller]
    pub fn wait_leader(&self) -> Host {
        let mut leader = None;
        wait_until("a leader", PATIENCE, || {
            leader = self.leader().filter(|&host| self.is_ready(host));
            leader.is_some()
        });
        leader.expect("a leader")
    }

    /// Waits until a leader serves on another host than this one.
    #[track_caller]
    pub fn wait_leader_but(&self, not: Host) -> Host {
        let mut leader = None;
        wait_until("another leader", PATIENCE, || {
            leader = self.leader_among(|host| host != not).filter(|&host| self.is_ready(host));
            leader.is_some()
        });
        leader.expect("a leader")
    }

    /// A leader says that it serves a moment before it answers clients as one.
    fn is_ready(&self, host: Host) -> bool {
        matches!(self.nodes[host.0].admin("/readyz"), Some((200, _)))
    }

    fn leader_among(&self, wanted: impl Fn(Host) -> bool) -> Option<Host> {
        let leads = |host| self.status(host).filter(|status| status.role == "leader" && status.serving);
        let leaders = self.hosts().filter(|&host| wanted(host));
        leaders.filter_map(|host| Some((leads(host)?.term, host))).max().map(|(_, host)| host)
    }

    /// Waits until the process that runs on each host is the node of its slot, with a vote,
    /// and all of them agree on that.
    #[track_caller]
    pub fn wait_whole(&self) {
        self.wait("a vote for every process", |statuses| {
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

    /// Waits until what the nodes say of themselves is as wanted; `None` stands for a node
    /// that says nothing.
    #[track_caller]
    pub fn wait(&self, what: &str, mut wanted: impl FnMut(&[Option<Status>]) -> bool) {
        wait_until(what, PATIENCE, || {
            let statuses: Vec<_> = self.hosts().map(|host| self.status(host)).collect();
            wanted(&statuses)
        });
    }
}
