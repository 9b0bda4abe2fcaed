//! A page of locks: the first of an order, from a place on, of as many as there are. And how all of them
//! are looked at without a delay for those who want one.

use std::collections::BinaryHeap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};
use ticketing_engine::{ConnId, Engine, HeldKey, Nanos};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use crate::admin::caller::Refusal;
use crate::admin::commit::barrier;
use crate::admin::state::Admin;
use crate::client::mailbox::{Look, Message};

/// Locks on one page, at most.
const LONGEST_PAGE: usize = 1000;

/// Locks that are looked at while everybody else waits: a tenth of a millisecond.
const STEP: u32 = 4096;

/// Then it is their turn for a while.
const PAUSE: Duration = Duration::from_millis(1);

/// A look at all locks takes a fifth of the time of the thread that grants them, while it lasts. If that
/// thread was in use, the next look waits so many times as long: no loop of requests can keep that up.
const REST: u32 = 4;
const LONGEST_REST: Duration = Duration::from_secs(2);

/// How long the task that owns the locks may take.
const PATIENCE: Duration = Duration::from_secs(5);

/// Why nothing is told of locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unseen {
    /// Another node decides, or nobody does.
    Elsewhere,
    /// The task that owns the locks did not answer in time.
    Overdue,
}

/// Which locks, in which order.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Wanted {
    /// The beginning of their names.
    #[serde(default)]
    prefix: String,
    #[serde(default)]
    sort: Sort,
    #[serde(default = "hundred")]
    limit: usize,
    /// Where the page before has ended.
    #[serde(default)]
    after: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Sort {
    /// The oldest grant first.
    #[default]
    Age,
    /// The longest queue first.
    Queue,
    /// The lease that ends first.
    End,
}

const fn hundred() -> usize {
    100
}

/// A place in that order: the least stands first. Tokens are as old as their grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank(u64, u64);

impl Rank {
    pub(crate) const fn of_age(token: u64) -> Self {
        Self(0, token)
    }

    /// As `next` names it. A number that is too great is beyond the end.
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

/// A lock, apart from the engine.
#[derive(Debug)]
pub(crate) struct Seen {
    rank: Rank,
    key: Box<[u8]>,
    owner: u64,
    token: u64,
    connection: Option<ConnId>,
    held_secs: u32,
    left: Option<Nanos>,
    waiters: u32,
}

impl Seen {
    pub(crate) fn of(held: &HeldKey<'_>, rank: Rank) -> Self {
        let HeldKey { key, owner, token, connection, held_secs, left, waiters } = *held;
        Self { rank, key: key.into(), owner, token, connection, held_secs, left, waiters }
    }

    pub(crate) fn json(&self, admin: &Admin) -> Value {
        let (client, client_name) = admin.client(self.connection, self.owner);
        json!({
            "key": String::from_utf8_lossy(&self.key),
            // As text: JSON readers lose digits of such numbers.
            "token": self.token.to_string(),
            "owner": self.owner.to_string(),
            "client": client,
            "client_name": client_name,
            "held_seconds": self.held_secs,
            "lease_left_seconds": self.left.map(seconds),
            "waiters": self.waiters,
        })
    }
}

impl PartialEq for Seen {
    fn eq(&self, other: &Self) -> bool {
        self.rank == other.rank
    }
}

impl Eq for Seen {}

impl PartialOrd for Seen {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Seen {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.rank.cmp(&other.rank)
    }
}

/// The first locks of the order that were seen so far: one more than a page has, which tells whether
/// there is another page.
#[derive(Debug)]
pub(crate) struct Selection {
    wanted: Wanted,
    after: Option<Rank>,
    /// The last one on top.
    first: BinaryHeap<Seen>,
}

impl Selection {
    pub(crate) fn new(wanted: Wanted) -> Result<Self, Refusal> {
        let wrong = |told: String| (StatusCode::BAD_REQUEST, told);
        if !(1..=LONGEST_PAGE).contains(&wanted.limit) {
            return Err(wrong(format!("limit is {}; it must be 1 to {LONGEST_PAGE}\n", wanted.limit)));
        }
        let after = wanted.after.as_deref().map(|after| {
            let told = || wrong(format!("after is {after:?}; it must be what \"next\" of a page has\n"));
            Rank::parse(after).ok_or_else(told)
        });
        Ok(Self { after: after.transpose()?, wanted, first: BinaryHeap::new() })
    }

    /// The first locks of all.
    pub(crate) fn first(sort: Sort, limit: usize) -> Self {
        let wanted = Wanted { prefix: String::new(), sort, limit, after: None };
        Self { after: None, wanted, first: BinaryHeap::new() }
    }

    pub(crate) fn consider(&mut self, now: Nanos, held: &HeldKey<'_>) {
        let first = match self.wanted.sort {
            Sort::Age => 0,
            Sort::Queue => u64::from(u32::MAX - held.waiters),
            // The end stays where it is between two looks; what is left of the lease does not.
            Sort::End => held.left.map_or(Nanos::MAX, |left| now.saturating_add(left)),
        };
        let rank = Rank(first, held.token);
        let is_full = self.first.len() > self.wanted.limit;
        if self.after.is_some_and(|after| rank <= after)
            || !held.key.starts_with(self.wanted.prefix.as_bytes())
            || is_full && self.first.peek().is_some_and(|last| rank > last.rank)
        {
            return;
        }
        if is_full {
            self.first.pop();
        }
        self.first.push(Seen::of(held, rank));
    }

