//! An operator's procedures that change the machines of the cluster, and the checks of their results.

use std::fs;
use std::io;
use std::path::Path;

use ticketing_cluster::{Stage, StartMode, Status};

use super::faults::Crash;
use super::{Endpoint, Step, World, fail};
use crate::address::{CLIENT_PORT, advertised, ip, name};
use crate::context;
use crate::server::{self, Node};
use crate::time::{MINUTE, SECOND, Time};

/// Without faults, a change completes within this time. A new node whose leader has failed waits for 30 s.
pub(super) const CHANGE_TIME: Time = MINUTE;

impl World {
    /// Adds an empty machine that runs as `member`, or as a new member.
    pub(super) fn add_machine(&mut self, member: Option<u8>) -> u8 {
        let slot = server::all(|nodes| u8::try_from(nodes.len())).expect("a few machines");
        let mut node = context::with(|ctx| Node::new(ctx, slot));
        node.member = member.unwrap_or(slot);
        node.machine.host.set_sync_time(self.plan.sync_time / 2, self.plan.sync_time);
        server::all(|nodes| nodes.push(node));
        ticketing_kernel::set_name(&name(slot), ip(slot));
        self.set_latency(Endpoint::Node(slot), 0);
        self.members.push(slot);
        slot
    }

    /// Gives `--cluster` to the machines of `target`, and expects them to become the voters.
    pub(super) fn configure(&mut self, target: Vec<u8>) {
        let list = server::member_list(&target);
        for &slot in &self.members {
            let stays = target.contains(&slot) && self.voters.iter().all(|old| old.contains(&slot));
            // A running member does not depend on its flags.
            let is_forgotten =
                stays && self.voters.iter().any(|old| old.len() > 1) && self.random.chance(0.5);
            server::with(slot, |_, node| {
                node.may_retire = !stays;
                if target.len() > 1 && target.contains(&slot) && !is_forgotten {
                    node.member_list = Some(list.clone());
                }
            });
        }
        self.voters.push(target);
    }

    /// Prepares to grow a cluster of 1 or 3 by two members, or to shrink one of 5.
    pub(super) fn prepare_resize(&mut self) -> Vec<u8> {
        let mut target = self.members.clone();
        if target.len() < 5 {
            for _ in 0..2 {
                target.insert(self.random.index(target.len() + 1), self.add_machine(None));
            }
        } else {
            while target.len() > 3 {
                let removed = self.any_node();
                target.retain(|&slot| slot != removed);
            }
        }
        self.configure(target.clone());
        target
    }

    /// Sends the request until a plan is committed.
    pub(super) fn start_plan(&mut self, path: &str) -> Step {
        let before = plans();
        for _ in 0..10 {
            self.pass(SECOND)?;
            let through = self.random.pick(&self.voters[0]).unwrap_or(0);
            server::with(through, |_, node| node.operate(path.to_owned()));
            if self.wait(6 * SECOND, |_| plans() > before)? {
                break;
            }
        }
        self.expect("the plan is committed", 0, |_| plans() > before)
    }

    pub(super) fn start_resize(&mut self) -> Step<Vec<u8>> {
        let target = self.prepare_resize();
        self.start_plan(&resize_path(&target)).map(|()| target)
    }

    /// Restarts the standalone server as the first of three members.
    pub(super) fn start_conversion(&mut self) -> Vec<u8> {
        set_mode(0, StartMode::FromStandalone);
        self.stop(0, 0);
        self.prepare_resize()
    }

    /// Moves a member to a new machine. Returns the target.
    pub(super) fn move_member(&mut self, old: u8) -> Vec<u8> {
        let mut target = self.members.clone();
        target.retain(|&slot| slot != old);
        target.push(self.add_machine(Some(member_of(old))));
        self.configure(target.clone());
        target
    }

    /// Stops everything, and moves the disks of at least a majority to new machines.
    pub(super) fn start_readdress(&mut self) {
        let domain = self.domain.expect("a durable cluster");
        for endpoint in self.endpoints() {
            let crash = self.any_crash();
            self.crash(endpoint, crash, 0);
        }
        let unmoved = self.random.index(2);
        for old in self.members.split_off(unmoved) {
            let disk = |slot| Endpoint::Node(slot).machine().host.disk();
            copy_directory(&disk(old), &disk(self.add_machine(Some(member_of(old)))))
                .expect("a simulated disk");
        }
        self.voters.clear();
        self.configure(self.members.clone());
        self.client_seeds.clone_from(&self.members);
        self.members.iter().for_each(|&slot| set_mode(slot, StartMode::Readdress(domain)));
    }

    /// Requires that exactly the machines of one of these outcomes become the members, and that the others retire.
    pub(super) fn expect_members(&mut self, outcomes: &[&[u8]]) -> Step {
        let outcome = |world: &Self| outcomes.iter().find(|outcome| world.consists_of(outcome));
        self.expect("the membership change completes", CHANGE_TIME, |world| outcome(world).is_some())?;
        let members = outcome(self).map_or_else(Vec::new, |members| members.to_vec());
        self.voters = vec![members.clone()];
        self.expect("the other machines retire", CHANGE_TIME, |world| {
            let is_out =
                |slot| server::with(slot, |_, node| node.is_retired || node.stage() == Some(Stage::Blank));
            world.members.iter().all(|&slot| members.contains(&slot) || is_out(slot))
        })?;
        for slot in std::mem::replace(&mut self.members, members.clone()) {
            if !members.contains(&slot) {
                self.crash(Endpoint::Node(slot), Crash::Power, 0);
            } else if status(slot)
                .is_some_and(|it| it.identity != self.domain.map(|domain| domain.to_string()))
            {
                fail("Identity", format!("node {slot} is in another fencing domain"));
            }
        }
        // After an abort, this restores the flags.
        self.configure(members.clone());
        self.voters.pop();
        self.client_seeds = members;
        Ok(())
    }

    /// Whether all these machines agree that they are the voters, with no learner and no plan.
    pub(super) fn consists_of(&self, machines: &[u8]) -> bool {
        let lists = |view: &Status, slot: u8| {
            let (name, client) = (format!("n{}", member_of(slot)), advertised(slot, CLIENT_PORT));
            let node = status(slot).and_then(|status| status.node);
            view.voters
                .iter()
                .any(|voter| Some(voter.node) == node && voter.slot == name && voter.client == client)
        };
        let agrees = |view: Status| {
            view.plan.is_none()
                && view.learners.is_empty()
                && view.voters.len() == machines.len()
                && view.last_plan == plans()
                && machines.iter().all(|&slot| lists(&view, slot))
        };
        self.leader().is_some() && machines.iter().all(|&slot| status(slot).is_some_and(agrees))
    }
}

pub(super) fn resize_path(target: &[u8]) -> String {
    format!("/resize?cluster={}", server::member_list(target))
}

pub(super) fn plans() -> u64 {
    context::with(|ctx| ctx.ledger.count.plans)
}

pub(super) fn member_of(slot: u8) -> u8 {
    server::with(slot, |_, node| node.member)
}

pub(super) fn set_mode(slot: u8, mode: StartMode) {
    server::with(slot, |_, node| node.mode = mode);
}

pub(super) fn status(slot: u8) -> Option<Status> {
    server::cluster(slot).map(|cluster| cluster.status())
}

pub(super) fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if from.is_dir() {
            fs::create_dir(&to)?;
            copy_directory(&from, &to)?;
        } else {
            // The simulated kernel lacks the system call of `fs::copy`.
            fs::write(to, fs::read(from)?)?;
        }
    }
    Ok(())
}
