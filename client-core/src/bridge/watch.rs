//! The position of a watch in the sequence of leaders.

use std::sync::Arc;

use crate::KeyStatus;
use crate::system::fork::ForkSafeMutex;

/// The state of a [watch](crate::Watch), for [`Client::next_leader`](super::Client::next_leader). Clones share it.
///
/// It advances when a result is claimed, so cancelling a completed step cannot lose a change. It does not keep
/// a client alive, and stays usable after a fork.
#[derive(Clone, Debug, Default)]
pub struct Watch(Arc<ForkSafeMutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The leader token of the last claimed result.
    seen: Option<u64>,
    seen_before_step: Option<u64>,
    rewinds: u64,
}

impl Watch {
    /// Undoes the latest step, even if another thread is claiming it. This is for a binding whose caller can
    /// cancel between the claim and the delivery.
    pub fn rewind(&self) {
        self.0.with(|state| (state.seen, state.rewinds) = (state.seen_before_step, state.rewinds + 1));
    }

    pub(super) fn step(&self) -> Step {
        self.0.with(|state| {
            state.seen_before_step = state.seen;
            Step { watch: self.clone(), seen: state.seen, rewinds: state.rewinds }
        })
    }
}

/// A step whose result has not been claimed.
#[derive(Debug)]
pub struct Step {
    watch: Watch,
    pub(super) seen: Option<u64>,
    rewinds: u64,
}

impl Step {
    pub(super) fn commit(self, status: &KeyStatus) {
        self.watch.0.with(|state| {
            if state.rewinds == self.rewinds {
                state.seen = Some(status.leader_token());
            }
        });
    }
}
