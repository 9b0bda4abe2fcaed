//! One look at the server a second, for all who have the page open. Nobody looks while it is open nowhere.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::Serialize;
use ticketing_cluster::Cluster;
use tokio::sync::{Mutex as AsyncMutex, Semaphore};
use tokio::time::{Instant, sleep_until};

use crate::admin::selection::{Selection, Sort, survey};
use crate::admin::state::Admin;
use crate::admin::status_page::elections::Elections;
use crate::admin::status_page::history::History;
use crate::admin::status_page::snapshot::{Locks, Snapshot};

/// Between two looks.
const INTERVAL: Duration = Duration::from_secs(1);

/// A look at a million locks takes a while. So many times as long nobody looks at them again.
const REST: u32 = 4;

/// Locks of each order.
const LOCKS: usize = 8;

/// Pages that wait for news at one time. The admin address has twice as many connections: health checks
/// and metrics have theirs.
const VIEWERS: usize = 32;

/// The state of the server, for all viewers.
pub(crate) struct Live {
    admin: Admin,
    elections: Elections,
    history: History,
    viewers: Semaphore,
    last: Mutex<Option<Event>>,
    /// Whoever has it looks; the others wait for what comes of it.
    looking: AsyncMutex<Looking>,
}

/// What all are told until the next look.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    number: u64,
    at: Instant,
    /// As an event of `text/event-stream`.
    pub(crate) text: Arc<str>,
}

/// What one look leaves for the next one.
#[derive(Debug)]
struct Looking {
    number: u64,
    locks: Locks,
    /// When the locks may be looked at again.
    locks_due: Instant,
}

impl Live {
    pub(crate) fn new(admin: Admin, elections: Elections, history: History) -> Self {
        let looking = Looking { number: 0, locks: Locks::default(), locks_due: Instant::now() };
        Self {
            admin,
            elections,
            history,
            viewers: Semaphore::new(VIEWERS),
            last: Mutex::default(),
            looking: AsyncMutex::new(looking),
        }
    }

    /// The first event after the one with this number, as soon as there is one. `None`: too many wait.
    pub(crate) async fn next(&self, seen: Option<u64>) -> Option<Event> {
        let _viewer = self.viewers.try_acquire().ok()?;
        if let Some(event) = self.news(seen) {
            return Some(event);
        }
        let mut looking = self.looking.lock().await;
        // Another viewer may have looked meanwhile.
        if let Some(event) = self.news(seen) {
            return Some(event);
        }
        let last = self.last().as_ref().map(|event| event.at);
        if let Some(last) = last {
            sleep_until(last + INTERVAL).await;
        }
        let event = self.look(&mut looking).await;
        *self.last() = Some(event.clone());
        Some(event)
    }

    /// The last event, unless it is old or has been seen.
    fn news(&self, seen: Option<u64>) -> Option<Event> {
        let last = self.last().clone();
        last.filter(|event| Some(event.number) != seen && event.at.elapsed() < INTERVAL)
    }

    fn last(&self) -> MutexGuard<'_, Option<Event>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn look(&self, looking: &mut Looking) -> Event {
        let begin = Instant::now();
        if looking.locks_due <= begin {
            looking.locks = self.locks().await;
            looking.locks_due = Instant::now() + begin.elapsed() * REST;
        }
        let (admin, report) = (&self.admin, self.admin.report());
        let status = admin.cluster.as_ref().map(Cluster::status);
        let (locks, elections) = (looking.locks.clone(), self.elections.last());
        let snapshot = Snapshot::of(admin, &report, status, &self.history, locks, elections);
        looking.number += 1;
        Event { number: looking.number, at: Instant::now(), text: event(looking.number, &snapshot).into() }
    }

    async fn locks(&self) -> Locks {
        let orders = [Sort::Queue, Sort::Age, Sort::End].map(|sort| Selection::first(sort, LOCKS));
        let seen = survey(&self.admin, orders, |orders, now, held| {
            orders.iter_mut().for_each(|order| order.consider(now, held));
        });
        match seen.await {
            Ok(orders) => {
                let [longest_queues, oldest, ending_first] = orders.map(|order| order.locks(&self.admin));
                Locks { unseen: None, longest_queues, oldest, ending_first }
            }
            Err(why) => Locks::unseen(why),
        }
    }
}

