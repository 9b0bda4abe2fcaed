//! Chooses random faults.

use ticketing_kernel::{self as kernel, ConnId, Side};

use super::degradations::LOOKUP_FAULTS;
use super::faults::{ConnectionFault, Crash};
use super::paths::MIN_PACKET_LIMIT;
use super::{Endpoint, Step, World, between};
use crate::context::{self, Workload};
use crate::time::{MILLISECOND, MINUTE, SECOND, Time};
use crate::trace::note;
use crate::{client, server};

#[derive(Clone, Copy, Debug)]
enum Fault {
    CrashNode,
    CrashDuringRejoin,
    CrashDuringTransfer,
    PowerLoss,
    StopNode,
    PauseNode,
    IsolateNode,
    CutPair,
    CutOneWay,
    Split,
    PartialPartition,
    LargePacketLoss,
    MoveNode,
    CutClient,
    SlowMachine,
    SlowDisk,
    SlowLink,
    PacketLoss,
    Lookups,
    FullDisk,
    FailedSync,
    Transfer,
    WallClockStep,
    BreakConnections,
    UnsentResponses,
    FailingProxy,
    CrashClient,
    PauseClient,
    Burst,
}

const FAULTS: &[(u32, Fault)] = &[
    (10, Fault::CrashNode),
    (4, Fault::CrashDuringRejoin),
    (5, Fault::CrashDuringTransfer),
    (2, Fault::PowerLoss),
    (5, Fault::StopNode),
    (8, Fault::PauseNode),
    (6, Fault::IsolateNode),
    (4, Fault::CutPair),
    (6, Fault::CutOneWay),
    (5, Fault::Split),
    (5, Fault::PartialPartition),
    (5, Fault::LargePacketLoss),
    (5, Fault::MoveNode),
    (7, Fault::CutClient),
    (5, Fault::SlowMachine),
    (6, Fault::SlowDisk),
    (4, Fault::SlowLink),
    (5, Fault::PacketLoss),
    (6, Fault::Lookups),
    (5, Fault::FullDisk),
    (4, Fault::FailedSync),
    (7, Fault::Transfer),
    (1, Fault::WallClockStep),
    (12, Fault::BreakConnections),
    (6, Fault::UnsentResponses),
    (8, Fault::FailingProxy),
    (6, Fault::CrashClient),
    (6, Fault::PauseClient),
    (7, Fault::Burst),
];

const CONNECTION_FAULTS: [ConnectionFault; 4] = [
    ("reset", ConnId::reset),
    ("silence", ConnId::silence),
    ("reset the client of", |id| half_open(id, Side::Client)),
    ("reset the server of", |id| half_open(id, Side::Server)),
];

fn half_open(id: ConnId, closed: Side) {
    id.silence();
    id.reset_side(closed);
}

impl World {
    /// Injects faults for the planned time, and then repairs all of them.
    pub(crate) fn inject_faults(&mut self) -> Step {
        let end = kernel::now() + self.plan.faulty_for;
        while kernel::now() < end {
            self.inject_any()?;
            let pause = self.random.around(self.plan.fault_pause);
            self.pass(pause)?;
            // Most moments are idle, but most bugs need a message in flight.
            if self.random.chance(0.5) {
                self.pass_messages(10)?;
            }
        }
        self.stop_faults();
        Ok(())
    }

    /// Injects faults a few messages apart, to hit a short procedure several times, and then repairs them.
    pub(super) fn disturb(&mut self) -> Step {
        for _ in 0..self.random.between(3, 20) {
            self.pass_messages(80)?;
            self.inject_any()?;
        }
        let lasts = self.any_duration();
        self.pass(lasts)?;
        self.stop_faults();
        Ok(())
    }

    fn stop_faults(&mut self) {
        note("no more faults");
        self.repair_until(Time::MAX);
        self.down_until.clear();
        client::all(|clients| clients.iter_mut().for_each(|client| client.proxy_fails_until = 0));
    }

