//! Ports that stay free until a test needs them.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};

use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{AddressFamily, SocketType, bind, socket, sockopt};

/// Above these are the ports of the conformance suite's servers, and then those that Linux gives to
/// whoever asks for any: also to the outgoing connections of everything that runs beside a test.
const FIRST: u16 = 10_000;
const COUNT: u16 = 20_000 - FIRST;

/// An address on 127.0.0.1 where nothing listens, and where a test can start or restart
/// something later: the system gives its port to nobody who does not ask for it.
#[must_use]
pub fn free_addr() -> SocketAddr {
    // Each process begins elsewhere, as tests run side by side.
    static NEXT: LazyLock<AtomicU16> =
        LazyLock::new(|| AtomicU16::new(u16::try_from(RandomState::new().hash_one(0) % 65_536).unwrap_or(0)));
    let mut candidates = (0..COUNT).map(|_| {
        let port = FIRST + NEXT.fetch_add(1, Ordering::Relaxed) % COUNT;
        SocketAddr::from(([127, 0, 0, 1], port))
    });
    candidates.find(is_free).expect("a free port")
}

/// Finds that out without listening: a child that another thread is starting has a copy of every
/// socket until it runs its program, and the copy of a listener would keep the port.
fn is_free(addr: &SocketAddr) -> bool {
    let probe = socket(AddressFamily::INET, SocketType::STREAM, None).expect("a socket");
    fcntl_setfd(&probe, FdFlags::CLOEXEC).expect("a flag of a descriptor");
    sockopt::set_socket_reuseaddr(&probe, true).expect("a socket option");
    bind(&probe, addr).is_ok()
}
