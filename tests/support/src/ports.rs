//! Allocates ports that stay free until a test binds them.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{AddressFamily, SocketType, bind, socket, sockopt};

/// The range lies below the ports of the conformance servers and below Linux's ephemeral range, which
/// also supplies the outgoing connections of concurrent processes.
const FIRST: u16 = 10_000;
const COUNT: u16 = 20_000 - FIRST;

/// An unused address on 127.0.0.1 on which a test can later start or restart a server. The kernel never
/// assigns its port as an ephemeral port.
#[must_use]
pub fn free_addr() -> SocketAddr {
    // Tests run concurrently, so each process starts at a random port.
    static NEXT: LazyLock<AtomicU16> =
        LazyLock::new(|| AtomicU16::new(u16::try_from(RandomState::new().hash_one(0) % 65_536).unwrap_or(0)));
    let mut candidates = (0..COUNT).map(|_| {
        let port = FIRST + NEXT.fetch_add(1, Ordering::Relaxed) % COUNT;
        SocketAddr::from(([127, 0, 0, 1], port))
    });
    candidates.find(is_free).expect("a free port")
}

/// Probes without listening. A child that another thread is spawning holds a copy of every socket until
/// it calls exec, and a copied listener would keep the port occupied.
fn is_free(addr: &SocketAddr) -> bool {
    let probe = socket(AddressFamily::INET, SocketType::STREAM, None).expect("a socket");
    fcntl_setfd(&probe, FdFlags::CLOEXEC).expect("set FD_CLOEXEC");
    sockopt::set_socket_reuseaddr(&probe, true).expect("a socket option");
    bind(&probe, addr).is_ok()
}