    fn inject_any(&mut self) -> Step {
        let Some(fault) = self.random.weighted(FAULTS) else { return Ok(()) };
        context::with(|ctx| ctx.ledger.count.faults += 1);
        let (slot, other, lasts) = (self.any_node(), self.any_node(), self.any_duration());
        let number = u8::try_from(self.random.index(self.plan.clients.into())).unwrap_or(0);
        let (node, client) = (Endpoint::Node(slot), Endpoint::Client(number));
        match fault {
            Fault::CrashNode => self.crash_node(slot, lasts),
            Fault::CrashDuringRejoin => {
                self.crash_node(slot, 0);
                self.pass_messages(120)?;
                self.crash_node(if self.may_end(other) { other } else { slot }, lasts);
            }
            Fault::CrashDuringTransfer => {
                self.transfer(Some(other).filter(|&other| Some(other) != self.leader()));
                self.pass_messages(25)?;
                self.crash_node(slot, lasts);
            }
            Fault::PowerLoss if self.plan.durable => {
                for node in self.nodes() {
                    let lasts = self.any_duration();
                    self.crash(node, Crash::Power, lasts);
                }
            }
            Fault::StopNode if self.may_end(slot) => self.stop(slot, lasts),
            Fault::PauseNode => self.pause(node, lasts),
            Fault::IsolateNode => self.cut(between(&[node], &self.endpoints()), lasts),
            Fault::CutPair => self.cut(between(&[node], &[Endpoint::Node(other)]), lasts),
            Fault::CutOneWay => {
                let (mut links, outward) = (between(&[node], &self.nodes()), self.random.chance(0.5));
                links.retain(|&(from, _)| (from == node) == outward);
                self.cut(links, lasts);
            }
            Fault::Split => {
                let (some, others): (Vec<_>, Vec<_>) =
                    self.endpoints().into_iter().partition(|_| self.random.chance(0.5));
                self.cut(between(&some, &others), lasts);
            }
            Fault::PartialPartition | Fault::LargePacketLoss | Fault::MoveNode => {
                // Long enough to violate a bound on the outage.
                self.inject_path_fault(fault, slot, 3 * lasts);
            }
            Fault::CutClient => {
                let mut links = between(&[client], &[node]);
                if self.random.chance(0.5) {
                    links.remove(self.random.index(2));
                }
                self.cut(links, lasts);
            }
            Fault::SlowMachine => {
                let endpoint = if self.random.chance(0.7) { node } else { client };
                let by = self.random.between(5 * MILLISECOND, 200 * MILLISECOND);
                self.slow_down(endpoint, by, lasts);
            }
            Fault::SlowDisk => {
                let sync_time = self.random.pick(&[40 * MILLISECOND, SECOND / 2, 60 * MINUTE]).unwrap_or(0);
                self.slow_disk(slot, sync_time, 2 * lasts);
            }
            Fault::SlowLink | Fault::PacketLoss | Fault::Lookups | Fault::FullDisk => {
                let endpoint = if self.random.chance(0.7) { node } else { client };
                self.inject_degradation(fault, endpoint, lasts);
            }
            Fault::FailedSync if self.plan.durable => server::with(slot, |_, node| {
                if !std::mem::replace(&mut node.may_fail, true) {
                    note(format_args!("the next fsync fails on node {slot}"));
                    node.machine.host.fail_next_sync();
                }
            }),
            Fault::Transfer => self.transfer(None),
            Fault::WallClockStep => {
                let seconds = self.random.pick(&[-86_400, -5, 5, 86_400]).unwrap_or(0);
                note(format_args!("step the wall clock of {node:?} by {seconds} s"));
                node.machine().host.step_wall_clock(seconds * SECOND.cast_signed());
            }
            Fault::BreakConnections => {
                let share = if self.random.chance(0.2) { 1.0 } else { 0.25 };
                let fault = CONNECTION_FAULTS[self.random.index(CONNECTION_FAULTS.len())];
                self.break_connections(|world, _| world.random.chance(share), fault);
            }
            Fault::UnsentResponses => {
                // The server's writes block, at a frame boundary or inside a frame.
                let choke: fn(ConnId) = if self.random.chance(0.7) {
                    |id| id.choke(Side::Server, 0)
                } else {
                    |id| id.choke(Side::Server, 9)
                };
                self.break_connections_of(number, ("choke", choke));
                if self.random.chance(0.5) {
                    self.repair_in(lasts / 2, move |world| world.disconnect(number));
                } else {
                    self.repair_in(lasts / 2, move |world| world.crash(client, Crash::Process, SECOND));
                }
            }
            Fault::FailingProxy => self.fail_proxy(number, lasts),
            Fault::CrashClient => {
                let crash = self.any_crash();
                self.crash(client, crash, lasts);
            }
            Fault::PauseClient => self.pause(client, lasts),
            Fault::Burst => {
                note("burst");
                client::set_workload(Workload::Burst);
                self.repair_in(lasts, |_| client::set_workload(Workload::Normal));
            }
            Fault::PowerLoss | Fault::StopNode | Fault::FailedSync => {}
        }
        Ok(())
    }

