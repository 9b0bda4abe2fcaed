//! The addresses of the nodes. They exist only in the simulated kernel.

use std::net::{Ipv4Addr, SocketAddr};

pub(crate) const CLIENT_PORT: u16 = 5225;
pub(crate) const PEER_PORT: u16 = 5235;
pub(crate) const ADMIN_PORT: u16 = 9225;

pub(crate) const fn ip(slot: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 77, 1, slot + 1)
}

pub(crate) fn address(slot: u8, port: u16) -> SocketAddr {
    (ip(slot), port).into()
}
