//! A rolling upgrade under load and faults: the operator's steps, and how the nodes agree on which
//! records may be written.
//!
//! The previous release is modelled by current code that reports the old feature level and writes
//! only old records. The ledger detects a record that it could not read.
//!
//! This models the gossiped step from feature level 1 to 2. An extended run starts at the replicated
//! level 4; the step to it is tested in `tests/chaos`.

use ticketing_cluster::FeatureLevels;

use crate::events::WorldEvent;
use crate::mutant::Mutant;
use crate::network::endpoint::Endpoint;
use crate::server::Node;
use crate::time::{SECOND, Time};
use crate::trace::Line;
use crate::world::World;

/// The polling interval for peers' feature levels: while some lag behind, and afterwards.
const INTERVAL: Time = SECOND;
const QUIET_INTERVAL: Time = 10 * SECOND;

/// The mean time between two nodes' upgrades.
const STEP: Time = 30 * SECOND;

impl World {
    /// The operator takes the next step.
    pub(crate) fn operate(&mut self) {
        let Some(&goal) = self.ctx.operator.goals.first().filter(|_| !self.ctx.calm) else { return };
        let pause = SECOND + self.ctx.random.around(STEP);
        self.ctx.world_in(pause, WorldEvent::Operate);

        // A premature `finish-upgrade` must have no effect. The operator does not try it after a
        // rollback, because an unreachable node is assumed to have its last reported level.
        if !self.ctx.operator.has_gone_back && self.ctx.random.chance(0.2) {
            return self.finish_upgrade();
        }
        let is_last = self.ctx.operator.goals.len() <= 1;
        // A node that could not be stopped still runs its old release, but its next incarnation would not.
        let operator = &self.ctx.operator;
        let lacks = |node: &&Node| (node.release.reads, operator.installed(node.slot)) != (goal, goal);
        let lacks = self.nodes.iter().find(lacks).map(|node| (node.slot, node.release.reads != goal));
        match lacks {
            // Sometimes change direction midway.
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

    /// Models `ticketing-server finish-upgrade`: rejected while a node lags, and complete only once
    /// a quorum knows.
    fn finish_upgrade(&mut self) {
        let index = self.ctx.random.index(self.nodes.len());
        let Some(node) = self.nodes.get_mut(index).filter(|node| node.runs()) else { return };
        if node.release.readable < FeatureLevels::RENEWALS {
            return;
        }
        node.release.is_upgraded = true;
        // Rollback is no longer possible.
        self.ctx.operator.goals = vec![FeatureLevels::RENEWALS];
        let (slot, incarnation) = (node.slot, node.incarnation);
        self.agree(slot, incarnation);
        let knows = |node: &&Node| node.release.is_upgraded && self.ctx.members.is_voter(node.id);
        if self.nodes.iter().filter(knows).count() >= self.ctx.members.quorum() {
            self.ctx.operator.goals.clear();
            self.ctx.ledger.count.upgrades += 1;
            self.ctx.note(Line::Upgraded);
        }
    }

    /// A node polls its peers' feature levels and schedules the next poll.
    pub(crate) fn poll_feature_levels(&mut self, slot: u8, incarnation: u32) {
        let Some(node) = self.nodes.get(usize::from(slot)) else { return };
        if !node.is_up() || node.incarnation != incarnation || node.release.reads < FeatureLevels::RENEWALS {
            return;
        }
        let pause = if node.release.records < FeatureLevels::RENEWALS { INTERVAL } else { QUIET_INTERVAL };
        self.ctx.world_in(pause, WorldEvent::Agree(slot, incarnation));
        self.agree(slot, incarnation);
    }

    /// A node learns its peers' feature levels, and exchanges with them whether the upgrade is finished.
    fn agree(&mut self, slot: u8, incarnation: u32) {
        let ctx = &mut *self.ctx;
        let asks = |node: &&mut Node| {
            node.slot == slot && node.incarnation == incarnation && node.runs() && node.id != 0
        };
        let Some((id, mut is_upgraded)) =
            self.nodes.iter_mut().find(asks).map(|node| (node.id, node.release.is_upgraded))
        else {
            return;
        };
        let mut levels = vec![(id, FeatureLevels::RENEWALS)];
        for other in self.nodes.iter_mut().filter(|other| other.runs() && other.slot != slot) {
            let (this, that) = (Endpoint::Node(slot), Endpoint::Node(other.slot));
            if !ctx.network.connected(this, that) || !ctx.network.connected(that, this) {
                continue;
            }
            levels.push((other.id, other.release.reads));
            if other.release.reads == FeatureLevels::RENEWALS {
                other.release.is_upgraded |= is_upgraded;
                is_upgraded |= other.release.is_upgraded;
            }
        }
        if let Some(node) = self.nodes.get_mut(usize::from(slot)) {
            let release = &mut node.release;
            let reaches_all = levels.len() == usize::from(ctx.plan.nodes);
            levels.into_iter().for_each(|(node, reads)| release.levels.record(node, reads));
            release.is_upgraded = is_upgraded;
            release.readable = release.levels.readable(ctx.members.all());
            release.records = match ctx.plan.mutant {
                Some(Mutant::LevelFalls) if ctx.plan.is_extended && !reaches_all => FeatureLevels::RENEWALS,
                Some(_) | None if ctx.plan.is_extended => FeatureLevels::MAX,
                Some(Mutant::WritesWhatItReads) => release.reads,
                Some(Mutant::WritesBeforeTheWord) => release.readable,
                Some(_) | None => FeatureLevels::writable(release.readable, is_upgraded),
            };
            node.publish_records();
        }
    }
}
