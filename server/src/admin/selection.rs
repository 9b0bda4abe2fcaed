//! Sorts and paginates the held locks.

use std::collections::BinaryHeap;
use std::sync::Arc;

use axum::http::StatusCode;
use serde::Deserialize;
use ticketing_engine::{ConnId, HeldKey, Nanos};

use crate::admin::caller::ErrorResponse;
use crate::policy::{Credential, Right};

/// The maximum page size.
const MAX_PAGE_SIZE: usize = 1000;

/// The query parameters of `GET /locks`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ListParams {
    /// The key prefix.
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    sort: Sort,
    #[serde(default = "default_limit")]
    limit: usize,
    /// The cursor from the previous page.
    #[serde(default)]
    after: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Sort {
    /// The oldest grant first.
    #[default]
    Age,
    /// The longest queue first.
    Queue,
    /// The lease that expires first.
    End,
}

pub(crate) const fn default_limit() -> usize {
    100
}

/// Validates a page size.
pub(crate) fn check_limit(limit: usize) -> Result<(), ErrorResponse> {
    if (1..=MAX_PAGE_SIZE).contains(&limit) {
        return Ok(());
    }
    Err((StatusCode::BAD_REQUEST, format!("limit is {limit}; it must be 1 to {MAX_PAGE_SIZE}\n")))
}

/// A position in the sort order, ascending. The token breaks ties, and orders grants by age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank(u64, u64);

impl Rank {
    pub(crate) const fn of_age(token: u64) -> Self {
        Self(0, token)
    }

    /// Parses a `next` cursor. A number that overflows is past the end.
    fn parse(text: &str) -> Option<Self> {
        let number = |digits: &str| Some(u64::try_from(digits.parse::<u128>().ok()?).unwrap_or(u64::MAX));
        let (first, token) = text.split_once('-')?;
        Some(Self(number(first)?, number(token)?))
    }

    fn text(self) -> String {
        let Self(first, token) = self;
        format!("{first}-{token}")
    }
}

/// An owned copy of a held lock.
#[derive(Debug)]
pub(crate) struct LockInfo {
    rank: Rank,
    pub(super) key: Box<[u8]>,
    pub(super) owner: u64,
    pub(super) token: u64,
    pub(super) connection: Option<ConnId>,
    pub(super) held_secs: u32,
    pub(super) left: Option<Nanos>,
    pub(super) is_finished: bool,
    pub(super) waiters: u32,
    pub(super) holders: u32,
    pub(super) limit: u16,
    pub(super) value: Option<Box<[u8]>>,
}

impl LockInfo {
    pub(crate) fn of(held: &HeldKey<'_>, rank: Rank) -> Self {
        let HeldKey {
            key,
            owner,
            token,
            connection,
            held_secs,
            left,
            is_finished,
            waiters,
            holders,
            limit,
            value,
        } = *held;
        let (key, value) = (key.into(), value.map(Into::into));
        Self {
            rank,
            key,
            owner,
            token,
            connection,
            held_secs,
            left,
            is_finished,
            waiters,
            holders,
            limit,
            value,
        }
    }
}

impl PartialEq for LockInfo {
    fn eq(&self, other: &Self) -> bool {
        self.rank == other.rank
    }
}

impl Eq for LockInfo {}

impl PartialOrd for LockInfo {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for LockInfo {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.rank.cmp(&other.rank)
    }
}

/// What all pages of a listing have in common.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    prefix: String,
    sort: Sort,
    /// Only the keys that this credential may observe are selected.
    credential: Option<Arc<Credential>>,
}

impl PartialEq for Filter {
    /// A reload replaces each credential, and can change its rights.
    fn eq(&self, other: &Self) -> bool {
        let credential = |filter: &Self| filter.credential.as_ref().map(Arc::as_ptr);
        self.prefix == other.prefix && self.sort == other.sort && credential(self) == credential(other)
    }
}

/// The top locks scanned so far. It keeps one more than the page size, to detect a next page.
#[derive(Debug)]
pub(crate) struct Selection {
    filter: Filter,
    limit: usize,
    after: Option<Rank>,
    /// A max-heap, so the lowest-priority lock is evicted first.
    first: BinaryHeap<LockInfo>,
}

impl Selection {
    pub(crate) fn new(
        params: ListParams,
        credential: Option<Arc<Credential>>,
    ) -> Result<Self, ErrorResponse> {
        let bad_request = |message: String| (StatusCode::BAD_REQUEST, message);
        check_limit(params.limit)?;
        let after = params.after.as_deref().map(|after| {
            let message = || {
                bad_request(format!(
                    "after is {after:?}; it must be the \"next\" value of the previous page\n"
                ))
            };
            Rank::parse(after).ok_or_else(message)
        });
        let filter = Filter { prefix: params.prefix, sort: params.sort, credential };
        Ok(Self { filter, limit: params.limit, after: after.transpose()?, first: BinaryHeap::new() })
    }

    /// Selects the first `limit` locks, without a filter.
    pub(crate) fn first(sort: Sort, limit: usize) -> Self {
        Self { filter: Filter { sort, ..Filter::default() }, limit, after: None, first: BinaryHeap::new() }
    }

