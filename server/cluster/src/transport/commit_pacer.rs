//! Advances a follower's commit index in steps, so that it applies small entries in batches.
//!
//! Waking the state machine costs a follower several times as much as applying one small entry. Raft permits a lower
//! commit index, which delays neither the entries nor the leader's responses to clients.

use std::time::Duration;

use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use crate::types::raft::{LogId, Types, weight};

/// How long appends may repeat a commit index.
const MAX_AGE: Duration = Duration::from_millis(5);

/// The weight of the entries that may repeat a commit index. A large batch would delay the next acknowledgement.
const MAX_BYTES: usize = 4096;

/// Paces the commit index in the appends to one follower.
#[derive(Default)]
pub(super) struct CommitPacer {
    /// The commit index of the current step, and the end of that step.
    step: Option<(Option<LogId>, Instant)>,
    bytes: usize,
}

impl CommitPacer {
    /// Lowers the commit index of `request` to that of the current step, or starts the next step.
    pub(super) fn pace(&mut self, now: Instant, request: &mut AppendEntriesRequest<Types>) {
        self.bytes += request.entries.iter().map(weight).sum::<usize>();
        // When the last entry commits, another append follows. Otherwise, this one may be the last.
        let awaits_commit = request.entries.last().map(|entry| entry.log_id) > request.leader_commit;
        match self.step {
            Some((committed, end)) if awaits_commit && now < end && self.bytes <= MAX_BYTES => {
                request.leader_commit = request.leader_commit.min(committed);
            }
            Some(_) | None => *self = Self { step: Some((request.leader_commit, now + MAX_AGE)), bytes: 0 },
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::types::raft::{Entry, Vote};

    #[test]
    fn the_commit_index_is_repeated_only_while_few_entries_await_a_commit() {
        let id = |index| LogId::new(1.into(), index);
        let (mut pacer, start) = (CommitPacer::default(), Instant::now());
        let mut sent = |elapsed, before: u64, last, committed| {
            let entry = |index| Entry { log_id: id(index), payload: EntryPayload::Blank };
            let mut request = AppendEntriesRequest {
                vote: Vote::new(1, 1),
                prev_log_id: Some(id(before)),
                entries: (before + 1..=last).map(entry).collect(),
                leader_commit: Some(id(committed)),
            };
            pacer.pace(start + elapsed, &mut request);
            request.leader_commit.unwrap().index
        };
        assert_eq!(sent(Duration::ZERO, 1, 2, 1), 1);
        assert_eq!(sent(MAX_AGE / 2, 2, 3, 2), 1);
        assert_eq!(sent(MAX_AGE, 3, 4, 3), 3, "the step has ended");
        assert_eq!(sent(MAX_AGE, 4, 4, 4), 4, "the append is empty");
        assert_eq!(sent(MAX_AGE, 4, 5, 5), 5, "the entries have committed");
        assert_eq!(sent(MAX_AGE, 5, 7, 6), 5);
        assert_eq!(sent(MAX_AGE, 7, 1000, 7), 7, "the entries are large");
    }
}
