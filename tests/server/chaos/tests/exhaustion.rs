//! Nodes with default settings and few descriptors or little memory, under overload.
//!
//! Memory is limited with rlimits, which need no privileges and are stricter than a cgroup of the same size.

mod overload;

use std::net::TcpStream;
use std::path::Path;

use ticketing_chaos::{Cluster, ClusterBuilder, Host};
use ticketing_test_support::{Raw, Reply, Server, binary, wait_until, wire};

use self::overload::{churn, connect_all, fill, pipeline_without_reading, stall_admin};
use super::{TIMEOUT, wait_converged};

/// The arguments of `ulimit`.
type Limit = [&'static str; 2];

const DESCRIPTORS: Limit = ["-n", "256"];
const ADDRESS_SPACE: Limit = ["-v", "131072"];
const DATA: Limit = ["-d", "131072"];

/// More than fits in memory with the other state, unless the log is compacted earlier than by default.
const LOG_BYTES: u64 = 32 << 20;

fn limited(builder: ClusterBuilder, [option, value]: Limit) -> Cluster {
    let wrapper = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/exhaustion/limited.sh");
    let server = binary("ticketing-server", "ticketing-server");
    let builder = (0..3).map(Host).fold(builder, |builder, host| {
        builder.env(host, "SERVER", &server).env(host, "LIMIT_OPTION", option).env(host, "LIMIT_VALUE", value)
    });
    builder.stable_leader().program(wrapper).start()
}

#[track_caller]
fn assert_running(cluster: &mut Cluster) {
    for host in cluster.hosts() {
        let node = cluster.node(host);
        assert!(node.is_running(), "{host:?} has exited:\n{}", node.server().log());
    }
}

fn grants(session: Option<Raw>) -> bool {
    session.is_some_and(|mut session| {
        session.try_send(wire::acquire("recovered", 1, 5, 1)).is_ok()
            && matches!(session.read_within(TIMEOUT), Some(Reply::Granted { .. }))
    })
}

#[track_caller]
fn assert_recovers(cluster: &mut Cluster) {
    assert_running(cluster);
    wait_until("a grant after the overload", 2 * TIMEOUT, || {
        grants(cluster.leader().and_then(|leader| cluster.try_session(leader)))
    });
    cluster.wait_all_voters();
    wait_converged(cluster);
    assert_running(cluster);
}

#[test]
fn idle_connections_leave_descriptors_for_storage_peers_and_admin() {
    let mut cluster = limited(Cluster::builder().durable(), DESCRIPTORS);
    let leader = cluster.wait_leader();
    let mut session = cluster.session(leader);
    let mut idle = Vec::new();
    for host in cluster.hosts() {
        let (client, peer) = (cluster.address(host), cluster.peer_address(host));
        let admin = cluster.server(host).admin_addr();
        cluster.network().location(host).within(|| {
            let sessions = connect_all(client);
            Raw::connect(client).expect_error("too_many_connections");
            let silent = [client, peer, admin].into_iter().flat_map(|port| [port; 100]);
            idle.push((sessions, silent.map(|port| TcpStream::connect(port).unwrap()).collect::<Vec<_>>()));
        });
    }
    // More than one WAL file holds.
    let churned = churn(&mut session, 10 << 20);
    assert_running(&mut cluster);
    churned.expect("the leader stopped serving");

    let follower = cluster.hosts().find(|&host| host != leader).unwrap();
    cluster.node(follower).restart();
    wait_converged(&cluster);
    for host in cluster.hosts() {
        let log = cluster.server(host).log();
        assert!(!log.contains("open files") && !log.contains("cannot accept connections"), "{log}");
    }
    drop(idle);
    assert_recovers(&mut cluster);
}

/// Reaches every limit at once, then makes a follower take over that state and the old leader rejoin.
fn survives_overload(builder: &ClusterBuilder, limit: Limit) {
    let mut cluster = limited(builder.clone(), limit);
    let leader = cluster.wait_leader();
    let address = cluster.address(leader);
    let waiters = cluster.as_client(|| fill(address, LOG_BYTES));
    assert_running(&mut cluster);
    let waiters = waiters.expect("the leader stopped serving");

    let addresses = cluster.addresses();
    let unread = cluster.as_client(|| pipeline_without_reading(&addresses));
    assert_running(&mut cluster);
    let admin = cluster.server(leader).admin_addr();
    let stalled = cluster.network().location(leader).within(|| stall_admin(admin));
    assert_running(&mut cluster);

    cluster.node(leader).restart();
    cluster.wait_all_voters();
    drop((waiters, unread, stalled));
    assert_recovers(&mut cluster);
}

#[test]
fn an_in_memory_cluster_survives_overload_in_128_mib_of_data() {
    survives_overload(&Cluster::builder(), DATA);
}

#[test]
fn a_durable_cluster_survives_overload_in_128_mib_of_address_space() {
    survives_overload(&Cluster::builder().durable(), ADDRESS_SPACE);
}

#[test]
fn a_standalone_server_survives_overload_in_128_mib() {
    let data = tempfile::tempdir().unwrap();
    let builders =
        [(Server::builder(), DATA, 0), (Server::builder().data_dir(data.path()), ADDRESS_SPACE, LOG_BYTES)];
    for (builder, [option, value], log_bytes) in builders {
        let script = format!("ulimit {option} {value} && exec \"$0\" \"$@\"");
        let builder = builder.admin().under(&["sh", "-c", &script]);
        let mut server = builder.start();
        let waiters = fill(server.addr(), log_bytes);
        assert!(waiters.is_some(), "{}", server.log());
        let load = (waiters, pipeline_without_reading(&[server.addr()]), stall_admin(server.admin_addr()));
        assert!(server.is_running(), "{}", server.log());
        drop(load);
        wait_until("a grant after the overload", 2 * TIMEOUT, || grants(Raw::try_open(server.addr())));
        server.kill();
        assert!(builder.start().is_running());
    }
}