    /// Of the first locks of all: those.
    pub(crate) fn locks(self, admin: &Admin) -> Vec<Value> {
        let locks = self.first.into_sorted_vec().into_iter().take(self.wanted.limit);
        locks.map(|seen| seen.json(admin)).collect()
    }

    pub(crate) fn page(self, admin: &Admin) -> Value {
        let mut locks = self.first.into_sorted_vec();
        let has_more = locks.len() > self.wanted.limit;
        locks.truncate(self.wanted.limit);
        let next = locks.last().filter(|_| has_more).map(|last| last.rank.text());
        let locks = locks.iter().map(|seen| seen.json(admin)).collect::<Vec<_>>();
        json!({ "locks": locks, "next": next })
    }
}

/// Reads the leader's engine linearizably.
pub(crate) async fn look<T: Send + 'static>(
    admin: &Admin,
    see: impl FnOnce(Nanos, &Engine) -> T + Send + 'static,
) -> Result<T, Unseen> {
    confirmed(admin, peek(admin, see)).await
}

/// Returns the result of `read` once a barrier behind it has committed in the same epoch.
///
/// That proves that no other leader had committed anything before the read, and that everything it saw is
/// committed. A leadership check alone would not prove the latter: the engine runs ahead of the log.
async fn confirmed<T>(admin: &Admin, read: impl Future<Output = Result<T, Unseen>>) -> Result<T, Unseen> {
    let epoch = admin.epoch();
    let seen = read.await?;
    if admin.cluster.is_none() {
        return Ok(seen);
    }
    let is_committed = barrier(admin).await;
    if admin.epoch() != epoch || (!is_committed && !admin.can_commit()) {
        return Err(Unseen::Elsewhere);
    }
    if is_committed { Ok(seen) } else { Err(Unseen::Overdue) }
}

/// Reads the leader's engine between two batches. The result may be stale or uncommitted.
pub(crate) async fn peek<T: Send + 'static>(
    admin: &Admin,
    see: impl FnOnce(Nanos, &Engine) -> T + Send + 'static,
) -> Result<T, Unseen> {
    if !admin.can_commit() {
        return Err(Unseen::Elsewhere);
    }
    let (told, seen) = oneshot::channel();
    let look = Look(Box::new(move |now, engine| {
        // Whoever asked may have gone.
        let _ = told.send(engine.map(|engine| see(now, engine)));
    }));
    let asked = async {
        admin.shared.driver.send(Message::Look(look)).await.ok()?;
        seen.await.ok()
    };
    match timeout(PATIENCE, asked).await {
        Ok(Some(seen)) => seen.ok_or(Unseen::Elsewhere),
        Ok(None) | Err(_) => Err(Unseen::Overdue),
    }
}

/// Shows all locks that are held, a few at a time: whoever wants one does not wait for that.
/// Each lock is read linearizably; the whole is not an atomic snapshot.
pub(crate) async fn survey<T: Send + 'static>(
    admin: &Admin,
    seen: T,
    see: fn(&mut T, Nanos, &HeldKey<'_>),
) -> Result<T, Unseen> {
    confirmed(admin, scan(admin, seen, see)).await
}

async fn scan<T: Send + 'static>(
    admin: &Admin,
    mut seen: T,
    see: fn(&mut T, Nanos, &HeldKey<'_>),
) -> Result<T, Unseen> {
    // Whoever asks for many pages at once gets one after the other.
    let turn = Arc::clone(&admin.surveys).acquire_owned().await;
    let granted = || admin.published.read().engine.granted;
    let (begin, before, mut has_paused) = (Instant::now(), granted(), false);
    let mut next = Some(0);
    while let Some(from) = next {
        if from > 0 {
            sleep(PAUSE).await;
            has_paused = true;
        }
        (seen, next) = peek(admin, move |now, engine| {
            let next = engine.held_keys(now, from, STEP, |held| see(&mut seen, now, &held));
            (seen, next)
        })
        .await?;
    }
    if has_paused && granted() != before {
        let rest = sleep(LONGEST_REST.min(begin.elapsed() * REST));
        tokio::spawn(async move {
            rest.await;
            drop(turn);
        });
    }
    Ok(seen)
}

pub(crate) fn seconds(nanos: Nanos) -> f64 {
    Duration::from_millis(nanos / 1_000_000).as_secs_f64()
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use super::*;

    fn select(sort: Sort, limit: usize, after: Option<String>) -> Selection {
        Selection::new(Wanted { prefix: "a".into(), sort, limit, after }).unwrap()
    }

    #[test]
    fn pages_follow_each_other_without_a_gap() {
        let name = |number: u64| format!("{}{number}", if number.is_multiple_of(2) { "a" } else { "b" });
        let keys = (0..100).map(|number| (name(number), number));
        let keys: Vec<_> = keys.collect();
        for sort in [Sort::Age, Sort::Queue, Sort::End] {
            let (mut after, mut seen) = (None, Vec::new());
            for now in (0..).step_by(10) {
                let mut selection = select(sort, 7, after.take());
                // In any order.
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
                            waiters: u32::try_from(number % 10).unwrap(),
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
    fn the_lease_that_ends_first_stands_first() {
        let mut selection = Selection::first(Sort::End, 3);
        // That of a grant which has not committed has not begun.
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
                    waiters: 9,
                },
            );
        }
        let tokens = selection.first.into_sorted_vec().into_iter().map(|seen| seen.token);
        // One more than were wanted tells that there are more.
        assert_eq!(tokens.collect::<Vec<_>>(), [3, 5, 4, 2]);
    }
}
