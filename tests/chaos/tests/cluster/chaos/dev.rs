//! A cluster to try things out: nothing of it outlives the process that runs it.

use std::io::{BufRead as _, BufReader};
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::net::{AddressFamily, SocketType, bind, socket};
use rustix::process::{Pid, kill_process};
use ticketing_test_support::{Signal, binary, wait_until};

use super::PATIENCE;

/// A running `ticketing-server dev`, and the processes and admin addresses of its nodes.
struct Dev {
    parent: Child,
    nodes: Vec<String>,
    admin: Vec<SocketAddr>,
}

impl Dev {
    fn command(folder: &Path) -> Command {
        let mut command = Command::new(binary("ticketing-server", "ticketing-server"));
        command.args(["dev", "--nodes", "3", "--dir"]).arg(folder).stdin(Stdio::null());
        command
    }

    fn start(folder: &Path) -> Self {
        let mut parent = Self::command(folder).stdout(Stdio::piped()).spawn().unwrap();
        let (mut nodes, mut admin) = (Vec::new(), Vec::new());
        let mut lines = BufReader::new(parent.stdout.take().unwrap()).lines();
        while let Some(Ok(line)) = lines.next().filter(|_| nodes.len() < 3) {
            if let Some((addresses, process)) = line.split_once("  process ") {
                nodes.push(process.to_owned());
                admin.push(addresses.rsplit(' ').next().unwrap().parse().unwrap());
            }
        }
        assert_eq!(nodes.len(), 3, "it did not start: {:?}", parent.try_wait());
        Self { parent, nodes, admin }
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.parent), signal).unwrap();
    }

    /// Whether a node still runs: one that has ended is gone, or nobody has asked for its status.
    fn has_nodes(&self) -> bool {
        let runs = |process: &String| {
            let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
            stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with('Z'))
        };
        self.nodes.iter().any(runs)
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // Its nodes end with it.
        let _ = self.parent.kill();
        let _ = self.parent.wait();
    }
}

#[test]
fn a_cluster_to_try_ends_with_whoever_runs_it() {
    for signal in [Signal::KILL, Signal::HUP, Signal::TERM] {
        let folder = tempfile::tempdir().unwrap();
        let mut dev = Dev::start(folder.path());
        assert!(dev.has_nodes());
        dev.signal(signal);
        dev.parent.wait().unwrap();
        wait_until("the end of the nodes", PATIENCE, || !dev.has_nodes());
    }
}

#[test]
fn two_clusters_to_try_do_not_share_a_folder() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    let secret = std::fs::read(folder.path().join("peer-secret")).unwrap();
    let second = Dev::command(folder.path()).output().unwrap();
    let said = String::from_utf8_lossy(&second.stderr);
    assert!(!second.status.success() && said.contains("name another folder"), "{said}");
    assert_eq!(std::fs::read(folder.path().join("peer-secret")).unwrap(), secret);
    assert!(dev.has_nodes());
}

#[test]
fn the_port_of_a_dead_node_is_kept_for_it() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    // So that it starts nobody again.
    dev.signal(Signal::STOP);
    for (node, admin) in dev.nodes.iter().zip(&dev.admin) {
        kill_process(Pid::from_raw(node.parse().unwrap()).unwrap(), Signal::KILL).unwrap();
        wait_until("a server can listen there", PATIENCE, || TcpListener::bind(admin).is_ok());
        let other = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
        assert_eq!(bind(&other, admin), Err(rustix::io::Errno::ADDRINUSE));
    }
}
