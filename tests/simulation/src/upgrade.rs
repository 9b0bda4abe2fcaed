//! An upgrade of the cluster, node by node, under load and faults: what the operator does, and how the
//! nodes agree which records may be written.
//!
//! A process of the release before is one of this release that writes no more than that one did, and says
//! that it reads no more. What it would make of a record that it cannot read is for the ledger to say.
//!
//! This models the gossiped step from feature level 1 to 2. The replicated level is tested in `tests/chaos`.

use ticketing_cluster::Readers;

use crate::events::WorldEvent;
use crate::mutant::Mutant;
use crate::network::endpoint::Endpoint;
use crate::server::Node;
use crate::time::{SECOND, Time};
use crate::trace::Line;
use crate::world::World;

/// Between two looks of a node at what the others can read, as long as they lack some, and then.
const INTERVAL: Time = SECOND;
const QUIET_INTERVAL: Time = 10 * SECOND;

/// From one node to the next, in the mean.
const STEP: Time = 30 * SECOND;

impl World {
    /// The operator takes the next step.
    pub(crate) fn operate(&mut self) {
        let Some(&goal) = self.ctx.operator.goals.first().filter(|_| !self.ctx.calm) else { return };
        let pause = SECOND + self.ctx.random.around(STEP);
        self.ctx.world_in(pause, WorldEvent::Operate);

        // Too early, which must change nothing. One who has gone back knows better: a node that cannot be
        // asked is taken at its last word.
        if !self.ctx.operator.has_gone_back && self.ctx.random.chance(0.2) {
            return self.finish_upgrade();
        }
        let is_last = self.ctx.operator.goals.len() <= 1;
        // One that could not be stopped still runs what it ran, and its successor would not.
        let operator = &self.ctx.operator;
        let lacks = |node: &&Node| (node.release.reads, operator.installed(node.slot)) != (goal, goal);
        let lacks = self.nodes.iter().find(lacks).map(|node| (node.slot, node.release.reads != goal));
        match lacks {
            // Half-way round, at times.
            Some(_) if !is_last && self.ctx.random.chance(0.1) => _ = self.ctx.operator.goals.remove(0),
            Some((slot, runs_another)) => {
                self.ctx.operator.install(slot, goal);
                self.ctx.note(Line::Release { slot, reads: goal });
                if runs_another {
                    self.stop_node(slot);
                }
            }
            None if !is_last => _ = self.ctx.operator.goals.remove(0),
            None => self.finish_upgrade(),
        }
    }

    /// As `ticketing-server finish-upgrade` does it: refused as long as a node lacks something, and not
    /// done before a majority knows.
    fn finish_upgrade(&mut self) {
        let index = self.ctx.random.index(self.nodes.len());
        let Some(node) = self.nodes.get_mut(index).filter(|node| node.runs()) else { return };
        if node.release.readable < Readers::RENEWALS {
            return;
        }
        node.release.is_upgraded = true;
        // From here on there is no way back.
        self.ctx.operator.goals = vec![Readers::RENEWALS];
        let (slot, life) = (node.slot, node.life);
        self.agree(slot, life);
        let knows = |node: &&Node| node.release.is_upgraded && self.ctx.members.is_voter(node.id);
        if self.nodes.iter().filter(knows).count() >= self.ctx.members.majority() {
            self.ctx.operator.goals.clear();
            self.ctx.ledger.count.upgrades += 1;
            self.ctx.note(Line::Upgraded);
        }
    }

    /// A node asks the others what they can read, and the next time soon.
    pub(crate) fn look_at_readers(&mut self, slot: u8, life: u32) {
        let Some(node) = self.nodes.get(usize::from(slot)) else { return };
        if !node.is_up() || node.life != life || node.release.reads < Readers::RENEWALS {
            return;
        }
        let pause = if node.release.records < Readers::RENEWALS { INTERVAL } else { QUIET_INTERVAL };
        self.ctx.world_in(pause, WorldEvent::Agree(slot, life));
        self.agree(slot, life);
    }

    /// A node hears what the others can read, and whether the upgrade is finished; those hear the same.
    fn agree(&mut self, slot: u8, life: u32) {
        let ctx = &mut *self.ctx;
        let asks = |node: &&mut Node| node.slot == slot && node.life == life && node.runs() && node.id != 0;
        let Some((id, mut is_upgraded)) =
            self.nodes.iter_mut().find(asks).map(|node| (node.id, node.release.is_upgraded))
        else {
            return;
        };
        let mut told = vec![(id, Readers::RENEWALS)];
        for other in self.nodes.iter_mut().filter(|other| other.runs() && other.slot != slot) {
            let (this, that) = (Endpoint::Node(slot), Endpoint::Node(other.slot));
            if !ctx.network.connected(this, that) || !ctx.network.connected(that, this) {
                continue;
            }
            told.push((other.id, other.release.reads));
            if other.release.reads == Readers::RENEWALS {
                other.release.is_upgraded |= is_upgraded;
                is_upgraded |= other.release.is_upgraded;
            }
        }
        if let Some(node) = self.nodes.get_mut(usize::from(slot)) {
            let release = &mut node.release;
            told.into_iter().for_each(|(node, reads)| release.readers.heard(node, reads));
            release.is_upgraded = is_upgraded;
            release.readable = release.readers.readable(ctx.members.all());
            release.records = match ctx.plan.mutant {
                Some(Mutant::WritesWhatItReads) => release.reads,
                Some(Mutant::WritesBeforeTheWord) => release.readable,
                Some(_) | None => Readers::writable(release.readable, is_upgraded),
            };
            node.tell_records();
        }
    }
}
