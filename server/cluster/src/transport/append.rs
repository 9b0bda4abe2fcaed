//! The wire format of log entries. Each batch is sent with its age instead of a timestamp, because
//! the clocks of different nodes are unrelated.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use serde::{Deserialize, Serialize};
use ticketing_engine::Nanos;

use crate::types::lease_age::ProposedAt;
use crate::types::raft::{LogId, Types, Vote, proposed_at_mut, weight};

/// An append request with the ages of its batches.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Append {
    request: AppendEntriesRequest<Types>,
    /// The age of each batch in milliseconds. Most encode to one byte.
    ages_ms: Vec<u32>,
}

impl Append {
    /// Computes the ages as of `now`, the time of sending.
    pub(crate) fn new(mut request: AppendEntriesRequest<Types>, now: Nanos) -> Self {
        let batches = request.entries.iter_mut().filter_map(proposed_at_mut);
        let ages_ms = batches.map(|proposed_at| proposed_at.age_ms(now)).collect();
        Self { request, ages_ms }
    }

    /// Serializes the request. The buffer is preallocated, because growing it could double the
    /// memory use of a large request.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let bytes = self.request.entries.iter().map(weight).sum();
        postcard::serialize_with_flavor(self, Vec::with_capacity(bytes)).unwrap_or_default()
    }

    /// Converts the ages to local proposal times, given that the request arrived at `now`.
    pub(crate) fn arrived(self, now: Nanos) -> Result<AppendEntriesRequest<Types>, String> {
        let Self { mut request, ages_ms } = self;
        let mut ages = ages_ms.iter();
        for proposed_at in request.entries.iter_mut().filter_map(proposed_at_mut) {
            *proposed_at = ProposedAt::ago(now, *ages.next().ok_or("fewer ages than batches")?);
        }
        if ages.next().is_some() { Err("more ages than batches".to_owned()) } else { Ok(request) }
    }
}

/// The response to an [`Append`]. It has no room for openraft's conflict hint, so the leader finds the last
/// common entry by binary search.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum AppendResponse {
    Success,
    /// No release sends it, but it determines the numbers of the later variants.
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for AppendResponse {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::EntryPayload;
    use proptest::prelude::*;
    use ticketing_engine::SECOND;

    use super::*;
    use crate::types::calls::{decode, encode};
    use crate::types::lease_age::MILLISECOND;
    use crate::types::raft::{Command, Entry};

    fn entry(index: u64, command: Option<Command>) -> Entry {
        let payload = command.map_or(EntryPayload::Blank, EntryPayload::Normal);
        Entry { log_id: LogId::new(1.into(), index), payload }
    }

    fn batch(index: u64, proposed_at: ProposedAt) -> Entry {
        let record = Bytes::from_static(b"record");
        entry(index, Some(Command::Batch { term: 1, run: 1, seq: index, record, proposed_at }))
    }

    fn request(entries: Vec<Entry>) -> AppendEntriesRequest<Types> {
        AppendEntriesRequest { vote: Vote::new(1, 1), prev_log_id: None, entries, leader_commit: None }
    }

    /// Sends entries at `from` on the sender's clock, and receives them at `to` on the receiver's.
    fn sent(entries: Vec<Entry>, from: Nanos, to: Nanos) -> Vec<Entry> {
        let bytes = Append::new(request(entries), from).encode();
        decode::<Append>(&bytes).unwrap().arrived(to).unwrap().entries
    }

    fn since(entry: &mut Entry, now: Nanos) -> Nanos {
        proposed_at_mut(entry).unwrap().since(now)
    }

    #[test]
    fn responses_are_encoded_as_in_earlier_releases() {
        let sent = |result| encode(&AppendResponse::from(result));
        let log_id = LogId::new(7.into(), 9);
        assert_eq!(sent(Ok(Some(log_id))), [0]);
        assert_eq!(sent(Err(AppendError::Conflict { log_id, hint: None })), [2]);
        assert_eq!(sent(Err(AppendError::HigherVote(Vote::new_committed(8, 2)))), [3, 8, 1, 2, 1]);
    }

    #[test]
    fn ages_match_their_batches_among_other_entries() {
        let epoch = Command::Epoch { term: 1, run: 1, first_token: 1 };
        let entries = vec![
            entry(1, None),
            batch(2, ProposedAt::at(10 * SECOND)),
            entry(3, Some(epoch)),
            batch(4, ProposedAt::at(17 * SECOND)),
            batch(5, ProposedAt::default()),
        ];
        let mut entries = sent(entries, 20 * SECOND, 5_000 * SECOND);
        let now = 6_000 * SECOND;
        assert_eq!(since(&mut entries[1], now), 4_990 * SECOND);
        assert_eq!(since(&mut entries[3], now), 4_997 * SECOND);
        assert_eq!(
            since(&mut entries[4], now),
            5_000 * SECOND,
            "a batch of unknown age counts from its arrival"
        );
    }

    #[test]
    fn a_lease_with_an_unknown_proposal_time_counts_from_now() {
        assert_eq!(ProposedAt::default().since(7), 7);
        assert_eq!(ProposedAt::at(5).since(7), 5);
        assert_eq!(ProposedAt::default().age_ms(u64::MAX - 1), 0);
    }

    #[test]
    fn a_wrong_number_of_ages_is_rejected() {
        let entries = || vec![entry(1, None), batch(2, ProposedAt::at(1))];
        for (ages_ms, fits) in [(vec![], false), (vec![1], true), (vec![1, 2], false)] {
            let append = Append { request: request(entries()), ages_ms };
            assert_eq!(append.arrived(SECOND).is_ok(), fits);
        }
    }

    /// A serialized entry, on disk or on the wire, contains no reading of this node's clock.
    #[test]
    fn proposal_times_are_never_serialized() {
        let (known, unknown) =
            (encode(&batch(1, ProposedAt::at(12_345))), encode(&batch(1, ProposedAt::default())));
        assert_eq!(known, unknown);
        let mut read = decode::<Entry>(&known).unwrap();
        assert_eq!(proposed_at_mut(&mut read), Some(&mut ProposedAt::default()));
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// Across any number of hops, a lease never counts from before its proposal. It starts late
        /// by at most the total transit time plus one millisecond per hop.
        #[test]
        fn a_lease_is_never_early_and_late_only_by_transit_time(
            hops in prop::collection::vec((0..400 * SECOND, 0..3 * SECOND, 0..u64::MAX / 2), 1..6),
        ) {
            // `now` is true time. The current node's clock is ahead of it by `shown`.
            let (mut now, mut shown, mut entries) = (1_000 * SECOND, 0, vec![batch(1, ProposedAt::at(1_000 * SECOND))]);
            let mut total_transit = 0;
            for (count, (residence, transit, next_shown)) in hops.into_iter().enumerate() {
                let leaves = now + residence;
                now = leaves + transit;
                entries = sent(entries, leaves + shown, now + next_shown);
                (shown, total_transit) = (next_shown, total_transit + transit);
                let since = since(&mut entries[0], now + shown) - shown;
                prop_assert!(since >= 1_000 * SECOND, "early by {}", 1_000 * SECOND - since);
                prop_assert!(since <= 1_000 * SECOND + total_transit + (count as u64 + 1) * MILLISECOND);
            }
        }
    }
}
