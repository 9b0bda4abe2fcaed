//! Decides when an event loop [borrows](crate::broker::LoopLoan) a client, and remembers its loans.

use std::sync::{Arc, Weak};

use smallvec::SmallVec;

use super::error::Core;
use crate::broker::LoopLoan;
use crate::runtime::Embedded;
use crate::system::clock::SECOND;
use crate::system::fork::ForkGuard;
use crate::system::mutex::Mutex;
use crate::system::padded::Padded;
use crate::system::poller::Poller;

/// Lending the sessions and taking them back costs as much as a few calls, so a loan starts only after this many
/// submissions in quick succession. That also limits the cost if other threads keep ending the loans.
const MIN_STREAK: u32 = 64;

/// The longest pause between two submissions of a streak. A loan would lapse during a longer one.
const MAX_PAUSE: u64 = 3 * SECOND / 1000;

type WeakCore = Weak<Padded<ForkGuard<Embedded>>>;

/// The borrowing side of one queue.
pub(super) struct Borrower {
    pub(super) poller: Arc<Poller>,
    max_burst: usize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number of calls since the last drain.
    burst: usize,
    streak: u32,
    submitted_at: u64,
    /// A loan does not keep its client open.
    loans: Vec<(WeakCore, Arc<LoopLoan>)>,
}

impl Borrower {
    pub(super) fn new(poller: Poller, max_burst: usize) -> Self {
        Self { poller: Arc::new(poller), max_burst, state: Mutex::default() }
    }

    /// Counts a submission of `calls`, and returns the loan of its client. That starts if the loop is busy enough.
    pub(super) fn submit(&self, core: &Core, calls: usize) -> Option<Arc<LoopLoan>> {
        let mut state = self.state.lock();
        state.burst = state.burst.saturating_add(calls);
        if state.burst >= self.max_burst {
            state.streak = 0;
            return None;
        }
        if let Some(loan) = state.loan(core) {
            return Some(loan);
        }
        let embedded = core.get()?;
        let now = embedded.shared().now();
        let is_quick = now.saturating_sub(state.submitted_at) <= MAX_PAUSE;
        (state.streak, state.submitted_at) = (if is_quick { state.streak + 1 } else { 1 }, now);
        if state.streak < MIN_STREAK {
            return None;
        }
        state.streak = 0;
        let loan = embedded.lend(&self.poller)?;
        state.loans.push((Arc::downgrade(core), Arc::clone(&loan)));
        Some(loan)
    }

    pub(super) fn end_burst(&self) {
        self.state.lock().burst = 0;
    }

    pub(super) fn loan(&self, core: &Core) -> Option<Arc<LoopLoan>> {
        self.state.lock().loan(core)
    }

    /// The loans that have not ended. The sockets of an ended one can keep the poller readable until the client thread
    /// has taken them back.
    pub(super) fn loans(&self) -> SmallVec<(Core, Arc<LoopLoan>), 2> {
        let loans = &mut self.state.lock().loans;
        loans.retain(|(_, loan)| !loan.has_ended());
        loans.iter().filter_map(|(core, loan)| Some((core.upgrade()?, Arc::clone(loan)))).collect()
    }
}

impl State {
    fn loan(&mut self, core: &Core) -> Option<Arc<LoopLoan>> {
        self.loans.retain(|(_, loan)| !loan.has_ended());
        let entry = self.loans.iter().find(|(known, _)| known.as_ptr() == Arc::as_ptr(core));
        entry.map(|(_, loan)| Arc::clone(loan))
    }
}
