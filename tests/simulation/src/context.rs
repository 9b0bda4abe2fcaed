//! The state that all processes of a run share with the checkers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::thread::{self, Thread};

use ticketing_cluster::observer::Command;
use ticketing_kernel as kernel;

use crate::availability::Availability;
use crate::lease_mutants::Extensions;
use crate::ledger::Ledger;
use crate::mix::Mix;
use crate::plan::Plan;
use crate::random::Random;
use crate::record::Record;
use crate::tenants::Policy;
use crate::time::{SECOND, Time};

/// The key of the election in an extended run.
pub(crate) const ELECTION: &str = "election";

/// The time within which a client releases an unwanted grant.
const RELEASE_TIMEOUT: Time = 5 * SECOND;

static CONTEXT: OnceLock<Mutex<Context>> = OnceLock::new();

/// Everything except the processes.
#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) now: Time,
    pub(crate) plan: Plan,
    pub(crate) random: Random,
    pub(crate) ledger: Ledger,
    pub(crate) record: Record,
    /// By client.
    pub(crate) availability: BTreeMap<u8, Availability>,
    pub(crate) leader_paused_at: Time,
    /// When a leader last started to serve.
    pub(crate) epoch_started_at: Time,
    /// The last time at which the cluster had been without a running leader for longer than any election takes.
    pub(crate) leaderless_at: Time,
    /// Faults and their effects have ended, so every new request must get a response.
    pub(crate) fair: bool,
    /// Only routine maintenance is in progress, so no acquire may fail.
    pub(crate) forbids_errors: bool,
    pub(crate) workload: Workload,
    pub(crate) extensions: Extensions,
    /// Every version of the tenants file, if there is one.
    pub(crate) policies: Vec<Policy>,
    /// Tokens that their clients must have used or released by the given time.
    pub(crate) received: VecDeque<(Time, u64)>,
    /// The controller is woken after this many more writes between nodes.
    pub(crate) peer_writes_left: u64,
    /// The first node that applies a new entry of this kind is killed.
    pub(crate) crash_at: Option<fn(&Command) -> bool>,
    /// The machine of that node. It stays down until the controller takes this.
    pub(crate) crashed: Option<u8>,
    /// The body of the last successful response of the admin API.
    pub(crate) last_response: Option<String>,
    /// Client connections that closed in the middle of a member list.
    pub(crate) partial_member_lists: u32,
    /// Acquires that were indeterminate because their grant expired during a leader change.
    pub(crate) grants_expired_in_flight: u32,
    /// Calls of `hold` whose wait elapsed before they could reattach to a new leader.
    pub(crate) waits_ended_in_leader_change: u32,
    /// The owners of all chained acquires.
    pub(crate) links: BTreeSet<u64>,
    /// Grants of chained acquires that a client found with a verify.
    pub(crate) recovered_links: u32,
    /// The scripted calls of `hold` or `acquire_all` that have not returned.
    pub(crate) default_holds: u32,
    pub(crate) controller: Thread,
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

/// Creates the context, on the controller's thread.
pub(crate) fn start(plan: Plan, random: Random) {
    CONTEXT.get_or_init(|| {
        Mutex::new(Context {
            now: 0,
            policies: Vec::from_iter((plan.mix == Mix::Tenants).then_some(Policy::AMPLE)),
            plan,
            random,
            ledger: Ledger::default(),
            record: Record::default(),
            availability: BTreeMap::new(),
            leader_paused_at: 0,
            epoch_started_at: 0,
            leaderless_at: 0,
            fair: false,
            forbids_errors: false,
            workload: Workload::Normal,
            extensions: Extensions::default(),
            received: VecDeque::new(),
            peer_writes_left: 0,
            crash_at: None,
            crashed: None,
            last_response: None,
            partial_member_lists: 0,
            grants_expired_in_flight: 0,
            waits_ended_in_leader_change: 0,
            links: BTreeSet::new(),
            recovered_links: 0,
            default_holds: 0,
            controller: thread::current(),
        })
    });
}

/// Runs `act`, which must not block: its process could be killed meanwhile.
pub(crate) fn with<R>(act: impl FnOnce(&mut Context) -> R) -> R {
    let ctx = &mut *CONTEXT.wait().lock().unwrap_or_else(PoisonError::into_inner);
    ctx.now = kernel::now();
    let was_valid = ctx.ledger.broken().is_none();
    let result = kernel::untracked(|| act(ctx));
    if was_valid && ctx.ledger.broken().is_some() {
        ctx.controller.unpark();
    }
    result
}

impl Context {
    /// Records that a client received a grant.
    pub(crate) fn received(&mut self, owner: u64, token: u64, ends_ms: u32) {
        self.ledger.received(self.now, owner, token);
        if let Some(until) = self.extensions.granted(self.plan.mutant, owner, ends_ms) {
            self.ledger.check_lease_end(token, until);
        }
        self.expect_use(token);
    }

    /// Without faults, the client must soon use or release this grant.
    pub(crate) fn expect_use(&mut self, token: u64) {
        if self.fair {
            self.received.push_back((self.now + RELEASE_TIMEOUT, token));
        }
    }

    pub(crate) fn availability(&mut self, client: u8) -> &mut Availability {
        self.availability.entry(client).or_default()
    }
}