    pub(crate) const fn filter(&self) -> &Filter {
        &self.filter
    }

    pub(crate) const fn after(&self) -> Option<Rank> {
        self.after
    }

    pub(crate) fn consider(&mut self, now: Nanos, held: &HeldKey<'_>) {
        let rank = self.rank(now, held);
        let is_too_late = self.has_next_page() && self.first.peek().is_some_and(|last| rank > last.rank);
        if !is_too_late && self.includes(rank, held.key) {
            self.insert(rank, held);
        }
    }

    pub(crate) fn rank(&self, now: Nanos, held: &HeldKey<'_>) -> Rank {
        let first = match self.filter.sort {
            Sort::Age => 0,
            Sort::Queue => u64::from(u32::MAX - held.waiters),
            // The expiry time is stable between scans, unlike the remaining time.
            Sort::End => held.left.map_or(Nanos::MAX, |left| now.saturating_add(left)),
        };
        Rank(first, held.token)
    }

    /// Whether a lock belongs on this page or a later one.
    pub(crate) fn includes(&self, rank: Rank, key: &[u8]) -> bool {
        // Filtering the finished page would reveal other tenants' locks through its length and cursor.
        self.after.is_none_or(|after| rank > after)
            && key.starts_with(self.filter.prefix.as_bytes())
            && (self.is_visible(key) || fault!(FiltersAfterPaging))
    }

    pub(crate) fn insert(&mut self, rank: Rank, held: &HeldKey<'_>) {
        if self.has_next_page() {
            self.first.pop();
        }
        self.first.push(LockInfo::of(held, rank));
    }

    pub(crate) fn has_next_page(&self) -> bool {
        self.first.len() > self.limit
    }

    fn is_visible(&self, key: &[u8]) -> bool {
        self.filter.credential.as_ref().is_none_or(|it| it.may(Right::Observe, key))
    }

    /// The selected locks in order, and the cursor of the next page if there is one.
    pub(crate) fn into_page(mut self) -> (Vec<LockInfo>, Option<String>) {
        let mut locks = std::mem::take(&mut self.first).into_sorted_vec();
        let has_more = locks.len() > self.limit;
        locks.truncate(self.limit);
        let next = locks.last().filter(|_| has_more).map(|last| last.rank.text());
        if fault!(FiltersAfterPaging) {
            locks.retain(|lock| self.is_visible(&lock.key));
        }
        (locks, next)
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use super::*;

    fn select(sort: Sort, limit: usize, after: Option<String>) -> Selection {
        Selection::new(ListParams { prefix: "a".into(), sort, limit, after }, None).unwrap()
    }

    #[test]
    fn pagination_has_no_gaps() {
        let name = |number: u64| format!("{}{number}", if number.is_multiple_of(2) { "a" } else { "b" });
        let keys = (0..100).map(|number| (name(number), number));
        let keys: Vec<_> = keys.collect();
        for sort in [Sort::Age, Sort::Queue, Sort::End] {
            let (mut after, mut seen) = (None, Vec::new());
            for now in (0..).step_by(10) {
                let mut selection = select(sort, 7, after.take());
                // The scan order does not matter.
                for (key, number) in keys.iter().rev() {
                    selection.consider(
                        now,
                        &HeldKey {
                            key: key.as_bytes(),
                            owner: 0,
                            token: 1 + number,
                            connection: None,
                            held_secs: 0,
                            left: Some(1000 - number - now),
                            is_finished: false,
                            waiters: u32::try_from(number % 10).unwrap(),
                            holders: 1,
                            limit: 1,
                            value: None,
                        },
                    );
                }
                let mut page = selection.first.into_sorted_vec();
                let has_more = page.len() > 7;
                page.truncate(7);
                after = page.last().filter(|_| has_more).map(|last| last.rank.text());
                seen.extend(page.into_iter().map(|seen| (seen.waiters, seen.token)));
                if after.is_none() {
                    break;
                }
            }
            let mut expected: Vec<_> =
                (0..100).step_by(2).map(|number| (u32::try_from(number % 10).unwrap(), 1 + number)).collect();
            match sort {
                Sort::Age => {}
                Sort::Queue => expected.sort_by_key(|&(waiters, token)| (Reverse(waiters), token)),
                Sort::End => expected.reverse(),
            }
            assert_eq!(seen, expected);
        }
    }

    #[test]
    fn sort_by_end_puts_the_earliest_expiry_first() {
        let mut selection = Selection::first(Sort::End, 3);
        // The lease of an uncommitted grant has not started.
        for (token, left) in [(1, None), (2, Some(250)), (3, Some(1)), (4, Some(60)), (5, Some(1))] {
            selection.consider(
                0,
                &HeldKey {
                    key: b"k",
                    owner: 0,
                    token,
                    connection: None,
                    held_secs: 0,
                    left: left.map(|secs| secs * ticketing_engine::SECOND),
                    is_finished: false,
                    waiters: 9,
                    holders: 1,
                    limit: 1,
                    value: None,
                },
            );
        }
        let tokens = selection.first.into_sorted_vec().into_iter().map(|seen| seen.token);
        // The extra entry shows that there is another page.
        assert_eq!(tokens.collect::<Vec<_>>(), [3, 5, 4, 2]);
    }
}
