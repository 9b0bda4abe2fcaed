//! The addresses and host names of the nodes. They exist only in the simulated kernel.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

pub(crate) const CLIENT_PORT: u16 = 5225;
pub(crate) const PEER_PORT: u16 = 5235;
pub(crate) const ADMIN_PORT: u16 = 9225;

/// The name of a load balancer. A script selects its backend by repointing the name.
pub(crate) const BALANCER: &str = "balancer.test";

static USES_NAMES: AtomicBool = AtomicBool::new(false);
/// The machines that no longer have their first address.
static MOVED: Mutex<BTreeMap<u8, Ipv4Addr>> = Mutex::new(BTreeMap::new());

pub(crate) fn ip(slot: u8) -> Ipv4Addr {
    let moved = MOVED.lock().unwrap_or_else(PoisonError::into_inner).get(&slot).copied();
    moved.unwrap_or(Ipv4Addr::new(127, 77, 1, slot + 1))
}

pub(crate) fn set_ip(slot: u8, ip: Ipv4Addr) {
    MOVED.lock().unwrap_or_else(PoisonError::into_inner).insert(slot, ip);
}

pub(crate) fn address(slot: u8, port: u16) -> SocketAddr {
    (ip(slot), port).into()
}

pub(crate) fn name(slot: u8) -> String {
    format!("node-{slot}.test")
}

pub(crate) fn use_names(uses_names: bool) {
    USES_NAMES.store(uses_names, Relaxed);
}

/// The address that peers and clients are given.
pub(crate) fn advertised(slot: u8, port: u16) -> String {
    if USES_NAMES.load(Relaxed) { format!("{}:{port}", name(slot)) } else { address(slot, port).to_string() }
}
