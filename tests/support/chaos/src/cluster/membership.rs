//! Membership changes. A new node runs on the next host that has none, so the network needs spare hosts.

use ticketing_test_support::wait_until;

use super::{Cluster, ClusterBuilder, TIMEOUT};
use crate::{Host, Network};

impl ClusterBuilder {
    /// Starts a standalone server on host 0, for [`Cluster::convert`].
    pub fn start_standalone_on(&self, network: Network) -> Cluster {
        let mut cluster = self.clone().nodes(1).prepare_on(network);
        cluster.nodes[0].start();
        cluster
    }
}

impl Cluster {
    /// Adds members to the member list and starts their empty nodes. They join after [`Self::resize`].
    pub fn add_members(&mut self, builder: &ClusterBuilder, names: &[&str]) {
        let hosts = (self.nodes.len()..).take(names.len()).map(Host);
        self.members.extend(hosts.clone());
        self.slots.extend(names.iter().map(|&name| name.to_owned()));
        for host in hosts {
            self.nodes.push(builder.node(self, host.0, host));
            self.node(host).start();
        }
    }

    /// Removes members from the member list. Their nodes run until [`Self::resize`].
    pub fn remove_members(&mut self, hosts: &[Host]) {
        self.members.retain(|host| !hosts.contains(host));
    }

    /// Runs `resize` with the member list, against the node on `host`. Returns whether it succeeded, and its
    /// output.
    #[must_use]
    pub fn try_resize(&self, host: Host) -> (bool, String) {
        self.run_admin(host, &["resize", "--cluster", &self.slots()])
    }

    /// Like [`Self::try_resize`], and waits until all nodes agree on the result.
    #[track_caller]
    pub fn resize(&self, host: Host) {
        let (is_done, output) = self.try_resize(host);
        assert!(is_done, "resize failed:\n{output}");
        self.wait_all_voters();
    }

    /// Converts a standalone server into member `a` of a three-node cluster.
    pub fn convert(&mut self, builder: &ClusterBuilder) {
        self.add_members(builder, &["b", "c"]);
        self.nodes[0].stop();
        self.nodes[0] = builder.clone().arg("--from-standalone").node(self, 0, Host(0));
        self.nodes[0].start();
        self.resize(Host(0));
    }

    /// Moves a running member to a new host with `replace`.
    pub fn move_member(&mut self, builder: &ClusterBuilder, host: Host) {
        // Rejected while another member is slow to respond.
        wait_until("replace to be accepted", TIMEOUT, || self.try_replace(host).0);
        self.remove_members(&[host]);
        self.add_members(builder, &[&self.slots[host.0].clone()]);
        self.wait_retired(host);
        self.wait_all_voters();
    }

    /// Waits until a removed or replaced node has exited with 0.
    #[track_caller]
    pub fn wait_retired(&mut self, host: Host) {
        let node = self.node(host);
        wait_until("the node to exit", TIMEOUT, || !node.is_running());
        assert!(node.exit_status().is_some_and(|status| status.success()), "{}", node.server().log());
    }
}