/// A browser asks for the next one after `retry` milliseconds, and names the last that it has seen.
fn event(number: u64, snapshot: &impl Serialize) -> String {
    // There are no maps in it whose keys could be no text.
    let data = serde_json::to_string(snapshot).unwrap_or_default();
    format!("retry: 500\nid: {number}\ndata: {data}\n\n")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use serde_json::Value;
    use ticketing_engine::{Config, ConnId, Engine, Input, Request};

    use super::*;
    use crate::admin::forced_releases::ForcedReleases;
    use crate::admin::lateness::Lateness;
    use crate::client::mailbox::{Look, Message};
    use crate::driver::Published;
    use crate::testing::shared;

    /// Of a server whose locks are asked for by as many as the numbers say, and how often it was looked at.
    fn live(locks: &'static [(&str, u64)]) -> (Live, Arc<AtomicUsize>) {
        let (shared, mut inbox) = shared();
        let looks = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&looks);
        let driver = tokio::spawn(async move {
            let mut engine = Engine::new(Config::default());
            for (key, asked) in locks {
                for owner in 0..*asked {
                    let key = key.as_bytes();
                    let (wait_secs, lease_secs) = (200, 200);
                    let acquire = Request::Acquire {
                        wait_secs,
                        lease_secs,
                        owner,
                        key,
                        received: 0,
                        keeps_place: false,
                    };
                    engine.handle(0, Input::Request(ConnId(1), acquire));
                }
            }
            while let Some(message) = inbox.recv().await {
                if let Message::Look(Look(look)) = message {
                    count.fetch_add(1, Ordering::Relaxed);
                    look(0, Some(&engine));
                }
            }
        });
        let admin = Admin {
            shared,
            published: Published::default(),
            cluster: None,
            has_peers: false,
            listener: driver.abort_handle(),
            started: Instant::now(),
            restart_grace: Duration::ZERO,
            surveys: Arc::new(Semaphore::new(1)),
            lateness: Lateness::default(),
            forced: ForcedReleases::default(),
        };
        (Live::new(admin, Elections::default(), History::default()), looks)
    }

    #[tokio::test(start_paused = true)]
    async fn one_look_a_second_for_all_and_none_for_nobody() {
        let (live, looks) = live(&[]);
        let view = async || {
            let mut seen = None;
            for _ in 0..10 {
                let event = live.next(seen).await.unwrap();
                assert_ne!(Some(event.number), seen);
                seen = Some(event.number);
            }
        };
        let begin = Instant::now();
        tokio::join!(view(), view(), view());
        assert_eq!(looks.load(Ordering::Relaxed), 10);
        assert!((9..11).contains(&begin.elapsed().as_secs()), "{:?}", begin.elapsed());

        tokio::time::sleep(Duration::from_secs(600)).await;
        assert_eq!(looks.load(Ordering::Relaxed), 10);
        // What is told then is not of ten minutes ago.
        let event = live.next(None).await.unwrap();
        assert_eq!((event.number, looks.load(Ordering::Relaxed)), (11, 11));
    }

    #[tokio::test(start_paused = true)]
    async fn looks_at_many_locks_take_a_rest_only_while_locks_are_granted() {
        let keys = (0..9000).map(|number: u32| (&*number.to_string().leak(), 1));
        let (live, _) = live(keys.collect::<Vec<_>>().leak());
        let took = async || {
            let begin = Instant::now();
            live.locks().await;
            begin.elapsed()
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
    async fn those_who_come_after_too_many_are_told_so() {
        let (live, _) = live(&[]);
        let seen = live.next(None).await.unwrap().number;
        let mut waiting = (0..VIEWERS).map(|_| Box::pin(live.next(Some(seen)))).collect::<Vec<_>>();
        for viewer in &mut waiting {
            assert!(tokio::time::timeout(Duration::ZERO, viewer).await.is_err());
        }
        assert!(live.next(None).await.is_none());
        drop(waiting);
        assert!(live.next(None).await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn the_locks_that_matter_most_come_first() {
        let (live, _) = live(&[("old", 1), ("<b>payroll</b>\u{202e}\n", 4), ("seat:12", 2)]);
        let event = live.next(None).await.unwrap();
        let (head, data) = event.text.split_once("data: ").unwrap();
        assert_eq!(head, "retry: 500\nid: 1\n");
        // A line end in a name would end the event.
        assert_eq!(data.find('\n'), Some(data.len() - 2));

        let told: Value = serde_json::from_str(data).unwrap();
        let keys = |list: &str| {
            let locks = told["locks"][list].as_array().unwrap().iter();
            locks
                .map(|lock| (lock["key"].as_str().unwrap(), lock["waiters"].as_u64().unwrap()))
                .collect::<Vec<_>>()
        };
        let payroll = "<b>payroll</b>\u{202e}\n";
        assert_eq!(keys("longest_queues"), [(payroll, 3), ("seat:12", 1), ("old", 0)]);
        assert_eq!(keys("oldest"), [("old", 0), (payroll, 3), ("seat:12", 1)]);
        let limits = told["limits"].as_array().unwrap().iter();
        let queue = limits
            .map(|limit| (&limit["setting"], &limit["used"]))
            .find(|(setting, _)| *setting == "max-waiters-per-key");
        assert_eq!(queue.unwrap().1, 3);
    }
}
