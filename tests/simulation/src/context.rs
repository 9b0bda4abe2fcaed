//! The state that all parts of a run share.

use std::cell::RefCell;

use tokio::sync::watch;

use crate::cluster::members::Members;
use crate::events::{Event, NodeEvent, Queue, WorldEvent};
use crate::lease_mutants::Extensions;
use crate::ledger::Ledger;
use crate::network::Network;
use crate::plan::Plan;
use crate::random::Random;
use crate::record::Record;
use crate::release::Operator;
use crate::time::{self, SECOND, Time};
use crate::trace::{Line, Trace};

/// The key of the election in an extended run.
pub(crate) const ELECTION: &str = "election";

/// The time within which a client releases an unwanted grant.
const RELEASE_TIMEOUT: Time = 5 * SECOND;

thread_local! {
    static CONTEXT: RefCell<Option<Box<Context>>> = const { RefCell::new(None) };
}

/// Everything except the processes.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) now: Time,
    pub(crate) plan: Plan,
    pub(crate) queue: Queue,
    pub(crate) random: Random,
    pub(crate) network: Network,
    pub(crate) members: Members,
    pub(crate) operator: Operator,
    pub(crate) ledger: Ledger,
    pub(crate) record: Record,
    pub(crate) trace: Trace,
    /// Whether each process's internal invariants are checked at every step.
    pub(crate) checks: bool,
    /// Faults have ended.
    pub(crate) calm: bool,
    /// Their effects have ended too, so every new request must get a response.
    pub(crate) fair: bool,
    pub(crate) workload: watch::Sender<Workload>,
    /// The probability that a leader rejects a proposal without appending it.
    pub(crate) refusal: f64,
    /// Acquires without a response, which the `SendsAgain` mutant resends.
    pub(crate) lost: Vec<((u8, u32), Vec<u8>)>,
    pub(crate) extensions: Extensions,
    /// The run has finished.
    pub(crate) over: bool,
}

/// The phase of the workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Workload {
    #[default]
    Normal,
    Burst,
    /// No new acquires start.
    Quiet,
}

/// Makes the context available to all tasks.
pub(crate) fn put(ctx: Box<Context>) {
    CONTEXT.set(Some(ctx));
}

/// Takes the context back, if it is present.
pub(crate) fn take() -> Option<Box<Context>> {
    let mut ctx = CONTEXT.take()?;
    ctx.now = time::now();
    Some(ctx)
}

/// Gives a task access to the context. Returns `None` after the run has finished.
pub(crate) fn with<R>(act: impl FnOnce(&mut Context) -> R) -> Option<R> {
    // The thread-local may already be destroyed when the thread exits.
    let used = CONTEXT.try_with(|it| {
        let mut it = it.borrow_mut();
        let ctx = it.as_deref_mut()?;
        ctx.now = time::now();
        Some(act(ctx))
    });
    used.ok().flatten()
}

impl Context {
    pub(crate) fn note(&mut self, line: Line) {
        self.trace.note(self.now, line);
    }

    pub(crate) fn node_in(&mut self, pause: Time, slot: u8, incarnation: u32, what: NodeEvent) {
        self.queue.push(self.now + pause, Event::Node { slot, incarnation, what });
    }

    pub(crate) fn world_in(&mut self, pause: Time, what: WorldEvent) {
        self.queue.push(self.now + pause, Event::World(what));
    }

    /// Records that a client received a grant.
    pub(crate) fn received(&mut self, owner: u64, token: u64, ends_ms: u32) {
        self.ledger.received(owner, token);
        if let Some(until) = self.extensions.granted(self.plan.mutant, owner, ends_ms) {
            self.ledger.check_lease_end(token, until);
        }
        if self.fair {
            self.world_in(RELEASE_TIMEOUT, WorldEvent::GrantReceived(token));
        }
    }
}
