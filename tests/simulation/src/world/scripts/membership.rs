//! Scripts that change the members: undisturbed, with a crash at a chosen step, or under random faults.

use std::fs;

use ticketing_cluster::observer::Command;
use ticketing_cluster::{RESTART_GRACE_SECS, Stage, StartMode};
use ticketing_kernel::{self as kernel, Side};

use crate::time::{MILLISECOND, MINUTE, SECOND, Time};
use crate::world::faults::Crash;
use crate::world::topology::{CHANGE_TIME, copy_directory, member_of, plans, resize_path, set_mode, status};
use crate::world::{Endpoint, Step, World, between};
use crate::{context, server};

fn is_joint(command: &Command) -> bool {
    matches!(command, Command::Membership { voters, .. } if voters.len() > 1)
}

fn is_membership(command: &Command) -> bool {
    matches!(command, Command::Membership { .. })
}

fn is_uniform(command: &Command) -> bool {
    matches!(command, Command::Membership { voters, learners: 0 } if voters.len() == 1)
}

pub(super) fn admissions() -> u64 {
    context::with(|ctx| ctx.ledger.count.replaced)
}

fn stage(slot: u8) -> Option<Stage> {
    server::with(slot, |_, node| node.stage())
}

impl World {
    /// Kills the first node that applies a matching entry, before it can act on that entry or report the commit.
    fn arm_crash(&mut self, matches: fn(&Command) -> bool) {
        context::with(|ctx| ctx.crash_at = Some(matches));
    }

    /// Waits for that crash, and returns its machine.
    fn await_crash(&mut self, lasts: Time) -> Step<u8> {
        self.expect("the crash point is reached", CHANGE_TIME, |_| {
            context::with(|ctx| ctx.crashed.is_some())
        })?;
        let slot = context::with(|ctx| ctx.crashed.take()).unwrap_or(0);
        self.down_until.insert(Endpoint::Node(slot), kernel::now() + lasts);
        Ok(slot)
    }

    fn crash_at(&mut self, matches: fn(&Command) -> bool, lasts: Time) -> Step<u8> {
        self.arm_crash(matches);
        self.await_crash(lasts)
    }

