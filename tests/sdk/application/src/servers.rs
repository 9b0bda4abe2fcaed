//! The cluster, and the operator's actions on it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write as _;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::process::Pid;
use serde_json::Value;
use ticketing::blocking::TicketBroker;
use ticketing_chaos::{Cluster, ClusterBuilder, Host, Network};
use ticketing_test_support::{Raw, TIMEOUT, wait_until};

use crate::record::{Grant, KEYS};

const SERVER_SECRETS: &str = "server.secret";
const CLIENT_SECRET: &str = "client.secret";

/// Five members, and new hosts for three of them.
const HOSTS: usize = 8;

/// The only node that the soak test restarts, and its member name.
const RESTARTED: (Host, &str) = (Host(2), "c");

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topology {
    Standalone,
    Cluster,
    /// A cluster in which two nodes never restart.
    Soak,
}

pub(crate) struct Servers {
    topology: Topology,
    cluster: Cluster,
    builder: ClusterBuilder,
    directory: PathBuf,
    rotations: usize,
}

impl Servers {
    pub(crate) fn start(directory: &Path, topology: Topology) -> Self {
        for file in [SERVER_SECRETS, CLIENT_SECRET] {
            fs::write(directory.join(file), secret(0)).unwrap();
        }
        let builder =
            Cluster::builder().durable().stable_leader().client_secret_file(directory.join(SERVER_SECRETS));
        let network = Network::loopback(HOSTS);
        let cluster = match topology {
            Topology::Standalone => builder.start_standalone_on(network),
            Topology::Cluster => builder.start_on(network),
            // With their default sizes, the log and the history would still be filling at the end.
            Topology::Soak => {
                builder.clone().arg("--log-memory=262144").arg("--history=200").start_on(network)
            }
        };
        Self { topology, cluster, builder, directory: directory.to_owned(), rotations: 0 }
    }

    pub(crate) fn change(&mut self, change: fn(&mut Cluster, &ClusterBuilder)) {
        let before = self.cluster.hosts();
        change(&mut self.cluster, &self.builder);
        before.filter(|&old| self.cluster.hosts().all(|host| host != old)).for_each(|old| self.save_log(old));
    }

    /// The fencing domains that the members report.
    pub(crate) fn domains(&self) -> BTreeSet<String> {
        let domain = |host| self.cluster.status(host)?.identity;
        let mut domains = None;
        wait_until("every member's domain", TIMEOUT, || {
            domains = self.cluster.hosts().map(domain).collect();
            domains.is_some()
        });
        domains.unwrap()
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.cluster.addresses()
    }

    pub(crate) fn client_secret_file(&self) -> PathBuf {
        self.directory.join(CLIENT_SECRET)
    }

    /// The token of each committed grant, with a lower bound on its expiry.
    pub(crate) fn leases(&self) -> BTreeMap<u64, Instant> {
        KEYS.into_iter().flat_map(|key| self.leases_of(key)).collect()
    }

    /// A lower bound on the expiry of a grant, if the leader lists it.
    pub(crate) fn expiry(&self, grant: &Grant) -> Option<Instant> {
        self.leases_of(&grant.key).remove(&grant.token)
    }

    fn leases_of(&self, key: &str) -> BTreeMap<u64, Instant> {
        let now = Instant::now();
        let lease = |holder: &Value| {
            let left = Duration::from_secs_f64(holder["lease_left_seconds"].as_f64()?);
            Some((holder["token"].as_str().unwrap().parse().unwrap(), now + left))
        };
        self.lock(key)["holders"].as_array().into_iter().flatten().filter_map(lease).collect()
    }

    /// The holders, then the waiters in order. An owner identifies one acquire.
    pub(crate) fn owners(&self, key: &str) -> Vec<Value> {
        let lock = self.lock(key);
        let entries = ["holders", "queue"].iter().filter_map(|list| lock[list].as_array()).flatten();
        entries.map(|entry| entry["owner"].clone()).collect()
    }

    /// Whether every waiter has a connection to the leader.
    pub(crate) fn is_queue_attached(&self, key: &str) -> bool {
        self.lock(key)["queue"].as_array().into_iter().flatten().all(|waiter| waiter["client"].is_string())
    }

    /// A linearizable read. Null if the key is free.
    fn lock(&self, key: &str) -> Value {
        let mut response = None;
        wait_until("the leader to show a lock", TIMEOUT, || {
            let mut all = self
                .cluster
                .hosts()
                .filter_map(|host| self.cluster.admin_get(host, &format!("/locks/{key}")));
            response = all.find(|(status, _)| matches!(status, 200 | 404));
            response.is_some()
        });
        response.filter(|(status, _)| *status == 200).map_or(Value::Null, |(_, body)| body.parse().unwrap())
    }

