//! Produces one snapshot per second, shared by all viewers. Without viewers, it produces none.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;
use ticketing_cluster::Cluster;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};
use tokio::time::{Instant, sleep_until};

use crate::admin::history::most_waited;
use crate::admin::lock_json;
use crate::admin::reads::scan_linearizable;
use crate::admin::selection::{Selection, Sort};
use crate::admin::state::Admin;
use crate::admin::status_page::elections::Elections;
use crate::admin::status_page::history::History;
use crate::admin::status_page::snapshot::{Locks, Snapshot};

/// The time between snapshots.
const INTERVAL: Duration = Duration::from_secs(1);

/// Scanning a million locks is slow, so the next scan waits this multiple of the last one's duration.
const COOLDOWN_FACTOR: u32 = 4;

/// Locks per sort order.
const LOCKS: usize = 8;

/// The maximum number of concurrent viewers. It is half of the admin connections, which leaves the
/// rest for health checks and metrics.
const MAX_VIEWERS: usize = 32;

/// The state of the server, for all viewers.
pub(crate) struct Live {
    admin: Admin,
    elections: Elections,
    history: History,
    viewers: Semaphore,
    last: Mutex<Option<Event>>,
    /// Held by the viewer that takes the next snapshot; the others wait for its result.
    sampler: AsyncMutex<Sampler>,
}

/// A serialized snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    number: u64,
    at: Instant,
    /// In the `text/event-stream` format.
    pub(crate) text: Arc<str>,
}

/// State carried from one snapshot to the next.
#[derive(Debug)]
struct Sampler {
    number: u64,
    locks: Locks,
    /// The earliest time for the next lock scan.
    locks_due: Instant,
}

impl Live {
    pub(crate) fn new(admin: Admin, elections: Elections, history: History) -> Self {
        let sampler = Sampler { number: 0, locks: Locks::default(), locks_due: Instant::now() };
        Self {
            admin,
            elections,
            history,
            viewers: Semaphore::new(MAX_VIEWERS),
            last: Mutex::default(),
            sampler: AsyncMutex::new(sampler),
        }
    }

    /// Waits for an event that is newer than `seen`. Returns `None` if there are too many viewers.
    pub(crate) async fn next(&self, seen: Option<u64>) -> Option<Event> {
        let _viewer = self.viewers.try_acquire().ok()?;
        if let Some(event) = self.fresh_event(seen) {
            return Some(event);
        }
        let mut sampler = self.sampler.lock().await;
        // Another viewer may have taken a snapshot in the meantime.
        if let Some(event) = self.fresh_event(seen) {
            return Some(event);
        }
        let last = self.last().as_ref().map(|event| event.at);
        if let Some(last) = last {
            sleep_until(last + INTERVAL).await;
        }
        let event = self.sample(&mut sampler).await;
        *self.last() = Some(event.clone());
        Some(event)
    }

    /// The last event, unless it is stale or the viewer has seen it.
    fn fresh_event(&self, seen: Option<u64>) -> Option<Event> {
        let last = self.last().clone();
        last.filter(|event| Some(event.number) != seen && event.at.elapsed() < INTERVAL)
    }

    fn last(&self) -> MutexGuard<'_, Option<Event>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn sample(&self, sampler: &mut Sampler) -> Event {
        let start = Instant::now();
        if sampler.locks_due <= start {
            sampler.locks = self.locks().await;
            sampler.locks_due = Instant::now() + start.elapsed() * COOLDOWN_FACTOR;
        }
        let (admin, report) = (&self.admin, self.admin.report());
        let status = admin.cluster.as_ref().map(Cluster::status);
        let (locks, elections) = (sampler.locks.clone(), self.elections.last());
        let snapshot = Snapshot::of(admin, &report, status, &self.history, locks, elections);
        sampler.number += 1;
        Event { number: sampler.number, at: Instant::now(), text: event(sampler.number, &snapshot).into() }
    }

    async fn locks(&self) -> Locks {
        let orders = [Sort::Queue, Sort::Age, Sort::End, Sort::Age].map(|sort| Selection::first(sort, LOCKS));
        let seen = scan_linearizable(&self.admin, orders, |[orders @ .., leaders], now, held| {
            if held.value.is_some() {
                leaders.consider(now, held);
            }
            orders.iter_mut().for_each(|order| order.consider(now, held));
        });
        match seen.await {
            Ok(orders) => {
                let [longest_queues, oldest, ending_first, leaders] =
                    orders.map(|order| lock_json::locks(&self.admin, order));
                let most_waited =
                    most_waited(&self.admin, LOCKS, |_| true).await.ok().map(|mut page| page["keys"].take());
                Locks { unseen: None, longest_queues, oldest, ending_first, leaders, most_waited }
            }
            Err(error) => Locks::unseen(error),
        }
    }
}

