//! Invariants that must hold once the faults have ended and the cluster has settled.

use ticketing_engine::Stats;

use crate::world::World;

impl World {
    /// No request is still pending.
    pub(crate) fn check_that_all_is_settled(&mut self) {
        if let Some(client) = self.clients.iter().find(|client| client.up && !client.is_idle()) {
            let text =
                format!("client {} is still waiting long after the last fault: {client:?}", client.number);
            self.ctx.ledger.fail("Liveness", text);
        }
    }

    /// With a quorum, every client's probe is granted. Without one, none is.
    pub(crate) fn check_probes(&mut self) {
        let state_lost = self.ctx.ledger.state_lost;
        for client in self.clients.iter().filter(|client| client.up) {
            let granted = client.probe == Some("granted");
            if granted == state_lost {
                let text = format!("final probe of client {}: {:?}", client.number, client.probe);
                self.ctx.ledger.fail(if state_lost { "Identity" } else { "Liveness" }, text);
            }
        }
    }

    /// All keys are free and all clients have exited, so no state may remain.
    pub(crate) fn check_that_nothing_is_left(&mut self) {
        if self.ctx.ledger.state_lost {
            return;
        }
        let mut states = Vec::new();
        for node in &self.nodes {
            let (table, (stats, pending)) = (node.replica.table(), node.server.stats);
            let (held, tombstone_count, queued) =
                (table.held(), table.tombstone_count(), table.places().count());
            if held + tombstone_count + queued > 0 {
                let text =
                    format!("node {}: {held} held, {tombstone_count} tombstones, {queued} queued", node.slot);
                self.ctx.ledger.fail("Memory", text);
            }
            let Stats { held, waiters, observers, tombstones, connections, .. } = stats;
            if [held, waiters, observers, tombstones, connections] != [0; 5] || pending > 0 {
                self.ctx.ledger.fail("Memory", format!("node {}: its engine retains {stats:?}", node.slot));
            }
            if node.connections() > 0 {
                self.ctx.ledger.fail("Memory", format!("node {} still has connections", node.slot));
            }
            states.push((node.raft.applied, table.hash(), node.replica.progress()));
        }
        states.dedup();
        if states.len() > 1 {
            self.ctx.ledger.fail("Replica", format!("the nodes' final states differ: {states:?}"));
        }
    }
}
