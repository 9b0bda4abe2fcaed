//! Piggybacks the commit index on the next entries.
//!
//! As soon as an entry commits, openraft sends the new commit index to the followers in an empty
//! append. Under load that is every second message, and the next append with entries carries the
//! same information. An empty append is therefore delayed briefly, and dropped if one with entries
//! follows.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::stream::{Fuse, Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, Sleep, sleep_until};

use crate::types::raft::Types;

/// The maximum delay of an empty append. It delays only the followers' commit index, not the
/// leader's responses to clients.
const WAIT: Duration = Duration::from_millis(5);

/// The stream of appends to one peer, without the empty ones that the next append makes redundant.
///
/// Dropping them is safe. The next append has the same leader and the same preceding entry, so the
/// peer accepts it only if it would have accepted them, and openraft treats acknowledgements as
/// cumulative.
pub(crate) struct Piggyback<S> {
    messages: Fuse<S>,
    waiting: Option<(AppendEntriesRequest<Types>, Instant)>,
    timer: Pin<Box<Sleep>>,
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Piggyback<S> {
    pub(crate) fn new(messages: S) -> Self {
        Self { messages: messages.fuse(), waiting: None, timer: Box::pin(sleep_until(Instant::now())) }
    }
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Stream for Piggyback<S> {
    type Item = AppendEntriesRequest<Types>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match self.messages.poll_next_unpin(cx) {
                Poll::Ready(Some(message)) if message.entries.is_empty() => {
                    let since = self.waiting.take().map_or_else(Instant::now, |(_, since)| since);
                    self.waiting = Some((message, since));
                }
                Poll::Ready(Some(message)) => {
                    self.waiting = None;
                    return Poll::Ready(Some(message));
                }
                // The stream has ended, so flush the delayed append.
                Poll::Ready(None) => return Poll::Ready(self.waiting.take().map(|(message, _)| message)),
                Poll::Pending => break,
            }
        }
        let Some((_, since)) = &self.waiting else { return Poll::Pending };
        let until = *since + WAIT;
        // An early timer costs one extra poll, which is cheaper than resetting it for every message.
        while self.timer.as_mut().poll(cx).is_ready() {
            if until <= Instant::now() {
                return Poll::Ready(self.waiting.take().map(|(message, _)| message));
            }
            self.timer.as_mut().reset(until);
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use openraft::EntryPayload;
    use tokio::sync::mpsc;

    use super::*;
    use crate::types::raft::{Entry, LogId, Vote};

    /// An append of the entries after `before` up to `last`, with the commit index `committed`.
    fn message(before: u64, last: u64, committed: u64) -> AppendEntriesRequest<Types> {
        let id = |index| LogId::new(1.into(), index);
        let entry = |index| Entry { log_id: id(index), payload: EntryPayload::Blank };
        AppendEntriesRequest {
            vote: Vote::new(1, 1),
            prev_log_id: Some(id(before)),
            entries: (before + 1..=last).map(entry).collect(),
            leader_commit: Some(id(committed)),
        }
    }

    /// The number of entries in an append, and its commit index.
    fn summary(message: &AppendEntriesRequest<Types>) -> (usize, Option<u64>) {
        (message.entries.len(), message.leader_commit.map(|id| id.index))
    }

    /// A stream under test and its input.
    fn piggyback() -> (
        mpsc::UnboundedSender<AppendEntriesRequest<Types>>,
        impl Stream<Item = AppendEntriesRequest<Types>> + Unpin,
    ) {
        let (feed, messages) = mpsc::unbounded_channel();
        let messages = futures_util::stream::unfold(messages, |mut messages| async {
            Some((messages.recv().await?, messages))
        });
        (feed, Piggyback::new(Box::pin(messages)))
    }

    #[tokio::test(start_paused = true)]
    async fn the_commit_index_is_piggybacked_on_entries() {
        let (feed, mut piggyback) = piggyback();
        for (before, last, committed) in [(1, 3, 1), (3, 3, 2), (3, 3, 3), (3, 4, 3), (4, 5, 3)] {
            feed.send(message(before, last, committed)).unwrap();
        }
        let begun = Instant::now();
        for expected in [(2, Some(1)), (1, Some(3)), (1, Some(3))] {
            assert_eq!(summary(&piggyback.next().await.unwrap()), expected);
        }
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn an_empty_append_is_sent_after_the_delay() {
        let (feed, mut piggyback) = piggyback();
        for round in 0..3 {
            let begun = Instant::now();
            feed.send(message(9, 9, 7)).unwrap();
            assert!(piggyback.next().now_or_never().is_none());
            tokio::time::advance(WAIT / 2).await;
            // A later empty append does not restart the delay.
            feed.send(message(9, 9, 8)).unwrap();
            assert_eq!(summary(&piggyback.next().await.unwrap()), (0, Some(8)));
            let waited = begun.elapsed();
            assert!(waited >= WAIT && waited < 2 * WAIT, "in round {round}: {waited:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_delayed_append_is_flushed_when_the_stream_ends() {
        let (feed, mut piggyback) = piggyback();
        feed.send(message(9, 9, 9)).unwrap();
        drop(feed);
        let begun = Instant::now();
        assert_eq!(summary(&piggyback.next().await.unwrap()), (0, Some(9)));
        assert!(piggyback.next().await.is_none());
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }
}
