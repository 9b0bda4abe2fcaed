//! Computes the gaps of a history from the periods that each store has recorded.

use serde::{Deserialize, Serialize};
use ticketing_engine::Progress;

/// Two conversions of one instant to wall time can differ by this much.
const JITTER_MS: u64 = 2;

/// The end of a period that is ongoing.
pub(crate) const ONGOING: u64 = u64::MAX;

/// A position in the replicated log: an epoch, and the number of its batches that were applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Position {
    /// The term, the run, and the first token, which distinguishes clusters.
    pub(crate) epoch: (u64, u64, u64),
    pub(crate) batches: u64,
}

impl Position {
    pub(crate) fn of(Progress { epoch, batches, first_token }: Progress) -> Option<Self> {
        epoch.map(|epoch| Self { epoch: (epoch.term, epoch.run, first_token), batches })
    }
}

/// A leadership epoch of one node. Its times are those of the engine in the ring, and Unix milliseconds elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Period {
    pub(crate) from: u64,
    /// The last time at which the node is known to have been the leader, or [`ONGOING`].
    pub(crate) to: u64,
    /// The end of the previous epoch in the log.
    pub(crate) follows: Option<Position>,
    /// The last batch whose holds were recorded.
    pub(crate) reached: Option<Position>,
}

/// The holds that a store has for some time, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Coverage {
    NotLeader,
    /// Any hold may be missing.
    Evicted,
    Notable,
    Complete,
}

/// A time span, in Unix milliseconds, with less than complete coverage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gap {
    pub(crate) from: u64,
    pub(crate) to: u64,
    pub(crate) coverage: Coverage,
}

impl Gap {
    /// The gap for lost holds that ended between two times, inclusive.
    pub(crate) const fn lost(first_ms: u64, last_ms: u64) -> Self {
        let (from, to) = (first_ms.saturating_sub(JITTER_MS), last_ms.saturating_add(JITTER_MS));
        Self { from, to, coverage: Coverage::Evicted }
    }
}

/// What one store, a node's memory or its files, has recorded.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Source {
    pub(crate) periods: Vec<Period>,
    /// The limits of the coverage within those periods. They may overlap.
    pub(crate) losses: Vec<Gap>,
}

impl Source {
    fn coverage(&self, at: u64) -> Coverage {
        if !self.periods.iter().any(|period| (period.from..period.to).contains(&at)) {
            return Coverage::NotLeader;
        }
        let losses = self.losses.iter().filter(|loss| (loss.from..loss.to).contains(&at));
        losses.map(|loss| loss.coverage).min().unwrap_or(Coverage::Complete)
    }
}

/// The spans that no source covers completely, oldest first. They do not overlap.
pub(crate) fn gaps(sources: &[Source]) -> Vec<Gap> {
    let periods = || sources.iter().flat_map(|source| &source.periods);
    // If an epoch continues the log exactly where the record of another ends, no hold has ended between them.
    let bridge = |next: &Period| {
        let previous = periods().filter(|it| it.reached.is_some() && it.reached == next.follows);
        Some(Period { from: previous.map(|it| it.to).max()?, to: next.from, ..*next })
    };
    let bridges = Source { periods: periods().filter_map(bridge).collect(), losses: Vec::new() };
    let losses = sources.iter().flat_map(|source| &source.losses).flat_map(|loss| [loss.from, loss.to]);
    let mut bounds = periods().flat_map(|it| [it.from, it.to]).chain(losses).collect::<Vec<_>>();
    bounds.extend([0, ONGOING]);
    bounds.sort_unstable();
    bounds.dedup_by(|later, earlier| *later - *earlier <= JITTER_MS);

    let mut gaps = Vec::<Gap>::new();
    for (&from, &to) in bounds.iter().zip(bounds.iter().skip(1)) {
        let best = sources.iter().chain([&bridges]).map(|source| source.coverage(to - 1)).max();
        match (best.unwrap_or(Coverage::NotLeader), gaps.last_mut()) {
            (Coverage::Complete, _) => {}
            (coverage, Some(last)) if last.to == from && last.coverage == coverage => last.to = to,
            (coverage, _) => gaps.push(Gap { from, to, coverage }),
        }
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::Coverage::{Evicted, NotLeader, Notable};
    use super::*;

    fn period(from: u64, to: u64, term: u64, [follows, reached]: [u64; 2]) -> Period {
        let position = |term, batches| Some(Position { epoch: (term, 1, 0), batches });
        Period { from, to, follows: position(term - 1, follows), reached: position(term, reached) }
    }

    fn spans(sources: &[Source]) -> Vec<(u64, u64, Coverage)> {
        gaps(sources).iter().map(|gap| (gap.from, gap.to, gap.coverage)).collect()
    }

    #[test]
    fn a_change_of_leader_is_a_gap_only_if_a_batch_went_unrecorded() {
        let node = |period| Source { periods: vec![period], losses: Vec::new() };
        let change =
            |applied| [node(period(100, 200, 1, [0, 7])), node(period(300, ONGOING, 2, [applied, 0]))];
        assert_eq!(spans(&change(7)), [(0, 100, NotLeader)]);
        assert_eq!(spans(&change(8)), [(0, 100, NotLeader), (200, 300, NotLeader)]);
    }

    #[test]
    fn the_best_source_counts_and_rounding_adds_no_gap() {
        let loss = |from, to, coverage| Gap { from, to, coverage };
        let memory = vec![loss(0, 300, Evicted), loss(0, 400, Notable)];
        let files = vec![loss(0, ONGOING, Notable), loss(150, 200, Evicted)];
        let sources = [(100, 500, memory), (101, 501, files)]
            .map(|(from, to, losses)| Source { periods: vec![period(from, to, 1, [0, 0])], losses });
        let expected = [
            (0, 100, NotLeader),
            (100, 150, Notable),
            (150, 200, Evicted),
            (200, 400, Notable),
            (500, ONGOING, NotLeader),
        ];
        assert_eq!(spans(&sources), expected);
    }
}