    /// Like [`Self::expect`], but checks after every message between nodes.
    fn step_until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) -> Step {
        let end = kernel::now() + CHANGE_TIME;
        while !condition(self) && kernel::now() < end {
            self.pass_messages(1)?;
        }
        self.expect(what, 0, condition)
    }

    /// Requires that the condition stays true for this long.
    pub(super) fn expect_for(&mut self, what: &str, time: Time, condition: impl Fn(&Self) -> bool) -> Step {
        self.wait(time, |world| !condition(world))?;
        self.expect(what, 0, condition)
    }

    fn send_to_next_leader(&mut self, path: &str) -> Step {
        self.step_until("a leader is elected", |world| world.leader().is_some())?;
        server::with(self.leader().unwrap_or(0), |_, node| node.operate(path.to_owned()));
        Ok(())
    }

    pub(super) fn allow_replacement(&mut self, slot: u8) -> Step {
        self.start_plan(&format!("/replace/n{}", member_of(slot)))
    }

    pub(super) fn migration(&mut self) -> Step {
        context::with(|ctx| ctx.forbids_errors = true);
        for _ in 0..3 {
            let target = self.start_resize()?;
            self.expect_members(&[&target])?;
        }
        for old in self.members.clone() {
            self.allow_replacement(old)?;
            let target = self.move_member(old);
            self.expect_members(&[&target])?;
        }
        context::with(|ctx| ctx.forbids_errors = false);
        Ok(())
    }

    pub(super) fn lost_plan_response(&mut self) -> Step {
        self.arm_crash(|command| *command == Command::Plan);
        let target = self.start_resize()?;
        self.await_crash(3 * SECOND)?;
        self.send_to_next_leader(&resize_path(&target))?;
        self.expect_members(&[&target])?;
        self.expect("the retry finds the same plan", 0, |_| {
            plans() == 1 && context::with(|ctx| ctx.last_response.as_deref() == Some(r#"{"plan":1}"#))
        })
    }

    pub(super) fn learner_crash(&mut self) -> Step {
        let (target, learner) = (self.start_resize()?, self.plan.nodes);
        let wanted = if self.random.chance(0.5) { Stage::Forming } else { Stage::Member };
        self.step_until("the learner starts", |_| stage(learner) == Some(wanted))?;
        self.crash(Endpoint::Node(learner), Crash::Process, 5 * SECOND);
        self.expect_service(400 * MILLISECOND)?;
        self.expect_members(&[&target])?;
        self.expect("only an empty learner gets a new ID", 0, |world| {
            admissions() == 3 - u64::from(world.plan.durable)
        })
    }

    pub(super) fn leaderless_join(&mut self, leader: u8) -> Step {
        let slot = self.any_follower(leader);
        let joiner = Endpoint::Node(slot);
        self.crash(joiner, Crash::Process, SECOND);
        self.step_until("the empty node is admitted", |_| stage(slot) == Some(Stage::Forming))?;
        // The member list must not reach it, and the remaining voter has no quorum.
        self.lose_large_packets(between(&[joiner], &self.nodes()), 200, 40 * SECOND);
        self.pause(Endpoint::Node(leader), 40 * SECOND);
        let started_at = joiner.machine().started_at;
        self.expect("the node exits", 35 * SECOND, |_| joiner.machine().started_at > started_at)?;
        self.repair()?;
        self.expect("the node rejoins", 20 * SECOND, |_| server::with(slot, |_, node| node.is_voter()))
    }

    pub(super) fn unready_learner(&mut self) -> Step {
        let (target, unready) = (self.start_resize()?, self.plan.nodes + 1);
        self.step_until("both members are admitted", |_| admissions() >= 2)?;
        if self.random.chance(0.5) {
            self.crash(Endpoint::Node(unready), Crash::Power, 8 * SECOND);
        } else {
            self.slow_disk(unready, 60 * MINUTE, 8 * SECOND);
        }
        self.expect_for("the voters are unchanged", 7 * SECOND, |world| {
            world.leader().and_then(status).is_some_and(|status| status.voters.len() == 3)
        })?;
        self.expect_members(&[&target])
    }

    pub(super) fn uncommitted_joint(&mut self) -> Step {
        let target = self.start_resize()?;
        self.step_until("the joint entry is appended but not committed", |world| {
            let plan = world.leader().and_then(|leader| status(leader)?.plan);
            let is_old = context::with(|ctx| ctx.ledger.membership.size() != target.len());
            is_old && plan.is_some_and(|plan| plan.phase == "switching")
        })?;
        let leader = Endpoint::Node(self.leader().unwrap_or(0));
        // The entry reaches only some followers.
        let mut missed = self.nodes();
        missed.retain(|_| self.random.chance(0.7));
        self.cut(between(&[leader], &missed), 4 * SECOND);
        self.crash(leader, Crash::Power, 4 * SECOND);
        self.expect_members(&[&target])
    }

    pub(super) fn committed_joint(&mut self) -> Step {
        self.crash_during_switch(is_joint)
    }

    pub(super) fn committed_uniform(&mut self) -> Step {
        self.crash_during_switch(is_uniform)
    }

    fn crash_during_switch(&mut self, point: fn(&Command) -> bool) -> Step {
        let target = self.start_resize()?;
        self.crash_at(point, 5 * SECOND)?;
        self.send_to_next_leader("/abort-plan")?;
        self.expect_members(&[&target])
    }

    pub(super) fn aborted_resize(&mut self) -> Step {
        let (original, absent) = (self.members.clone(), Endpoint::Node(self.plan.nodes + 1));
        self.start_resize()?;
        self.crash(absent, Crash::Process, 60 * MINUTE);
        self.pass(2 * SECOND)?;
        // The stalled plan must not block a repair.
        let victim = self.random.pick(&original).unwrap_or(0);
        self.crash(Endpoint::Node(victim), Crash::Process, SECOND);
        self.expect("the voter rejoins", 20 * SECOND, |_| server::with(victim, |_, node| node.is_voter()))?;
        self.pass(SECOND)?;
        self.send_to_next_leader("/abort-plan")?;
        self.down_until.insert(absent, kernel::now() + SECOND);
        self.expect_members(&[&original])
    }

    pub(super) fn offline_removal(&mut self) -> Step {
        let target = self.prepare_resize();
        for slot in self.members.clone().into_iter().filter(|slot| !target.contains(slot)) {
            self.crash(Endpoint::Node(slot), Crash::Process, 60 * MINUTE);
        }
        self.start_plan(&resize_path(&target))?;
        self.expect("the resize completes", CHANGE_TIME, |world| world.consists_of(&target))?;
        self.down_until.clear();
        self.expect_for("the removed members stay out", 6 * SECOND, |world| world.consists_of(&target))?;
        self.expect_members(&[&target])
    }

    pub(super) fn joint_majority_lost(&mut self) -> Step {
        let mut target = self.start_resize()?;
        let leader = self.crash_at(is_joint, SECOND)?;
        target.retain(|&slot| slot != leader);
        // Three of the five nodes keep their state, but only one node of the smaller configuration does.
        let (second, survivor) =
            match target.iter().filter(|&&slot| slot < self.plan.nodes).collect::<Vec<_>>()[..] {
                [second, survivor] => (*second, *survivor),
                _ => return self.expect("the leader is in both configurations", 0, |_| false),
            };
        self.crash(Endpoint::Node(second), Crash::Process, SECOND);
        self.expect_for("no leader is elected", 20 * SECOND, |world| world.leader().is_none())?;
        self.expect("the loss is reported", 0, |_| stage(survivor) == Some(Stage::QuorumLost))
    }

    pub(super) fn interrupted_conversion(&mut self) -> Step {
        let target = self.start_conversion();
        // The first entry of the converted server is the blank one of its election.
        self.crash_at(|command| *command == Command::Other, SECOND)?;
        set_mode(0, StartMode::Normal);
        self.crash_at(is_membership, SECOND)?;
        self.crash_at(is_joint, 6 * SECOND)?;
        self.expect_for("the joint cluster needs node 1", 5 * SECOND, |world| world.leader().is_none())?;
        self.expect_members(&[&target])
    }

    pub(super) fn restored_conversion(&mut self) -> Step {
        let target = self.start_conversion();
        self.crash_at(is_membership, 0)?;
        let disk = Endpoint::Node(0).machine().host.disk();
        let (data, copy) = (disk.join("data"), disk.join("copy"));
        fs::create_dir(&copy).and_then(|()| copy_directory(&data, &copy)).expect("a simulated disk");
        self.expect_members(&[&target])?;
        self.crash(Endpoint::Node(0), Crash::Process, 2 * SECOND);
        fs::rename(&data, disk.join("lost")).and_then(|()| fs::rename(copy, data)).expect("a simulated disk");
        self.expect_members(&[&target])?;
        set_mode(0, StartMode::Normal);
        Ok(())
    }

    pub(super) fn replanned_conversion(&mut self) -> Step {
        self.start_conversion();
        self.crash_at(|command| *command == Command::Plan, 0)?;
        self.crash(Endpoint::Node(2), Crash::Process, 6 * SECOND);
        self.expect("the first learner joins", 4 * SECOND, |_| stage(1) == Some(Stage::Member))?;
        self.pass(SECOND)?;
        let target = vec![0, self.add_machine(None), self.add_machine(None)];
        self.voters.pop();
        self.configure(target.clone());
        self.stop(0, 0);
        self.expect_members(&[&target])
    }

    pub(super) fn outdated_flags(&mut self) -> Step {
        if self.plan.durable {
            self.start_readdress();
            self.expect_members(&[&self.members.clone()])?;
        }
        let (first, list) = (self.members[0], server::member_list(&self.members));
        for old in self.members.clone().into_iter().skip(1) {
            self.allow_replacement(old)?;
            let target = self.move_member(old);
            self.expect_members(&[&target])?;
        }
        server::with(first, |_, node| node.member_list = Some(list));
        let restarted = if self.plan.durable { self.nodes() } else { vec![Endpoint::Node(first)] };
        restarted.into_iter().for_each(|node| self.crash(node, Crash::Process, 0));
        self.expect_members(&[&self.members.clone()])
    }

    pub(super) fn abandoned_replacement(&mut self) -> Step {
        let (old, new) = (self.any_node(), Endpoint::Node(self.plan.nodes));
        self.allow_replacement(old)?;
        let target = self.move_member(old);
        self.step_until("the replacement is admitted", |_| admissions() > 0)?;
        self.crash(new, Crash::Process, 5 * SECOND);
        let intruder = self.expect_no_eviction(old, &target)?;
        self.crash(intruder, Crash::Process, 8 * SECOND);
        self.expect_members(&[&target])
    }

    pub(super) fn stale_identity(&mut self) -> Step {
        self.start_readdress();
        set_mode(self.crash_at(is_membership, SECOND)?, StartMode::Normal);
        self.expect_members(&[&self.members.clone()])?;
        self.members.iter().for_each(|&slot| set_mode(slot, StartMode::Normal));
        self.server_outage()
    }

    pub(super) fn interrupted_force(&mut self) -> Step {
        let tokens =
            |slot| server::cluster(slot).and_then(|cluster| cluster.applied()).map(|it| it.last_token);
        let last_token = self.leader().and_then(tokens);
        self.endpoints().into_iter().skip(1).for_each(|lost| self.crash(lost, Crash::Power, 60 * MINUTE));
        context::with(|ctx| ctx.ledger.is_closed = true);
        for old in self.members.split_off(1) {
            self.add_machine(Some(old));
        }
        self.voters.clear();
        self.configure(self.members.clone());
        for &slot in &self.members {
            server::with(slot, |_, node| {
                // Only the survivor's disk can then keep the tokens increasing.
                node.machine.host.step_wall_clock(-86_400 * SECOND.cast_signed());
                node.may_fail = true;
            });
        }
        let operator = server::with(0, |_, node| node.force_init());
        self.step_until("the survivor abandons its cluster", |_| stage(0) == Some(Stage::Forming))?;
        operator.kill();
        self.pass(35 * SECOND)?;
        self.expect("the founders give up", 0, |world| {
            world.members.iter().all(|&slot| stage(slot) == Some(Stage::Blank))
        })?;

        server::with(0, |_, node| node.force_init());
        let serves =
            |world: &Self| world.members.iter().filter_map(|&slot| status(slot)).any(|it| it.serving);
        // The clocks of the nodes may be fast.
        let grace = Time::from(RESTART_GRACE_SECS - 1) * SECOND;
        self.expect_for("the grace period is complete", grace, |world| !serves(world))?;
        self.expect("the tokens continue", 10 * SECOND, |world| serves(world) && tokens(0) > last_token)
    }

    pub(super) fn partial_member_list(&mut self) -> Step {
        let target = self.start_resize()?;
        self.step_until("a learner is admitted", |_| admissions() > 0)?;
        // Enough for one entry of the next list.
        self.break_connections_of(0, ("choke", |id| id.choke(Side::Server, 40)));
        self.pass(300 * MILLISECOND)?;
        // The client is left with only the addresses that it has learned.
        self.crash(Endpoint::Node(0), Crash::Process, 5 * SECOND);
        self.disconnect(0);
        self.expect_service(3 * SECOND)?;
        self.expect("a list was cut short", 0, |_| context::with(|ctx| ctx.partial_member_lists > 0))?;
        self.expect_members(&[&target])
    }

    pub(super) fn replacement(&mut self) -> Step {
        let old = self.any_node();
        self.arm_crash(|command| *command == Command::Plan);
        self.allow_replacement(old)?;
        self.await_crash(SECOND)?;
        self.expect("the leader rejoins", 20 * SECOND, Self::is_complete)?;
        let target = self.move_member(old);
        self.expect("the old node retires", CHANGE_TIME, |_| server::with(old, |_, node| node.is_retired))?;
        self.expect_no_eviction(old, &target)?;
        self.expect_members(&[&target])
    }

    pub(super) fn expired_replacement(&mut self) -> Step {
        let members = self.members.clone();
        self.allow_replacement(0)?;
        self.expect_for("the plan is pending", 9 * MINUTE, |world| !world.consists_of(&members))?;
        self.transfer(None);
        self.expect("the plan expires", 2 * MINUTE, |world| world.consists_of(&members))?;
        self.expect_no_eviction(0, &members)?;
        self.expect_members(&[&members])
    }

    /// Starts another process as the member of `old`, which must not be admitted even by a new leader.
    fn expect_no_eviction(&mut self, old: u8, members: &[u8]) -> Step<Endpoint> {
        let (before, intruder) = (admissions(), self.add_machine(Some(member_of(old))));
        let others = members.iter().copied().filter(|&slot| member_of(slot) != member_of(old));
        let list = server::member_list(&others.chain([intruder]).collect::<Vec<_>>());
        server::with(intruder, |_, node| node.member_list = Some(list));
        for _ in 0..3 {
            self.transfer(None);
            self.expect_for("no live node is evicted", SECOND, |_| admissions() == before)?;
        }
        Ok(Endpoint::Node(intruder))
    }

    pub(super) fn faulty_resizes(&mut self) -> Step {
        let target = self.start_resize()?;
        self.disturb()?;
        self.expect_members(&[&target])?;

        let next = self.start_resize()?;
        if self.random.chance(0.5) {
            let (through, delay) = (self.any_node(), self.random.around(SECOND));
            self.repair_in(delay, move |_| {
                server::with(through, |_, node| node.operate("/abort-plan".to_owned()));
            });
        }
        self.disturb()?;
        self.expect_members(&[&next, &target])
    }

    pub(super) fn faulty_conversion(&mut self) -> Step {
        let target = self.start_conversion();
        self.disturb()?;
        self.expect_members(&[&target])
    }

    pub(super) fn faulty_readdress(&mut self) -> Step {
        self.start_readdress();
        self.disturb()?;
        self.expect_members(&[&self.members.clone()])
    }

    pub(super) fn faulty_replacement(&mut self) -> Step {
        let (old, original) = (self.any_node(), self.members.clone());
        self.allow_replacement(old)?;
        let target = self.move_member(old);
        self.disturb()?;
        // If the old machine restarts empty, it competes with the new one.
        let other = if self.plan.durable { &target } else { &original };
        self.expect_members(&[&target, other])
    }
}
