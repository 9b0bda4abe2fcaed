//! Name resolution and changes of address.

use std::net::{Ipv4Addr, TcpListener, TcpStream, ToSocketAddrs as _};

use ticketing_kernel::{self as kernel, Host, Lookup};

use crate::support::{SECOND, SERVER, host, on, simulate};

/// Returns the address, and the whole seconds that the lookup took.
fn resolve(host: Host, name: &'static str) -> (Option<String>, u64) {
    let start = kernel::now();
    let found = on(host, move || Some((name, 7000).to_socket_addrs().ok()?.next()?.to_string()));
    (found, (kernel::now() - start) / SECOND)
}

#[test]
fn a_lookup_is_slow_or_fails_for_one_host_and_name() {
    simulate(|| {
        let (affected, other) = (host(1), host(2));
        kernel::set_name("a.test", Ipv4Addr::new(127, 77, 0, 1));
        affected.set_lookup("a.test", Lookup { time: 5 * SECOND, fails: false });
        assert_eq!(resolve(affected, "a.test"), (Some(SERVER.into()), 5));
        affected.set_lookup("a.test", Lookup { time: 10 * SECOND, fails: true });
        assert_eq!(resolve(affected, "a.test"), (None, 10));
        assert_eq!(resolve(affected, "unknown.test"), (None, 0));
        assert_eq!(resolve(other, "a.test"), (Some(SERVER.into()), 0));
    });
}

#[test]
fn hosts_can_swap_addresses() {
    simulate(|| {
        let (old, new) = (host(1), host(2));
        old.set_ip(Ipv4Addr::new(127, 77, 0, 2));
        new.set_ip(Ipv4Addr::new(127, 77, 0, 1));
        assert!(on(old, || TcpListener::bind(SERVER)).is_err());
        let _listener = on(new, || TcpListener::bind(SERVER).unwrap());
        on(old, || TcpStream::connect(SERVER).unwrap());
    });
}