/// The browser reconnects after `retry` milliseconds and sends the last `id` that it received.
fn event(number: u64, snapshot: &impl Serialize) -> String {
    // Serialization cannot fail: all map keys are strings.
    let data = serde_json::to_string(snapshot).unwrap_or_default();
    format!("retry: 500\nid: {number}\ndata: {data}\n\n")
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::admin::testing::Fixture;

    /// Builds a server with the given number of acquires per key.
    fn live(locks: &[(&str, u64)]) -> (Live, Fixture) {
        let fixture = Fixture::new();
        for &(key, acquires) in locks {
            (0..acquires).for_each(|owner| fixture.acquire(key, owner));
        }
        (Live::new(fixture.admin.clone(), Elections::default(), History::default()), fixture)
    }

    #[tokio::test(start_paused = true)]
    async fn viewers_share_one_scan_per_second_and_idle_costs_none() {
        let (live, fixture) = live(&[]);
        let view = async || {
            let mut seen = None;
            for _ in 0..10 {
                let event = live.next(seen).await.unwrap();
                assert_ne!(Some(event.number), seen);
                seen = Some(event.number);
            }
        };
        let start = Instant::now();
        tokio::join!(view(), view(), view());
        assert_eq!(fixture.reads(), 10);
        assert!((9..11).contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());

        tokio::time::sleep(Duration::from_secs(600)).await;
        assert_eq!(fixture.reads(), 10);
        // A new viewer gets a fresh snapshot.
        let event = live.next(None).await.unwrap();
        assert_eq!((event.number, fixture.reads()), (11, 11));
    }

    #[tokio::test(start_paused = true)]
    async fn large_scans_cool_down_only_under_load() {
        let keys = (0..9000).map(|number: u32| (&*number.to_string().leak(), 1));
        let (live, _) = live(keys.collect::<Vec<_>>().leak());
        let took = async || {
            let start = Instant::now();
            live.locks().await;
            start.elapsed()
        };
        let idle = took().await;
        assert!(!idle.is_zero() && took().await == idle);

        let published = live.admin.published.clone();
        tokio::spawn(async move {
            loop {
                published.update(|report| report.engine.granted += 1);
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        });
        assert_eq!([took().await, took().await], [idle, 5 * idle]);
    }

    #[tokio::test(start_paused = true)]
    async fn excess_viewers_are_rejected() {
        let (live, _) = live(&[]);
        let seen = live.next(None).await.unwrap().number;
        let mut waiting = (0..MAX_VIEWERS).map(|_| Box::pin(live.next(Some(seen)))).collect::<Vec<_>>();
        for viewer in &mut waiting {
            assert!(tokio::time::timeout(Duration::ZERO, viewer).await.is_err());
        }
        assert!(live.next(None).await.is_none());
        drop(waiting);
        assert!(live.next(None).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn snapshot_lists_the_top_locks_in_order() {
        let (live, _) = live(&[("old", 1), ("<b>payroll</b>\u{202e}\n", 4), ("seat:12", 2)]);
        let event = live.next(None).await.unwrap();
        let (head, data) = event.text.split_once("data: ").unwrap();
        assert_eq!(head, "retry: 500\nid: 1\n");
        // An unescaped newline in a key would terminate the event.
        assert_eq!(data.find('\n'), Some(data.len() - 2));

        let snapshot: Value = serde_json::from_str(data).unwrap();
        let keys = |list: &str| {
            let locks = snapshot["locks"][list].as_array().unwrap().iter();
            locks
                .map(|lock| (lock["key"].as_str().unwrap(), lock["waiters"].as_u64().unwrap()))
                .collect::<Vec<_>>()
        };
        let payroll = "<b>payroll</b>\u{202e}\n";
        assert_eq!(keys("longest_queues"), [(payroll, 3), ("seat:12", 1), ("old", 0)]);
        assert_eq!(keys("oldest"), [("old", 0), (payroll, 3), ("seat:12", 1)]);
        let limits = snapshot["limits"].as_array().unwrap().iter();
        let queue = limits
            .map(|limit| (&limit["setting"], &limit["used"]))
            .find(|(setting, _)| *setting == "max-waiters-per-key");
        assert_eq!(queue.unwrap().1, 3);
    }
}
