//! Continuous checks: a healthy quorum serves, a slow or partially connected one commits, and memory stays bounded.

use super::{Endpoint, World, fail};
use crate::ledger::PLACE_GRACE;
use crate::time::{MILLISECOND, SECOND, Time};
use crate::{client, context, server};

/// A connected, healthy quorum serves within this time. It covers a shutdown and several split votes.
const MAX_OUTAGE: Time = 8 * SECOND;

/// A connected quorum commits within this time, even if its disks or links are slow, or other links lose large packets.
const MAX_SLOW_OUTAGE: Time = 20 * SECOND;

/// A leader that has waited longer for its quorum does not count as serving.
const MAX_QUORUM_WAIT: Time = 250 * MILLISECOND;

/// The heap of a server with a few clients, a few locks and a short log. A new process has allocated 27 MB.
const MAX_HEAP_BYTES: usize = 40 << 20;

impl World {
    pub(super) fn check_progress(&mut self, now: Time) {
        let leader = self.leader();
        let serves = leader.is_some_and(|slot| self.serves(slot));
        // Each leader on a narrow link takes seconds to notice it, and may have a successor with the same fault.
        let is_slow = !self.slow_disks.is_empty()
            || !self.narrow_links.is_empty()
            || self.nodes().iter().any(|node| self.slow_machines.contains(node));
        let must_serve = !serves && self.must_serve(leader);
        let commits = leader.is_some_and(|slot| self.commits(slot));
        // A leader is not replaced merely because another node has better links. If it needs a degraded follower,
        // its commits may be slow, so any progress counts as service.
        let serves_slowly = commits && leader.is_some_and(|slot| self.needs_degraded_follower(slot));
        if !must_serve || is_slow || serves_slowly {
            self.served_at = now;
        } else if now - self.served_at > MAX_OUTAGE {
            fail("Liveness", format!("a healthy quorum has not served for {} s", MAX_OUTAGE / SECOND));
        }
        if !must_serve || commits {
            self.progressed_at = now;
        } else if now - self.progressed_at > MAX_SLOW_OUTAGE {
            fail("Liveness", format!("a slow quorum has not committed for {} s", MAX_SLOW_OUTAGE / SECOND));
        }
        if leader.and_then(server::cluster).is_none_or(|it| it.state().borrow().isolated_term.is_none()) {
            self.connected_at = now;
        }
        let outlasts_grace = now - self.connected_at >= PLACE_GRACE;
        for number in 0..self.plan.clients {
            let endpoint = Endpoint::Client(number);
            let is_cut_off = self.cuts.iter().any(|&(from, to)| from == endpoint || to == endpoint)
                && leader.is_none_or(|slot| !self.is_connected(endpoint, Endpoint::Node(slot)));
            // Unlike a node, a client learns a new address only from DNS.
            let awaits_dns = self.moved.is_some_and(|moved| leader.is_none_or(|slot| slot == moved));
            let is_healthy = self.is_healthy(endpoint) && !is_cut_off && !awaits_dns;
            client::with(number, |ctx, client| {
                // A single address may be a load balancer, so such a client disconnects from an isolated leader.
                let loses_positions = client.has_one_address && outlasts_grace;
                if is_healthy && now >= client.proxy_fails_until && !loses_positions {
                    ctx.availability(number).sample(now, serves);
                } else {
                    ctx.availability(number).disturb(now);
                }
            });
        }
        if leader.is_some_and(|slot| Endpoint::Node(slot).machine().runs()) {
            self.led_at = now;
        }
        context::with(|ctx| {
            if now - self.led_at > MAX_OUTAGE {
                ctx.leaderless_at = now;
            }
            if leader.is_some_and(|slot| Endpoint::Node(slot).machine().is_paused) {
                ctx.leader_paused_at = now;
            }
            while let Some((_, token)) = ctx.received.pop_front_if(|(due, _)| *due <= now) {
                ctx.ledger.check_wanted(token);
            }
        });
        for node in self.nodes() {
            let bytes = node.machine().pid.map_or(0, ticketing_kernel::Pid::heap_bytes);
            if bytes > MAX_HEAP_BYTES {
                fail("Memory", format!("{node:?} uses {bytes} bytes"));
            }
        }
    }

