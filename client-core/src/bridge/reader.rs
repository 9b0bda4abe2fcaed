//! Detects that the reader of a completion queue has stalled, as a blocked event loop does.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use tokio::sync::Notify;

use crate::system::clock::SECOND;
use crate::system::mutex::Mutex;

/// How long a reader must also have left its queue alone. A short lease can expire during an ordinary pause.
const STALL_AFTER: u64 = 5 * SECOND;

/// The progress of a queue's reader. It has stalled once a grant has expired unclaimed.
#[derive(Default)]
pub(super) struct Reader {
    state: Mutex<State>,
    /// Notified when a reader that was found stalled polls its queue.
    pub(super) resumed: Notify,
}

#[derive(Default)]
struct State {
    /// For each unclaimed grant, the time from which it shows a stall, and a serial number. Drained grants count
    /// too, because a loop can block before it resumes their callers.
    unclaimed: BTreeSet<(u64, u64)>,
    last_serial: u64,
    /// The clock of the clients, from the first grant on.
    now: Option<fn() -> u64>,
    polled_at: u64,
    was_stalled: bool,
}

/// Counts a grant as unclaimed until it is dropped.
pub(super) struct Unclaimed(Arc<Reader>, (u64, u64));

impl Reader {
    /// Records a grant whose lease ends at `expiry` on the clock `now`.
    pub(super) fn granted(self: &Arc<Self>, now: fn() -> u64, expiry: u64) -> Unclaimed {
        let stalls_at = expiry.max(now().saturating_add(STALL_AFTER));
        let mut state = self.state.lock();
        state.last_serial += 1;
        let entry = (stalls_at, state.last_serial);
        state.now = Some(now);
        state.unclaimed.insert(entry);
        Unclaimed(Arc::clone(self), entry)
    }

    pub(super) fn polled(&self) {
        let mut state = self.state.lock();
        state.polled_at = state.now.map_or(0, |now| now());
        if mem::take(&mut state.was_stalled) {
            drop(state);
            self.resumed.notify_waiters();
        }
    }

    pub(super) fn is_stalled(&self) -> bool {
        let mut state = self.state.lock();
        let (Some(&(stalls_at, _)), Some(now)) = (state.unclaimed.first(), state.now) else { return false };
        let is_stalled = now() >= stalls_at.max(state.polled_at.saturating_add(STALL_AFTER));
        state.was_stalled |= is_stalled;
        is_stalled
    }
}

impl Drop for Unclaimed {
    fn drop(&mut self) {
        self.0.state.lock().unclaimed.remove(&self.1);
    }
}
