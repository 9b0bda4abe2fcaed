//! The end of a run: once the faults have stopped, the cluster converges, serves and frees all state.

use ticketing_engine::Stats;

use super::faults::Crash;
use super::{Endpoint, Step, World, fail};
use crate::client;
use crate::context::{self, Workload};
use crate::plan::MAX_LONG_WAIT_SECS;
use crate::server::{self, cluster};
use crate::time::{MINUTE, SECOND, Time};

/// The time in which clients notice silent connections, and proxies forward their last bytes.
const AFTEREFFECTS: Time = 25 * SECOND;

/// The longest wait, an overdue response, a verify and a release.
const MAX_REQUEST_TIME: Time = (MAX_LONG_WAIT_SECS + 5 + 30 + 5 + 15) * SECOND;

/// Longer than any lease, and a minute longer than a tombstone's lifetime.
const MAX_STATE_LIFETIME: Time = 11 * MINUTE;

impl World {
    pub(crate) fn check_recovery(&mut self) -> Step {
        self.expect("every member is a voter", AFTEREFFECTS, Self::is_complete)?;
        if self.plan.loses_quorum {
            self.lose_quorum();
            self.pass(AFTEREFFECTS)?;
            return self.probe(false);
        }
        self.pass(AFTEREFFECTS)?;
        context::with(|ctx| ctx.fair = true);
        self.pass(10 * SECOND)?;
        client::set_workload(Workload::Quiet);
        self.expect("all requests complete", MAX_REQUEST_TIME, |_| {
            client::all(|clients| clients.iter().all(|client| client.waiting == 0))
        })?;
        self.probe(true)?;
        self.wait(MINUTE, |_| context::with(|ctx| ctx.received.is_empty()))?;
        for number in 0..self.plan.clients {
            self.crash(Endpoint::Client(number), Crash::Process, 60 * MINUTE);
        }
        if !self.wait(MAX_STATE_LIFETIME, Self::is_empty)? {
            let stats = server::all(|nodes| nodes.iter().map(|node| node.server.stats).collect::<Vec<_>>());
            fail("Memory", format!("state outlives all clients: {stats:?}"));
        }
        self.expect("all replicas are equal", 5 * SECOND, |world| {
            let applied = |&slot: &u8| cluster(slot).map(|cluster| cluster.status().applied);
            world.members.iter().map(applied).is_sorted_by(|one, other| one.is_some() && one == other)
        })
    }

    /// Every client acquires a key of its own.
    fn probe(&mut self, is_granted: bool) -> Step {
        client::all(|clients| clients.iter().for_each(client::Client::start_probe));
        let results = || client::all(|clients| clients.iter().map(|client| client.probe).collect::<Vec<_>>());
        self.expect("all probes complete", MINUTE, |_| !results().contains(&None))?;
        if results().contains(&Some(!is_granted)) {
            fail(
                if is_granted { "Liveness" } else { "Identity" },
                format!("probes granted: {:?}", results()),
            );
        }
        Ok(())
    }

    /// Only a long run waits for tombstones, which last ten minutes.
    fn is_empty(&self) -> bool {
        self.members.iter().all(|&slot| {
            let Some(replica) = cluster(slot).and_then(|cluster| cluster.replica()) else { return false };
            let (table, (stats, pending)) =
                (replica.table(), server::with(slot, |_, node| node.server.stats));
            let Stats { held, waiters, observers, tombstones, connections, .. } = stats;
            table.held() + table.share_count() + table.queued() + pending == 0
                && held + waiters + observers + connections == 0
                && (!self.plan.is_long || (tombstones, table.tombstone_count()) == (0, 0))
        })
    }

    /// A quorum loses its state at once, after which the cluster must never commit again.
    fn lose_quorum(&mut self) {
        let last = self.members.iter().filter_map(|&slot| Some(cluster(slot)?.status().last_log_index)).max();
        context::with(|ctx| {
            (ctx.ledger.state_lost, ctx.ledger.last_acknowledged) = (true, last.unwrap_or(0));
        });
        for node in self.nodes().into_iter().take(self.quorum()) {
            let (crash, lasts) = (self.any_crash(), self.random.around(SECOND));
            self.crash(node, crash, lasts);
        }
    }
}
