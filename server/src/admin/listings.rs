//! Caches the order of a lock listing between two of its pages.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::admin::selection::{Filter, Rank};

/// The maximum number of cached orders. Each takes 32 bytes per key, in addition to the key itself.
pub(super) const MAX_LISTINGS: usize = 4;

/// How long an order is cached for the next page. A later request scans again.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The keys that a listing has not returned yet.
#[derive(Debug, Default)]
pub(super) struct Order {
    /// The rank of each key during the scan, and its start and end in `keys`. Sorting a vector would block the server.
    pub(super) remaining: BinaryHeap<Reverse<(Rank, usize, usize)>>,
    /// One buffer, because freeing each key would also block the server.
    pub(super) keys: Vec<u8>,
    /// The rank of the last key that was returned.
    pub(super) cursor: Option<Rank>,
}

/// The listings whose next page may be requested.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listings(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The least recently used first.
    queue: VecDeque<Listing>,
    last_id: u64,
}

#[derive(Debug)]
struct Listing {
    id: u64,
    filter: Filter,
    /// `None` while a request is using it.
    order: Option<Order>,
    /// Dropping the set cancels the task.
    _expiry: JoinSet<()>,
}

impl Listings {
    /// Removes the order that continues at `after`, if there is one. Also returns the ID for `put_back`.
    pub(super) fn take(&self, filter: &Filter, after: Rank) -> (u64, Option<Order>) {
        let mut state = self.lock();
        let continues = |it: &Listing| {
            it.filter == *filter && it.order.as_ref().is_some_and(|order| order.cursor == Some(after))
        };
        let index = state.queue.iter().position(continues);
        let order = index.and_then(|index| state.queue.remove(index)?.order);
        if state.queue.len() == MAX_LISTINGS {
            state.queue.pop_front();
        }
        state.last_id += 1;
        let (id, listings, mut expiry) = (state.last_id, self.clone(), JoinSet::new());
        expiry.spawn(async move {
            sleep(IDLE_TIMEOUT).await;
            listings.remove(id);
        });
        state.queue.push_back(Listing { id, filter: filter.clone(), order: None, _expiry: expiry });
        (id, order)
    }

    /// Caches an order that has another page, unless its listing was removed in the meantime.
    pub(super) fn put_back(&self, id: u64, order: Order) {
        if order.remaining.is_empty() {
            self.remove(id);
        } else if let Some(listing) = self.lock().queue.iter_mut().find(|listing| listing.id == id) {
            listing.order = Some(order);
        }
    }

    /// Removes every listing with this filter.
    pub(super) fn invalidate(&self, filter: &Filter) {
        self.lock().queue.retain(|listing| listing.filter != *filter);
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.lock().queue.len()
    }

    fn remove(&self, id: u64) {
        self.lock().queue.retain(|listing| listing.id != id);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