    fn inject_path_fault(&mut self, fault: Fault, slot: u8, lasts: Time) {
        if matches!(fault, Fault::PartialPartition) {
            let mut pairs = between(&self.nodes(), &self.nodes());
            pairs.sort_unstable();
            pairs.dedup();
            pairs.retain(|(one, other)| one < other && self.random.chance(0.45));
            self.cut(
                pairs.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]).collect(),
                lasts,
            );
        } else if matches!(fault, Fault::LargePacketLoss) {
            let mut links = between(&[Endpoint::Node(slot)], &self.nodes());
            let share = if self.random.chance(0.7) { 1.0 } else { 0.5 };
            links.retain(|_| self.random.chance(share));
            // The appends of the random workload are small.
            let max_bytes = self.random.between(MIN_PACKET_LIMIT, 300);
            self.lose_large_packets(links, max_bytes, lasts);
        } else if self.may_move() {
            self.move_node(slot, lasts);
        }
    }

    fn inject_degradation(&mut self, fault: Fault, endpoint: Endpoint, lasts: Time) {
        match (fault, endpoint) {
            (Fault::SlowLink, _) => {
                let bytes_per_second = self.random.pick(&[5_000, 20_000, 1_250_000]).unwrap_or(0);
                self.limit_bandwidth(endpoint, bytes_per_second, 2 * lasts);
            }
            (Fault::PacketLoss, _) => {
                let percent = self.random.pick(&[5, 30, 100]).unwrap_or(0);
                self.lose_packets(endpoint, percent, lasts.min(8 * SECOND));
            }
            (Fault::Lookups, _) if self.plan.uses_names && self.moved.is_none() => {
                let endpoints = if self.random.chance(0.5) { vec![endpoint] } else { self.endpoints() };
                let slots =
                    if self.random.chance(0.3) { vec![self.any_node()] } else { self.members.clone() };
                let lookup = self.random.pick(&LOOKUP_FAULTS).unwrap_or_default();
                self.disturb_lookups(endpoints, slots, lookup, 2 * lasts);
            }
            (Fault::FullDisk, Endpoint::Node(slot)) if self.plan.durable => {
                let free_bytes = self.random.pick(&[0, 0, 4 << 10, 100 << 10]).unwrap_or(0);
                self.limit_disk(slot, free_bytes, 2 * lasts);
            }
            _ => {}
        }
    }

    /// Crashes a node, unless the cluster could not recover from that.
    pub(super) fn crash_node(&mut self, slot: u8, lasts: Time) {
        if self.may_end(slot) {
            let crash = self.any_crash();
            self.crash(Endpoint::Node(slot), crash, lasts);
        }
    }

    /// Prefers the leader, whose faults are the most interesting.
    pub(super) fn any_node(&mut self) -> u8 {
        let leader = self.leader().filter(|_| self.random.chance(0.4));
        leader.or(self.random.pick(&self.members)).unwrap_or(0)
    }

    pub(super) fn any_follower(&mut self, leader: u8) -> u8 {
        let followers: Vec<_> = self.members.iter().copied().filter(|&slot| slot != leader).collect();
        self.random.pick(&followers).unwrap_or(leader)
    }

    pub(super) fn any_crash(&mut self) -> Crash {
        if self.random.chance(0.6) { Crash::Process } else { Crash::Power }
    }

    fn any_duration(&mut self) -> Time {
        let mean = self.random.weighted(&[(2, SECOND / 5), (6, 3 * SECOND), (1, 15 * SECOND)]);
        self.random.around(mean.unwrap_or(0))
    }
}