    /// Releases a grant by its token, from another client.
    pub(crate) fn release(&self, Grant { key, token, .. }: &Grant) {
        let addresses = self.addresses().into_iter().map(|address| address.to_string());
        let client = TicketBroker::builder().addresses(addresses).secret_file(self.client_secret_file());
        client.build().unwrap().release(key, *token).expect("the release by token");
    }

    pub(crate) fn force_release(&self, Grant { key, token, .. }: &Grant) {
        let admin: Vec<_> = self.cluster.hosts().map(|host| self.cluster.admin(host)).collect();
        let command =
            format!("release {key} --token {token} --force --reason test --admin {}", admin.join(","));
        let secret = format!("--secret-file={}", self.client_secret_file().display());
        let args: Vec<_> = command.split(' ').chain([secret.as_str()]).collect();
        let (is_done, output) = self.cluster.ticketing(Host(0), &args);
        assert!(is_done || !self.leases_of(key).contains_key(token), "the forced release failed: {output}");
    }

    /// The names and processes of the nodes that never restart.
    pub(crate) fn survivors(&self) -> impl Iterator<Item = (String, Pid)> {
        let hosts = self.cluster.hosts().filter(|&host| !self.may_restart(host));
        hosts.map(|host| (name(host), self.cluster.server(host).pid()))
    }

    /// Opens and closes one session for each ID on the nodes that never restart, as short-lived clients do.
    pub(crate) fn open_and_close_sessions(&self, ids: Range<usize>) {
        let secret = secret(self.rotations);
        for id in ids {
            let fields = format!(";ext=1;own={id:08x};name=job-{id}");
            for host in self.cluster.hosts().filter(|&host| !self.may_restart(host)) {
                let session =
                    Raw::try_open_with(self.cluster.address(host), secret.trim().as_bytes(), &fields);
                // A reset does not occupy the port afterwards.
                session.expect("a session").reset();
            }
        }
    }

    pub(crate) fn data_directories(&self) -> impl Iterator<Item = (String, PathBuf)> {
        self.cluster.hosts().map(|host| (name(host), self.cluster.data_dir(host.0)))
    }

    fn may_restart(&self, host: Host) -> bool {
        self.topology != Topology::Soak || host == RESTARTED.0
    }

    /// Transfers leadership if the leader must not restart. Returns the leader.
    fn restartable_leader(&self) -> Host {
        let mut leader = self.cluster.wait_leader();
        wait_until("the transfer of leadership", TIMEOUT, || {
            if !self.may_restart(leader) {
                let _ = self.cluster.run_admin(leader, &["transfer", RESTARTED.1]);
                leader = self.cluster.wait_leader();
            }
            self.may_restart(leader)
        });
        leader
    }

    pub(crate) fn crash_leader(&mut self) {
        let leader = self.restartable_leader();
        self.save_log(leader);
        self.cluster.node(leader).kill();
        self.cluster.wait_leader();
        self.cluster.node(leader).start();
        self.cluster.wait_all_voters();
    }

    pub(crate) fn rolling_restart(&mut self) {
        self.restartable_leader();
        for host in self.cluster.hosts() {
            if !self.may_restart(host) {
                continue;
            }
            self.save_log(host);
            self.cluster.node(host).restart_with(None);
            self.cluster.wait_all_voters();
            self.cluster.wait_leader();
        }
    }

    /// Follows the runbook in docs/operations/tls.md.
    pub(crate) fn rotate_secret(&mut self) {
        let (old, new) = (secret(self.rotations), secret(self.rotations + 1));
        self.rotations += 1;
        self.reload(&(old + &new));
        fs::write(self.client_secret_file(), &new).unwrap();
        let of_host = |host| self.cluster.server(host).metric(r#"ticketing_errors_total{reason="revoked"}"#);
        let revoked = || self.cluster.hosts().filter_map(of_host).sum::<f64>();
        let before = revoked();
        self.reload(&new);
        wait_until("a server to close the sessions of the old secret", TIMEOUT, || revoked() > before);
    }

    fn reload(&self, secrets: &str) {
        fs::write(self.directory.join(SERVER_SECRETS), secrets).unwrap();
        self.cluster.hosts().for_each(|host| self.cluster.server(host).reload());
    }

    fn save_log(&self, host: Host) {
        let path = self.directory.join(format!("node-{}.log", host.0));
        let file = File::options().create(true).append(true).open(path);
        // The logs are only for diagnosis.
        let _ = file.and_then(|mut file| writeln!(file, "{}", self.cluster.server(host).log()));
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for host in self.cluster.hosts() {
            if self.cluster.node(host).is_running() {
                self.save_log(host);
            }
        }
    }
}

fn name(host: Host) -> String {
    format!("server-{}", host.0)
}

fn secret(number: usize) -> String {
    format!("client-s3cret-of-the-test-{number}\n")
}
