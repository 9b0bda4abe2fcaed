//! The faults that leave a path between nodes partly usable. Each one schedules its own repair.

use std::net::Ipv4Addr;

use ticketing_kernel::{self as kernel, Host};

use super::degradations::RESOLUTION_TIME;
use super::faults::{Crash, remove_last};
use super::{Endpoint, Link, World};
use crate::address::{self, ip, name};
use crate::context;
use crate::time::{MILLISECOND, SECOND, Time};
use crate::trace::note;

/// Handshakes and heartbeats fit in packets of this many bytes.
pub(super) const MIN_PACKET_LIMIT: u64 = 128;

/// The offset of the call kind in a peer frame, and the kind of an append.
const APPEND_KIND: (usize, u8) = (4, 16);

impl World {
    /// Loses the packets above `max_bytes` on these links. If two such faults overlap, the later limit applies.
    pub(super) fn lose_large_packets(&mut self, links: Vec<Link>, max_bytes: u64, lasts: Time) {
        let limit =
            |(from, to): Link, bytes| kernel::set_max_packet(from.machine().host, to.machine().host, bytes);
        note(format_args!("lose packets above {max_bytes} bytes for {} ms: {links:?}", lasts / MILLISECOND));
        links.iter().for_each(|&link| limit(link, usize::try_from(max_bytes).ok()));
        self.narrow_links.extend(&links);
        self.repair_in(lasts, move |world| {
            note(format_args!("pass large packets on {links:?}"));
            for link in links {
                if remove_last(&mut world.narrow_links, &link) {
                    limit(link, None);
                }
            }
        });
    }

    /// Whether the other nodes could find a node that moves now. It must be able to resolve their names, and needs
    /// its log to know them.
    pub(super) fn may_move(&self) -> bool {
        self.plan.uses_names
            && self.plan.durable
            && self.plan.nodes > 1
            && self.moved.is_none()
            && self.lookup_faults.is_empty()
    }

    /// Restarts a node at a new IP address. Its name leads to the previous one for this long.
    pub(super) fn move_node(&mut self, slot: u8, lasts: Time) {
        let number = context::with(|ctx| {
            ctx.ledger.count.moves += 1;
            ctx.ledger.count.moves
        });
        // A node takes a connection from a loopback address for that of a sidecar, and does not dial its source.
        // Like all simulated addresses, these reach no real network.
        let (old, new) = (ip(slot), Ipv4Addr::new(192, 0, 2, u8::try_from(number).expect("a few moves")));
        note(format_args!("node {slot} moves to {new}, and DNS follows after {} ms", lasts / MILLISECOND));
        self.crash(Endpoint::Node(slot), Crash::Power, 0);
        address::set_ip(slot, new);
        Endpoint::Node(slot).machine().host.set_ip(new);
        // Connections to the previous address either fail at once or time out.
        if self.random.chance(0.5) {
            Host::new(old, SECOND, 0).power_off();
        }
        self.moved = Some(slot);
        self.repair_in(lasts, move |_| kernel::set_name(&name(slot), new));
        self.repair_in(lasts + RESOLUTION_TIME, |world| world.moved = None);
    }
}

/// Counts the oversized packets that start with an append.
pub(super) fn count_dropped_appends() {
    let (offset, kind) = APPEND_KIND;
    let packets = kernel::take_oversized_packets();
    let appends = packets.iter().filter(|packet| packet.get(offset) == Some(&kind)).count();
    context::with(|ctx| ctx.ledger.count.dropped_appends += appends as u64);
}
