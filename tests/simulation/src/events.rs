//! Scheduled events, in time order.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use ticketing_engine::{BatchOutcome, Epoch, Seq};
use tokio::sync::oneshot;

use crate::cluster::Message;
use crate::cluster::log::Command;
use crate::network::endpoint::{Endpoint, Side};
use crate::scripts::Step;
use crate::time::Time;

#[derive(Debug)]
pub(crate) enum Event {
    /// For one incarnation of a node. Later incarnations never see it.
    Node {
        slot: u8,
        incarnation: u32,
        what: NodeEvent,
    },
    /// The next chunk of a stream arrives.
    Arrives {
        conn: u64,
        to: Side,
    },
    /// This side's kernel checks whether the peer is still reachable.
    CheckAlive {
        conn: u64,
        side: Side,
    },
    World(WorldEvent),
}

#[derive(Debug)]
pub(crate) enum NodeEvent {
    Peer(Box<Message>),
    /// The server rereads the leadership state.
    Leads,
    /// Raft receives a proposal.
    Propose(Box<Command>),
    BatchOutcome {
        epoch: Epoch,
        seq: Seq,
        outcome: BatchOutcome,
    },
    /// The outcome of the proposal to start this epoch.
    Epoch {
        epoch: Epoch,
        begun: bool,
    },
}

#[derive(Debug)]
pub(crate) enum WorldEvent {
    Fault,
    Script(Step),
    Repair(Repair),
    Elect,
    /// The current leader is deposed.
    Depose,
    /// Leaders resume replication after message loss.
    Resync,
    /// The operator of an upgrade takes the next step.
    Operate,
    /// This incarnation polls the feature levels of its peers.
    Agree(u8, u32),
    /// A process without an ID requests one.
    Join(u8),
    /// A client connects. The reply is the connection's number.
    Connect {
        client: u8,
        slot: u8,
        answer: oneshot::Sender<Option<u64>>,
    },
    /// The client that received this token must have used or released it by now.
    GrantReceived(u64),
    /// A burst of requests starts or ends.
    Burst(bool),
    /// No more faults.
    Calm,
    /// From now on, every request must get a response.
    Fair,
    /// No more acquires.
    Quiet,
    /// All requests must have completed.
    Settled,
    /// All probes must have completed.
    Probed,
    /// No state may remain.
    End,
}

/// How a fault ends.
#[derive(Debug)]
pub(crate) enum Repair {
    Heal(Vec<(Endpoint, Endpoint)>),
    /// This incarnation resumes.
    Resume(Endpoint, u32),
    Start(Endpoint),
    /// A client exits and restarts.
    End(Endpoint),
    Speed(Endpoint),
    Accept,
    /// A draining server transfers leadership, and then stops.
    HandOver(u8, u32),
    Stop(u8, u32),
}

/// The event queue.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    heap: BinaryHeap<Reverse<Entry>>,
    pushed: u64,
}

#[derive(Debug)]
struct Entry {
    at: Time,
    /// Orders simultaneous events by insertion.
    order: u64,
    event: Event,
}

impl Queue {
    pub(crate) fn push(&mut self, at: Time, event: Event) {
        self.pushed += 1;
        self.heap.push(Reverse(Entry { at, order: self.pushed, event }));
    }

    /// The time of the next event.
    pub(crate) fn next_at(&self) -> Option<Time> {
        self.heap.peek().map(|Reverse(entry)| entry.at)
    }

    pub(crate) fn pop(&mut self) -> Option<Event> {
        self.heap.pop().map(|Reverse(entry)| entry.event)
    }

    /// The total number of events ever scheduled.
    pub(crate) const fn pushed(&self) -> u64 {
        self.pushed
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.order) == (other.at, other.order)
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        (self.at, self.order).cmp(&(other.at, other.order))
    }
}
