//! Allocates ports that stay free until a test binds them.

use std::collections::VecDeque;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher as _;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};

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
    candidates.find(|addr| is_free(addr) && reserve(addr)).expect("a free port")
}

/// Keeps other test processes from picking the port while no server listens on it, by holding the UDP port
/// with the same number. Only the most recent reservations are kept, to bound the number of descriptors.
fn reserve(addr: &SocketAddr) -> bool {
    const MAX_RESERVATIONS: usize = 128;
    static RESERVED: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());

    let Ok(socket) = UdpSocket::bind(addr) else { return false };
    let mut reserved = RESERVED.lock().unwrap_or_else(PoisonError::into_inner);
    reserved.push_front(socket);
    reserved.truncate(MAX_RESERVATIONS);
    true
}

/// Probes without listening. A child that another thread is spawning holds a copy of every socket until
/// it calls exec, and a copied listener would keep the port occupied.
fn is_free(addr: &SocketAddr) -> bool {
    let probe = socket(AddressFamily::INET, SocketType::STREAM, None).expect("a socket");
    fcntl_setfd(&probe, FdFlags::CLOEXEC).expect("set FD_CLOEXEC");
    sockopt::set_socket_reuseaddr(&probe, true).expect("a socket option");
    bind(&probe, addr).is_ok()
}
