//! Scripts in which an address leads to another node or cluster than before.

use std::future::pending;
use std::net::Ipv4Addr;
use std::time::Duration;

use ticketing::{AcquireOptions, TicketBroker};
use ticketing_cluster::StartMode;
use ticketing_kernel::{self as kernel, ConnId};
use tokio::time::sleep;

use crate::address::{self, BALANCER, CLIENT_PORT, ip, name};
use crate::machine::Machine;
use crate::server::foreign;
use crate::time::SECOND;
use crate::trace::note;
use crate::world::faults::Crash;
use crate::world::topology::set_mode;
use crate::world::{Endpoint, Step, World};

impl World {
    /// Powers these machines off, and gives each the IP address of the next one. Their names follow them.
    fn rotate_addresses(&mut self, slots: &[u8]) {
        let mut addresses: Vec<_> = slots.iter().copied().map(ip).collect();
        addresses.rotate_left(1);
        for (&slot, address) in slots.iter().zip(addresses) {
            self.crash(Endpoint::Node(slot), Crash::Power, 0);
            note(format_args!("node {slot} moves to {address}"));
            address::set_ip(slot, address);
            Endpoint::Node(slot).machine().host.set_ip(address);
            kernel::set_name(&name(slot), address);
        }
    }

    pub(super) fn swapped_addresses(&mut self) -> Step {
        let members = self.members.clone();
        if self.plan.uses_names {
            // The other processes keep running, and still know the old addresses.
            let (first, mut pair) = (self.random.index(members.len()), members.clone());
            pair.rotate_left(first);
            self.rotate_addresses(&pair[..2]);
            return self.expect_members(&[&members]);
        }
        let domain = self.domain.expect("a durable cluster");
        self.rotate_addresses(&members);
        self.voters.clear();
        self.configure(members.clone());
        members.iter().for_each(|&slot| set_mode(slot, StartMode::Readdress(domain)));
        self.expect_members(&[&members])
    }

    pub(super) fn repointed_name(&mut self, leader: u8) -> Step {
        let (machines, slot, lasts) =
            (foreign::start(&mut self.random), self.any_follower(leader), 5 * SECOND);
        self.pass(3 * SECOND)?;
        let target = if self.random.chance(0.7) { foreign::ip(slot % foreign::NODES) } else { ip(leader) };
        note(format_args!("the name of node {slot} leads to {target}"));
        kernel::set_name(&name(slot), target);
        self.degrade(Endpoint::Node(slot), lasts);
        let host = Endpoint::Node(slot).machine().host;
        self.break_connections(|_, it| it.server == host, ("reset", ConnId::reset));
        self.pass(SECOND)?;
        self.expect_service(SECOND)?;
        self.pass(lasts - 2 * SECOND)?;
        kernel::set_name(&name(slot), ip(slot));
        machines.iter().filter_map(|machine| machine.pid).for_each(kernel::Pid::kill);
        self.expect_members(&[&self.members.clone()])
    }

    /// New clients of the balancer use the other cluster, so the old client must no longer use this one. The
    /// ledger does not know that client, and rejects any grant to it.
    pub(super) fn repointed_balancer(&mut self) -> Step {
        let (mut machines, backend) = (foreign::start(&mut self.random), self.any_node());
        kernel::set_name(BALANCER, ip(backend));
        let mut client = Machine::new(Ipv4Addr::new(127, 77, 5, 1), 0, &mut self.random);
        client.pid = Some(client.spawn("the balancer's client".to_owned(), async {
            let builder = TicketBroker::builder().address(format!("{BALANCER}:{CLIENT_PORT}"));
            let broker = builder.client_name("simulation").threadless().build().expect("valid settings");
            sleep(Duration::from_secs(10)).await;
            let time = Duration::from_secs(2);
            let result = broker
                .acquire_with("balanced", AcquireOptions { wait: time, lease: time, min_remaining: None })
                .await;
            note(format_args!("{result:?}"));
            pending::<()>().await;
        }));
        self.pass(4 * SECOND)?;
        note("the balancer leads to another cluster");
        kernel::set_name(BALANCER, foreign::ip(0));
        let link = (client.host, Endpoint::Node(backend).machine().host);
        self.break_connections(|_, it| (it.client, it.server) == link, ("reset", ConnId::reset));
        self.pass(8 * SECOND)?;
        machines.push(client);
        machines.iter().filter_map(|machine| machine.pid).for_each(kernel::Pid::kill);
        Ok(())
    }
}
