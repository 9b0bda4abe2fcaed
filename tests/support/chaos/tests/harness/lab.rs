//! Tests of network namespaces and packet filtering.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};

use ticketing_chaos::{Host, Network, Partition};
use ticketing_test_support::{TIMEOUT, wait_until};

struct UdpMesh(Vec<(UdpSocket, SocketAddr)>);

impl UdpMesh {
    fn new(network: &Network, hosts: usize) -> Self {
        let socket = |host| {
            let addr = SocketAddr::new(network.ip(Host(host)), 7000);
            let socket = network.location(Host(host)).within(|| UdpSocket::bind(addr)).unwrap();
            (socket, addr)
        };
        Self((0..hosts).map(socket).collect())
    }

    fn send(&self, from: usize, to: usize) {
        self.0[from].0.send_to(&[u8::try_from(from).unwrap()], self.0[to].1).unwrap();
    }

    /// The senders of the packets that a host receives before a read times out.
    fn received(&self, host: usize, timeout: Duration) -> Vec<u8> {
        let mut from = [0];
        self.0[host].0.set_read_timeout(Some(timeout)).unwrap();
        std::iter::from_fn(|| self.0[host].0.recv(&mut from).ok().map(|_| from[0])).collect()
    }

    /// The connectivity matrix, with one row per sender.
    fn map(&self) -> String {
        let hosts = self.0.len();
        for from in 0..hosts {
            (0..hosts).filter(|&to| to != from).for_each(|to| self.send(from, to));
        }
        let received: Vec<Vec<u8>> =
            (0..hosts).map(|host| self.received(host, Duration::from_millis(300))).collect();
        let cell = |from: usize, to: usize| match received[to].iter().any(|&it| usize::from(it) == from) {
            _ if from == to => '.',
            true => 'x',
            false => '-',
        };
        let row = |from| (0..hosts).map(|to| cell(from, to)).collect::<String>();
        (0..hosts).map(row).collect::<Vec<_>>().join(" ")
    }
}

#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn partitions_block_the_expected_links() {
    let network = Network::namespaces(4);
    let mesh = UdpMesh::new(&network, 4);
    let [a, b, c, d] = [0, 1, 2, 3].map(Host);
    // The first packets may be delayed by ARP resolution.
    wait_until("full connectivity", TIMEOUT, || mesh.map() == ".xxx x.xx xx.x xxx.");
    for (cut, map) in [
        (Partition::one_way(a, c), ".x-x x.xx xx.x xxx."),
        (Partition::isolate(b, &[a, b, c, d]), ".-xx -.-- x-.x x-x."),
        (Partition::bridge(&[a], b, &[c, d]), ".x-- x.xx -x.x -xx."),
        (Partition::none(), ".xxx x.xx xx.x xxx."),
    ] {
        network.cut(&cut);
        assert_eq!(mesh.map(), map, "{cut:?}");
    }
}

#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn packet_loss_is_applied() {
    let network = Network::namespaces(2);
    let mesh = UdpMesh::new(&network, 2);
    wait_until("full connectivity", TIMEOUT, || mesh.map() == ".x x.");
    network.lab().unwrap().apply(&Partition::none(), 30);
    (0..400).for_each(|_| mesh.send(0, 1));
    let received = mesh.received(1, Duration::from_millis(300)).len();
    assert!((200..=360).contains(&received), "{received} of 400");
}

#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn a_bandwidth_limit_is_applied_and_removed() {
    let network = Network::namespaces(2);
    let addr = SocketAddr::new(network.ip(Host(1)), 7001);
    let listener = network.location(Host(1)).within(|| TcpListener::bind(addr)).unwrap();
    let transfer = |bytes: usize| {
        let start = Instant::now();
        let mut from = network.location(Host(0)).within(|| TcpStream::connect(addr)).unwrap();
        let mut to = listener.accept().unwrap().0;
        from.write_all(&vec![0; bytes]).unwrap();
        drop(from);
        assert_eq!(to.read_to_end(&mut Vec::new()).unwrap(), bytes);
        start.elapsed()
    };
    network.lab().unwrap().rate(Host(0), Some(256));
    let took = transfer(64 * 1024);
    assert!(took > Duration::from_secs(1), "{took:?} for two seconds' worth of data");
    network.lab().unwrap().rate(Host(0), None);
    transfer(64 * 1024);
    let netns = network.lab().unwrap().netns(Host(0));
    let qdiscs = Command::new("tc").args(["-n", &netns, "qdisc", "show"]).output().unwrap();
    assert!(
        qdiscs.status.success() && !String::from_utf8_lossy(&qdiscs.stdout).contains("tbf"),
        "{qdiscs:?}"
    );
}

#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn leftovers_of_a_killed_run_are_removed() {
    let first = Network::namespaces(1);
    let own = first.location(Host(0)).netns().unwrap().to_owned();
    // The child stays in /proc until it is reaped. Until then, concurrent tests leave its namespace
    // alone.
    let mut exited = Command::new("true").spawn().unwrap();
    let left = format!("ticketing-lab-{}-0-0", exited.id());
    let ip = |args: &[&str]| assert!(Command::new("ip").args(args).status().unwrap().success(), "{args:?}");
    ip(&["netns", "add", &left]);
    let mut process = Command::new("ip").args(["netns", "exec", &left, "sleep", "1000"]).spawn().unwrap();
    let netns = |name: &str| std::path::Path::new("/run/netns").join(name);
    let process_netns = format!("/proc/{}/ns/net", process.id());
    let inode =
        |path: &std::path::Path| std::os::unix::fs::MetadataExt::ino(&std::fs::metadata(path).unwrap());
    wait_until("the process to enter the namespace", TIMEOUT, || {
        inode(process_netns.as_ref()) == inode(&netns(&left))
    });
    exited.wait().unwrap();

    let second = Network::namespaces(1);
    assert!(!netns(&left).exists());
    wait_until("the process to exit", TIMEOUT, || process.try_wait().unwrap().is_some());
    assert!(netns(&own).exists(), "the namespace of a live process was removed");
    drop(second);
    drop(first);
    assert!(!netns(&own).exists());
}

#[test]
#[ignore = "requires root, iproute2 and nftables"]
fn a_lab_is_unreachable_from_outside() {
    let network = Network::namespaces(2);
    let addr = SocketAddr::new(network.ip(Host(0)), 7002);
    let listener = network.location(Host(0)).within(|| TcpListener::bind(addr)).unwrap();
    listener.set_nonblocking(true).unwrap();
    // Send nothing from the machine's namespace, where the address may belong to a real host. Use a
    // second lab, which has the same addresses.
    let other = Network::namespaces(2);
    let refused = other.location(Host(1)).within(|| TcpStream::connect_timeout(&addr, TIMEOUT));
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::ConnectionRefused);
    assert_eq!(TcpListener::bind(addr).unwrap_err().kind(), ErrorKind::AddrNotAvailable);
    let routes =
        Command::new("ip").args(["route", "show", "root", &format!("{}/24", addr.ip())]).output().unwrap();
    assert!(routes.status.success() && routes.stdout.is_empty(), "{routes:?}");
    assert_eq!(listener.accept().unwrap_err().kind(), ErrorKind::WouldBlock);
    network.location(Host(1)).within(|| TcpStream::connect_timeout(&addr, TIMEOUT)).unwrap();
    wait_until("the connection from inside", TIMEOUT, || listener.accept().is_ok());
}