    /// Whether this leader can commit promptly.
    fn serves(&self, slot: u8) -> bool {
        // Established connections need no DNS.
        self.works(Endpoint::Node(slot))
            && self.reaches_quorum(slot, |node| self.works(node))
            && server::with(slot, |ctx, node| {
                node.server.committing_since.is_none_or(|since| ctx.now - since < MAX_QUORUM_WAIT)
            })
    }

    /// Whether this leader has a quorum only with a degraded follower, such as one with a limited or lossy link.
    fn needs_degraded_follower(&self, slot: u8) -> bool {
        let is_degraded = |node: Endpoint| node.machine().runs() && self.degraded.contains(&node);
        !self.reaches_quorum(slot, |node| self.works(node))
            && self.reaches_quorum(slot, |node| self.works(node) || is_degraded(node))
    }

    /// Whether this leader has two-way links to a quorum of nodes that satisfy `counts`.
    fn reaches_quorum(&self, leader: u8, counts: impl Fn(Endpoint) -> bool) -> bool {
        self.is_quorum(|slot| {
            counts(Endpoint::Node(slot)) && self.is_connected(Endpoint::Node(leader), Endpoint::Node(slot))
        })
    }

    /// Whether this leader is idle, or has proposed a batch since the last check.
    fn commits(&self, slot: u8) -> bool {
        server::with(slot, |_, node| {
            node.machine.runs()
                && (node.server.committing_since.is_none() || node.server.proposed_at > self.progressed_at)
        })
    }

    /// Whether some node could be elected and commit: it has two-way links to a quorum, and none of those nodes has
    /// a more recent log. They must be healthy apart from their speed, but need no links to each other.
    fn must_serve(&self, leader: Option<u8>) -> bool {
        let is_usable = |slot: u8| {
            let node = Endpoint::Node(slot);
            self.members.contains(&slot) && self.works_slowly(node) && !self.lacks_addresses(node)
        };
        let last_entry = |slot| server::cluster(slot).and_then(|cluster| cluster.last_entry());
        let can_lead = |&hub: &u8| {
            is_usable(hub)
                && self.is_quorum(|slot| {
                    is_usable(slot) && self.carries_entries(hub, slot) && last_entry(slot) <= last_entry(hub)
                })
        };
        !context::with(|ctx| ctx.ledger.is_closed)
            && leader.is_none_or(|slot| !self.degraded.contains(&Endpoint::Node(slot)))
            && self.members.iter().any(can_lead)
    }

    /// Whether packets of any size pass between two nodes, in both directions.
    fn carries_entries(&self, one: u8, other: u8) -> bool {
        let (one, other) = (Endpoint::Node(one), Endpoint::Node(other));
        self.is_connected(one, other)
            && !self.narrow_links.contains(&(one, other))
            && !self.narrow_links.contains(&(other, one))
    }

    fn is_healthy(&self, endpoint: Endpoint) -> bool {
        self.works(endpoint) && !self.lacks_addresses(endpoint)
    }

    /// Whether it is healthy, apart from its DNS.
    fn works(&self, endpoint: Endpoint) -> bool {
        self.works_slowly(endpoint)
            && !self.slow_machines.contains(&endpoint)
            && !matches!(endpoint, Endpoint::Node(slot) if self.slow_disks.contains(&slot))
    }

    /// Whether it is healthy, apart from its DNS and its speed.
    fn works_slowly(&self, endpoint: Endpoint) -> bool {
        endpoint.machine().runs()
            && !self.degraded.contains(&endpoint)
            && match endpoint {
                Endpoint::Node(slot) => self.may_vote(slot) && !self.stalled_disks.contains(&slot),
                Endpoint::Client(_) => true,
            }
    }

    fn is_connected(&self, one: Endpoint, other: Endpoint) -> bool {
        !self.cuts.contains(&(one, other)) && !self.cuts.contains(&(other, one))
    }
}
