//! A script in which the nodes have different values of a tenant's secret.

use crate::server;
use crate::tenants::{self, Tenant};
use crate::time::{MINUTE, SECOND, Time};
use crate::trace::note;
use crate::world::{Endpoint, Step, World};

/// The value that the tenant's clients use.
const CURRENT: &str = Tenant::Shop.secret();

const OTHER: &str = "another-simulated-s3cret-of-the-shop";

/// The time in which the nodes compare their secrets, poll each other's problems, and act on them.
const SETTLED: Time = 12 * SECOND;

impl World {
    pub(super) fn tenant_secrets(&mut self, first: u8) -> Step {
        // The first pass of a rotation misses the leader.
        self.members_except(first).into_iter().for_each(|slot| self.deploy(slot, &[CURRENT, OTHER]));
        let second = self.expect_successor(first, SETTLED)?;
        self.deploy(first, &[CURRENT, OTHER]);
        self.expect_leader_stays(second)?;

        // The leader revokes a value first, and then the follower that a transfer would otherwise choose last.
        self.deploy(second, &[CURRENT]);
        self.expect_leader_stays(second)?;
        let revoker = self.members_except(second).pop().unwrap_or(first);
        self.deploy(revoker, &[CURRENT]);
        self.expect_leader_stays(second)?;
        self.transfer(None);
        let third = self.expect_successor(second, SETTLED)?;
        let is_majority = self.members.len() == 3;
        self.expect("the revocation decides only on a majority", 0, |_| (third == revoker) == is_majority)?;
        self.members.iter().for_each(|slot| self.deploy(*slot, &[CURRENT]));
        self.expect_leader_stays(third)?;

        // The follower that a transfer would otherwise choose first reloads a stale file, and the leader restarts.
        let stale = self.members_except(third)[0];
        self.degrade(Endpoint::Node(stale), 60 * MINUTE);
        self.deploy(stale, &[OTHER]);
        self.expect_leader_stays(third)?;
        self.restart_with(third, None)?;
        let fourth = self.expect_successor(third, SETTLED)?;
        self.expect("the node with the stale file is not chosen", 0, |_| fourth != stale)?;
        self.expect_leader_stays(fourth)?;
        self.expect_service(SECOND)
    }

    fn members_except(&self, slot: u8) -> Vec<u8> {
        self.members.iter().copied().filter(|member| *member != slot).collect()
    }

    /// Replaces the tenant's secret file on one node, and reloads it.
    fn deploy(&self, slot: u8, values: &[&str]) {
        note(format_args!("node {slot} reloads {values:?}"));
        tenants::write_shop_secret(&self.plan, slot, values);
        server::with(slot, |_, node| node.server.reload.clone()).notify_one();
    }

    fn expect_leader_stays(&mut self, leader: u8) -> Step {
        self.expect_for("the leader stays", SETTLED, |world| world.leader() == Some(leader))
    }
}
