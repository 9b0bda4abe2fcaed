//! Serves the pages of a lock listing.
//!
//! The engine has no sorted index, which every acquire would have to update. But a scan for each page would make the
//! cost of a complete listing quadratic. The scan for the second page therefore records the order of all remaining
//! keys, and later pages look up the next of those keys. The first page records nothing, because most callers stop there.
//!
//! Only the order is cached. Each page reads the current state of its locks, and omits those that were released.

use std::cmp::Reverse;

use ticketing_engine::{Engine, HeldKey, Nanos};
use tokio::time::sleep;

use crate::admin::listings::Order;
use crate::admin::reads::{PAUSE, ReadError, confirmed, read_stale, scan};
use crate::admin::selection::Selection;
use crate::admin::state::Admin;

/// Keys looked up per step. A lookup takes longer than a visit in a scan.
const LOOKUPS_PER_STEP: usize = 1024;

/// Fills an empty selection with its page. Each lock is read linearizably.
pub(super) async fn read_page(admin: &Admin, selection: Selection) -> Result<Selection, ReadError> {
    let Some(after) = selection.after() else {
        // An earlier order may lack keys that this caller must see, and its cursors can be equal to this caller's.
        admin.listings.invalidate(selection.filter());
        return confirmed(admin, scan(admin, selection, Selection::consider)).await;
    };
    let (id, cached) = admin.listings.take(selection.filter(), after);
    let read = async {
        let is_cached = cached.is_some();
        let mut reader = PageReader { selection, order: cached.unwrap_or_default() };
        if !is_cached {
            reader = scan(admin, reader, PageReader::record).await?;
        }
        loop {
            let is_complete;
            let step = move |now, engine: &Engine| (reader.look_up(now, engine), reader);
            (is_complete, reader) = read_stale(admin, step).await?;
            if is_complete {
                return Ok(reader);
            }
            sleep(PAUSE).await;
        }
    };
    let PageReader { selection, order } = confirmed(admin, read).await?;
    admin.listings.put_back(id, order);
    Ok(selection)
}

struct PageReader {
    selection: Selection,
    order: Order,
}

impl PageReader {
    fn record(&mut self, now: Nanos, held: &HeldKey<'_>) {
        let Order { remaining, keys, .. } = &mut self.order;
        let rank = self.selection.rank(now, held);
        if self.selection.includes(rank, held.key) {
            let start = keys.len();
            keys.extend_from_slice(held.key);
            remaining.push(Reverse((rank, start, keys.len())));
        }
    }

    /// Moves the next keys that are still held to the selection. Returns whether the page is complete.
    fn look_up(&mut self, now: Nanos, engine: &Engine) -> bool {
        let Order { remaining, keys, cursor } = &mut self.order;
        for _ in 0..LOOKUPS_PER_STEP {
            let Some(&Reverse((rank, start, end))) = remaining.peek() else { return true };
            if let Some(held) = keys.get(start..end).and_then(|key| engine.held_key(now, key)) {
                self.selection.insert(rank, &held);
                if self.selection.has_next_page() {
                    // This key starts the next page.
                    return true;
                }
                *cursor = Some(rank);
            }
            remaining.pop();
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use serde_json::{Value, json};
    use ticketing_engine::{ConnId, Input, Request};

    use super::*;
    use crate::admin::listings::{IDLE_TIMEOUT, MAX_LISTINGS};
    use crate::admin::lock_json;
    use crate::admin::testing::Fixture;

    fn acquire(fixture: &Fixture, keys: Range<u64>) {
        keys.for_each(|key| fixture.acquire(&key.to_string(), key));
    }

    fn release(fixture: &Fixture, keys: Range<u64>) {
        let mut engine = fixture.engine.lock().unwrap();
        for key in keys.map(|key| key.to_string()) {
            let token = engine.held_key(0, key.as_bytes()).unwrap().token;
            engine.handle(0, Input::Request(ConnId(1), Request::Release { token, key: key.as_bytes() }));
        }
    }

    /// Returns the keys of a page, and advances the cursor in `params`.
    async fn page(fixture: &Fixture, params: &mut Value) -> Vec<u64> {
        let selection = Selection::new(serde_json::from_value(params.clone()).unwrap(), None).unwrap();
        let page = lock_json::page(&fixture.admin, read_page(&fixture.admin, selection).await.unwrap());
        params["after"] = page["next"].clone();
        let locks = page["locks"].as_array().unwrap().iter();
        locks.map(|lock| lock["key"].as_str().unwrap().parse().unwrap()).collect()
    }

    async fn remaining_pages(fixture: &Fixture, mut params: Value) -> Vec<u64> {
        let mut keys = page(fixture, &mut params).await;
        while !params["after"].is_null() {
            keys.extend(page(fixture, &mut params).await);
        }
        keys
    }

    #[tokio::test(start_paused = true)]
    async fn work_is_linear_in_every_sort_order() {
        let (small, large) = (Fixture::new(), Fixture::new());
        acquire(&small, 0..4_000);
        acquire(&large, 0..40_000);
        for sort in ["age", "queue", "end"] {
            for (fixture, locks) in [(&small, 4_000), (&large, 40_000)] {
                let keys = remaining_pages(fixture, json!({ "sort": sort, "limit": 1000 })).await;
                assert!(keys.into_iter().eq(0..locks), "{sort}");
                assert_eq!(fixture.admin.listings.count(), 0);
            }
            // Each read does a bounded amount of work.
            assert!(large.reads() <= 15 * small.reads(), "{sort}: {}, {}", small.reads(), large.reads());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn later_pages_omit_released_locks_and_stay_full() {
        let (fixture, mut params) = (Fixture::new(), json!({ "limit": 2 }));
        acquire(&fixture, 0..3_000);
        assert_eq!([page(&fixture, &mut params).await, page(&fixture, &mut params).await], [[0, 1], [2, 3]]);
        release(&fixture, 4..2_990);
        release(&fixture, 2_992..3_000);
        assert_eq!(page(&fixture, &mut params).await, [2_990, 2_991]);
        assert!(params["after"].is_null());
    }

    #[tokio::test(start_paused = true)]
    async fn a_listing_never_continues_an_order_from_before_its_start() {
        let fixture = Fixture::new();
        acquire(&fixture, 0..10);
        let (mut abandoned, mut params) = (json!({ "limit": 2 }), json!({ "limit": 4 }));
        page(&fixture, &mut abandoned).await;
        page(&fixture, &mut abandoned).await;
        acquire(&fixture, 10..12);
        page(&fixture, &mut params).await;
        assert_eq!(params["after"], abandoned["after"]);
        assert!(remaining_pages(&fixture, params).await.into_iter().eq(4..12));
    }

    #[tokio::test(start_paused = true)]
    async fn cached_orders_are_bounded_and_their_cursors_outlive_them() {
        let fixture = Fixture::new();
        acquire(&fixture, 10..100);
        let mut listings: Vec<_> =
            (1..10).map(|it| json!({ "prefix": it.to_string(), "limit": 2 })).collect();
        for params in &mut listings {
            page(&fixture, params).await;
            page(&fixture, params).await;
        }
        assert_eq!(fixture.admin.listings.count(), MAX_LISTINGS);
        // Another filter does not get the order at this cursor.
        let unfiltered = json!({ "after": listings[7]["after"] });
        assert!(remaining_pages(&fixture, unfiltered).await.into_iter().eq(84..100));
        sleep(2 * IDLE_TIMEOUT).await;
        assert_eq!(fixture.admin.listings.count(), 0);
        assert!(remaining_pages(&fixture, listings.remove(8)).await.into_iter().eq(94..100));
    }
}
