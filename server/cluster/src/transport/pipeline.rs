//! The pipeline of appends to one follower, which must not pin the leader's log.
//!
//! openraft defers a purge while a replication stream needs any of its entries. Such a stream is therefore
//! failed. openraft then purges the entries, and sends the follower a snapshot.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use futures_util::{FutureExt as _, Stream, StreamExt as _, stream};
use openraft::LogIdOptionExt as _;
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::sync::watch;

use crate::types::raft::Types;

/// Maximum append requests in flight per peer.
const PIPELINE: usize = 64;

pub(super) type Appended = Result<AppendResult<Types>, RPCError<Types>>;

/// Sends `requests` in a pipeline and yields the responses. Yields an error as soon as the follower needs an
/// entry before `first_retained`, without waiting for a response.
pub(super) fn pipeline<F: Future<Output = Appended>>(
    requests: impl Stream<Item = AppendEntriesRequest<Types>> + Unpin,
    mut send: impl FnMut(AppendEntriesRequest<Types>) -> F,
    mut first_retained: watch::Receiver<u64>,
) -> impl Stream<Item = Appended> {
    // The first entry that this stream has sent and the follower has not acknowledged.
    let needed = Arc::new(AtomicU64::new(u64::MAX));
    let (sent, acknowledged) = (Arc::clone(&needed), Arc::clone(&needed));
    let calls = requests.map(move |request| {
        sent.fetch_min(request.prev_log_id.next_index(), Ordering::Relaxed);
        Box::pin(send(request))
    });
    let mut responses = in_order(calls);
    let overtaken = async move {
        // The sender lives as long as the log.
        let _ = first_retained.wait_for(|first| *first > needed.load(Ordering::Relaxed)).await;
        let problem = std::io::Error::other("the follower needs entries that are being purged");
        Some(Err(RPCError::Unreachable(Unreachable::new(&problem))))
    };
    let mut overtaken = Box::pin(overtaken.fuse());
    stream::poll_fn(move |context| {
        let Poll::Ready(response) = responses.poll_next_unpin(context) else {
            return overtaken.poll_unpin(context);
        };
        if let Some(Ok(Ok(last))) = &response {
            acknowledged.store(last.next_index(), Ordering::Relaxed);
        }
        Poll::Ready(response)
    })
}

/// Like `buffered`, but polls only the oldest call, because a call is sent even if its future is not polled.
/// `buffered` also wakes its own task after each new call, which polls the whole replication stream again.
fn in_order<F: Future + Unpin>(
    calls: impl Stream<Item = F> + Unpin,
) -> impl Stream<Item = F::Output> + Unpin {
    let (mut calls, mut in_flight) = (calls.fuse(), VecDeque::<F>::new());
    stream::poll_fn(move |context| {
        loop {
            if let Some(oldest) = in_flight.front_mut()
                && let Poll::Ready(response) = oldest.poll_unpin(context)
            {
                in_flight.pop_front();
                return Poll::Ready(Some(response));
            }
            if in_flight.len() == PIPELINE {
                return Poll::Pending;
            }
            match calls.poll_next_unpin(context) {
                Poll::Ready(Some(call)) => in_flight.push_back(call),
                Poll::Ready(None) if in_flight.is_empty() => return Poll::Ready(None),
                Poll::Ready(None) | Poll::Pending => return Poll::Pending,
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;

    use openraft::EntryPayload;
    use tokio::sync::oneshot;

    use super::*;
    use crate::types::raft::{Entry, LogId, Vote};

    #[test]
    fn calls_in_flight_are_bounded_and_complete_in_order() {
        let (senders, calls): (Vec<_>, Vec<_>) = (0..=PIPELINE).map(|_| oneshot::channel()).unzip();
        let sent = Cell::new(0);
        let mut responses = in_order(stream::iter(calls).inspect(|_| sent.set(sent.get() + 1)));
        for (index, sender) in senders.into_iter().enumerate().rev() {
            assert!(responses.next().now_or_never().is_none());
            assert_eq!(sent.get(), PIPELINE);
            sender.send(index).unwrap();
        }
        let responses = responses.collect::<Vec<_>>().now_or_never().unwrap();
        assert!(responses.into_iter().eq((0..=PIPELINE).map(Ok)));
    }

    #[tokio::test]
    async fn a_stream_fails_once_an_unacknowledged_entry_is_purged() {
        let id = |index| LogId::new(1.into(), index);
        let requests = stream::iter(5..=7).map(|index| AppendEntriesRequest {
            vote: Vote::new(1, 1),
            prev_log_id: Some(id(index - 1)),
            entries: vec![Entry { log_id: id(index), payload: EntryPayload::Blank }],
            leader_commit: None,
        });
        let send = |request: AppendEntriesRequest<Types>| async move {
            if request.prev_log_id != Some(id(4)) {
                std::future::pending::<()>().await;
            }
            Ok(Ok(Some(id(5))))
        };
        let first_retained = watch::Sender::new(5);
        let mut responses = pin!(pipeline(requests, send, first_retained.subscribe()));
        assert!(matches!(responses.next().now_or_never(), Some(Some(Ok(Ok(_))))));
        first_retained.send_replace(6);
        assert!(responses.next().now_or_never().is_none());
        first_retained.send_replace(7);
        assert!(matches!(responses.next().now_or_never(), Some(Some(Err(_)))));
    }
}
