//! Hosts on loopback addresses, with a proxy on every link.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::{Direction, Host, Location, Partition, Proxy};

/// Loopback addresses, and the proxies between them, which are started on demand.
#[derive(Debug)]
pub struct Loopback {
    /// The second and third octets of all its addresses.
    net: [u8; 2],
    hosts: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Keyed by source host, destination host and destination port.
    proxies: BTreeMap<(Host, Host, u16), Proxy>,
    cut: Partition,
}

impl Loopback {
    /// Creates `hosts` hosts in a /24 derived from the process ID, to avoid concurrent networks.
    #[must_use]
    pub fn new(hosts: usize) -> Self {
        static NETWORKS: AtomicU32 = AtomicU32::new(0);

        let number =
            std::process::id().wrapping_mul(31).wrapping_add(NETWORKS.fetch_add(1, Ordering::Relaxed));
        // Avoid 127.0.0.0/24, which other programs use.
        let [_, _, low, high] = (number % 65_000 + 256).to_be_bytes();
        Self { net: [low, high], hosts, state: Mutex::default() }
    }

    /// The address of a host.
    #[must_use]
    pub fn ip(&self, host: Host) -> IpAddr {
        assert!(host.0 < self.hosts, "no such host");
        self.address(host.0 + 1)
    }

    fn address(&self, last: usize) -> IpAddr {
        let [second, third] = self.net;
        Ipv4Addr::new(127, second, third, u8::try_from(last).expect("fewer than 100 hosts")).into()
    }

    /// The address of the proxy through which `from` reaches this port of `to`.
    #[must_use]
    pub fn route(&self, from: Host, to: Host, port: u16) -> SocketAddr {
        let mut state = self.lock();
        let State { proxies, cut } = &mut *state;
        let proxy = proxies.entry((from, to, port)).or_insert_with(|| {
            let listen = SocketAddr::new(self.address(from.0 + 101), 0);
            Proxy::start(listen, SocketAddr::new(self.ip(to), port), &Location::default())
        });
        apply(cut, from, to, proxy);
        proxy.addr()
    }

    /// Replaces the current partition. Blocked connections stall but stay open.
    pub fn cut(&self, cut: &Partition) {
        let mut state = self.lock();
        state.cut = cut.clone();
        for ((from, to, _), proxy) in &state.proxies {
            apply(cut, *from, *to, proxy);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn apply(cut: &Partition, from: Host, to: Host, proxy: &Proxy) {
    proxy.stall(Direction::Upstream, cut.is_cut(from, to));
    proxy.stall(Direction::Downstream, cut.is_cut(to, from));
}
