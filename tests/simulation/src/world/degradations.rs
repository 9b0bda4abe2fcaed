//! The faults that leave a machine running, but slow or short of something. Each one schedules its own repair.
//!
//! If two of them overlap, the first repair ends both, and the machine counts as degraded until the second.

use ticketing_kernel::{self as kernel, Host, Lookup};

use super::faults::remove_last;
use super::{Endpoint, World, between};
use crate::address::name;
use crate::time::{MILLISECOND, SECOND, Time};
use crate::trace::note;

/// The time after its start in which a process resolves the names of all members.
pub(super) const RESOLUTION_TIME: Time = 5 * SECOND;

/// The time in which a slow link sends the packets that it has queued.
const DRAIN_TIME: Time = 3 * SECOND;

/// A slow name server, the first of two that is down, all of them down, and one that reports an error.
pub(super) const LOOKUP_FAULTS: [Lookup; 4] = [
    Lookup { time: 1_200 * MILLISECOND, fails: false },
    Lookup { time: 5 * SECOND, fails: false },
    Lookup { time: 10 * SECOND, fails: true },
    Lookup { time: MILLISECOND, fails: true },
];

impl World {
    /// Expects no service from this machine. The others must serve without it.
    pub(super) fn degrade(&mut self, endpoint: Endpoint, lasts: Time) {
        self.degraded.push(endpoint);
        self.repair_in(lasts, move |world| _ = remove_last(&mut world.degraded, &endpoint));
    }

    /// Changes the lookups that these machines make of the names of these nodes.
    pub(super) fn disturb_lookups(
        &mut self,
        endpoints: Vec<Endpoint>,
        slots: Vec<u8>,
        lookup: Lookup,
        lasts: Time,
    ) {
        note(format_args!("{lookup:?} of nodes {slots:?} on {endpoints:?}, for {} ms", lasts / MILLISECOND));
        let since = self.lookup_faults.iter().map(|&(_, since)| since).fold(kernel::now(), Time::min);
        for &endpoint in &endpoints {
            self.lookup_faults.push((endpoint, since));
            self.repair_in(lasts + lookup.time + RESOLUTION_TIME, move |world| {
                remove_last(&mut world.lookup_faults, &(endpoint, since));
            });
        }
        let set = move |lookup| {
            for endpoint in &endpoints {
                slots.iter().for_each(|&slot| endpoint.machine().host.set_lookup(&name(slot), lookup));
            }
        };
        set(lookup);
        self.repair_in(lasts, move |_| set(Lookup::default()));
    }

    /// Whether this machine may need an address that it could not resolve before DNS failed. That is the only
    /// excuse that DNS gives.
    pub(super) fn lacks_addresses(&self, endpoint: Endpoint) -> bool {
        self.lookup_faults.iter().filter(|(affected, _)| *affected == endpoint).any(|&(_, since)| {
            let mut machines = self.nodes().into_iter().chain([endpoint]).map(Endpoint::machine);
            machines.any(|machine| machine.started_at.max(machine.awake_since) + RESOLUTION_TIME > since)
        })
    }

    pub(super) fn limit_bandwidth(&mut self, endpoint: Endpoint, bytes_per_second: u64, lasts: Time) {
        note(format_args!("limit {endpoint:?} to {bytes_per_second} B/s, for {} ms", lasts / MILLISECOND));
        self.degrade(endpoint, lasts + DRAIN_TIME);
        self.change_links(endpoint, lasts, move |from, to, is_active| {
            kernel::set_bandwidth(from, to, is_active.then_some(bytes_per_second));
        });
    }

    pub(super) fn lose_packets(&mut self, endpoint: Endpoint, percent: u32, lasts: Time) {
        note(format_args!("lose {percent}% of the packets of {endpoint:?}, for {} ms", lasts / MILLISECOND));
        // The last retransmission delay can be as long as all earlier ones together.
        self.degrade(endpoint, 2 * lasts + SECOND);
        self.change_links(endpoint, lasts, move |from, to, is_active| {
            kernel::set_loss(from, to, if is_active { percent } else { 0 });
        });
    }

    /// Applies a fault to the links between a machine and the nodes.
    fn change_links(&mut self, endpoint: Endpoint, lasts: Time, change: impl Fn(Host, Host, bool) + 'static) {
        let links = between(&[endpoint], &self.nodes());
        let set = move |is_active| {
            links.iter().for_each(|(from, to)| change(from.machine().host, to.machine().host, is_active));
        };
        set(true);
        self.repair_in(lasts, move |_| set(false));
    }

    /// Leaves only this much space. A node that runs out of it may exit, but must start when it has space again.
    pub(super) fn limit_disk(&mut self, slot: u8, free_bytes: usize, lasts: Time) {
        note(format_args!("{free_bytes} bytes are free on node {slot}, for {} ms", lasts / MILLISECOND));
        let host = Endpoint::Node(slot).machine().host;
        host.set_disk_capacity(Some(host.disk_usage() + free_bytes));
        self.repair_in(lasts, move |_| host.set_disk_capacity(None));
    }
}
