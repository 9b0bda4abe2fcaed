//! The waiters whose queue entries have not been replicated yet, in order of arrival.
//!
//! Waiters that arrive in a burst get consecutive IDs, so the list is run-length encoded and
//! 100,000 of them take a few kilobytes. Per-waiter storage would be freed almost immediately, but
//! the allocator would retain the memory for seconds.

use std::collections::VecDeque;

use crate::state::ids::WaiterId;

/// The maximum length of a run. It limits how many departed waiters one remaining waiter can pin.
const MAX_RUN_LEN: u32 = 64;

/// The number of runs of departed waiters that may accumulate before they are pruned.
const MAX_STALE_RUNS: usize = 1024;

/// Waiters with consecutive IDs and arrival numbers, starting at `id` and `arrival`.
#[derive(Clone, Copy, Debug)]
struct Run {
    id: WaiterId,
    len: u32,
    arrival: u64,
}

/// The list may include waiters that have since left.
#[derive(Debug, Default)]
pub(crate) struct UnreplicatedWaiters {
    runs: VecDeque<Run>,
}

impl UnreplicatedWaiters {
    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Returns the ID and arrival number of the oldest waiter.
    pub(crate) fn first(&self) -> Option<(WaiterId, u64)> {
        self.runs.front().map(|run| (run.id, run.arrival))
    }

    /// Appends a waiter, which must be the latest arrival.
    pub(crate) fn push(&mut self, id: WaiterId, arrival: u64) {
        match self.runs.back_mut() {
            Some(last) if last.len < MAX_RUN_LEN && last.end() == (id, arrival) => last.len += 1,
            Some(_) | None => self.runs.push_back(Run { id, len: 1, arrival }),
        }
    }

    pub(crate) fn pop(&mut self) {
        let Some(first) = self.runs.front_mut() else { return };
        if first.len > 1 {
            *first = Run { id: WaiterId(first.id.0 + 1), len: first.len - 1, arrival: first.arrival + 1 };
            return;
        }
        self.runs.pop_front();
        if self.runs.is_empty() && self.runs.capacity() > MAX_STALE_RUNS {
            self.runs = VecDeque::new();
        }
    }

    /// Drops runs of departed waiters if they may far outnumber the current `waiters`. Otherwise
    /// they would accumulate while nothing is replicated.
    pub(crate) fn prune(&mut self, waiters: usize, is_present: impl Fn(WaiterId, u64) -> bool) {
        if self.runs.len() > 2 * waiters + MAX_STALE_RUNS {
            self.runs.retain(|run| run.iter().any(|(id, arrival)| is_present(id, arrival)));
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (WaiterId, u64)> {
        self.runs.iter().flat_map(Run::iter)
    }
}

impl Run {
    /// Returns the ID and arrival number that would extend this run.
    const fn end(&self) -> (WaiterId, u64) {
        (WaiterId(self.id.0.wrapping_add(self.len)), self.arrival + self.len as u64)
    }

    fn iter(&self) -> impl Iterator<Item = (WaiterId, u64)> {
        (self.id.0..).map(WaiterId).zip(self.arrival..).take(self.len as usize)
    }
}

/// The waiters must be in order of arrival.
impl FromIterator<(WaiterId, u64)> for UnreplicatedWaiters {
    fn from_iter<I: IntoIterator<Item = (WaiterId, u64)>>(waiters: I) -> Self {
        let mut unreplicated = Self::default();
        waiters.into_iter().for_each(|(id, arrival)| unreplicated.push(id, arrival));
        unreplicated
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn burst_of_waiters_takes_little_memory() {
        let burst = (0..100_000).map(|number| (WaiterId(number), u64::from(number) + 7));
        assert!(burst.collect::<UnreplicatedWaiters>().runs.capacity() * size_of::<Run>() <= 32 * 1024);
    }

    #[test]
    fn departed_waiters_are_pruned() {
        let mut unreplicated = UnreplicatedWaiters::default();
        for arrival in 0..100_000 {
            unreplicated.push(WaiterId(u32::from(arrival % 2 == 0)), arrival);
            unreplicated.prune(1, |_, there| there == 50);
        }
        assert!(unreplicated.runs.len() <= 3 + MAX_STALE_RUNS);
        assert!(unreplicated.iter().any(|(_, arrival)| arrival == 50));
    }

    proptest! {
        #[test]
        fn matches_a_vec_deque(bursts in prop::collection::vec((0u32..5, 1u64..3, 1usize..200), 0..20)) {
            let mut model = VecDeque::new();
            let mut unreplicated = UnreplicatedWaiters::default();
            let mut next = 0;
            for (id, gap, many) in bursts {
                next += gap;
                for waiter in (id..).map(WaiterId).zip(next..).take(many) {
                    model.push_back(waiter);
                    unreplicated.push(waiter.0, waiter.1);
                }
                next += many as u64;
                prop_assert!(unreplicated.iter().eq(model.iter().copied()));
                for _ in 0..many / 2 {
                    prop_assert_eq!(unreplicated.first(), model.pop_front());
                    unreplicated.pop();
                }
            }
        }
    }
}
