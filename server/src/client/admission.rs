//! Limits the number of unauthenticated connections.
//!
//! After a restart, all clients reconnect at once and exceed the quota. They are admitted in order,
//! as fast as earlier ones authenticate. Stalled unauthenticated peers must not delay them for
//! long, so the queue has a wait budget that lasts only while permits are returned quickly.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::client::eviction::EvictionOrder;
use crate::counters::{Counted, Counters};

/// How long a connection waits if no permit is returned at all.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// Real clients hold a permit for less than this, even if they are distant or numerous. Stalled
/// peers hold theirs for the full handshake timeout.
const USUAL_HANDSHAKE: Duration = Duration::from_secs(4);

/// The time that a handshake gets while stalled ones are being evicted.
const MIN_HANDSHAKE: Duration = Duration::from_millis(100);

/// Admits connections to the handshake in FIFO order.
pub(crate) struct AdmissionQueue {
    permits: Arc<Semaphore>,
    /// The wait budget that each admission adds. It lets the queue advance as slowly as it would if
    /// every handshake took [`USUAL_HANDSHAKE`].
    earned: Duration,
    wait_budget: Duration,
}

/// A connection's handshake permit, returned on drop.
pub(crate) struct Admission {
    /// Set by the accept loop.
    pub(crate) eviction: Option<Box<Eviction>>,
    _counted: Counted,
    // Dropped after the gauge guard, so that the gauge never exceeds the quota.
    _permit: OwnedSemaphorePermit,
}

impl AdmissionQueue {
    pub(crate) fn new(quota: u32) -> Self {
        Self {
            permits: Arc::new(Semaphore::new((quota as usize).min(Semaphore::MAX_PERMITS))),
            earned: USUAL_HANDSHAKE / quota.max(1),
            wait_budget: MAX_WAIT,
        }
    }

    /// Waits for a permit. Returns `None` if the connection must be rejected.
    pub(crate) async fn admit(&mut self, counters: &Arc<Counters>) -> Option<Admission> {
        let permits = Arc::clone(&self.permits);
        let permit = if self.wait_budget.is_zero() {
            permits.try_acquire_owned().ok()?
        } else {
            let start = Instant::now();
            let permit = timeout(self.wait_budget, permits.acquire_owned()).await;
            self.wait_budget = self.wait_budget.saturating_sub(start.elapsed());
            permit.ok()?.ok()?
        };
        self.wait_budget = (self.wait_budget + self.earned).min(MAX_WAIT);
        let counted = counters.count(|counters| &counters.unauthenticated);
        Some(Admission { eviction: None, _counted: counted, _permit: permit })
    }
}

#[derive(Debug, Default)]
struct Handshakes {
    /// The connections that have no session, by host and age, with the signal that evicts each.
    pending: Mutex<EvictionOrder<IpAddr, (Instant, u64), watch::Sender<bool>>>,
    /// Successful handshakes that have not added to the wait budget yet.
    succeeded: AtomicU32,
}

impl Handshakes {
    fn lock(&self) -> MutexGuard<'_, EvictionOrder<IpAddr, (Instant, u64), watch::Sender<bool>>> {
        // The data is consistent at all times, so poisoning is harmless.
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes a connection a candidate for eviction, until it is dropped.
pub(crate) struct Eviction {
    handshakes: Arc<Handshakes>,
    host: IpAddr,
    rank: (Instant, u64),
}

impl Eviction {
    /// Records that the handshake has succeeded. Returns `false` if the connection has already been evicted.
    pub(crate) fn cancel(&self) -> bool {
        self.handshakes.succeeded.fetch_add(1, Relaxed);
        self.handshakes.lock().remove(self.host, self.rank).is_some()
    }
}

impl Drop for Eviction {
    fn drop(&mut self) {
        self.handshakes.lock().remove(self.host, self.rank);
    }
}

/// Makes room for new connections. Always rejecting the newest would let one host's stalled handshakes or wrong secret
/// lock out the others. Tenants can share a host, so with them a connection can also displace one from its own host.
pub(crate) struct ReserveQueue {
    /// As in [`AdmissionQueue`], but for each successful handshake. Failures free their capacity slowly enough
    /// to build a backlog, and must not postpone evictions.
    earned: Duration,
    wait_budget: Duration,
    handshakes: Arc<Handshakes>,
    tracked: u64,
    last_eviction: Option<Instant>,
}

impl ReserveQueue {
    /// Polling keeps a notification out of every connection's close.
    const POLL_INTERVAL: Duration = Duration::from_millis(2);

    pub(crate) fn new(reserve: u32) -> Self {
        let (earned, handshakes) = (USUAL_HANDSHAKE / reserve.max(1), Arc::default());
        Self { earned, wait_budget: MAX_WAIT, handshakes, tracked: 0, last_eviction: None }
    }

    /// Waits until `has_room` returns `true` for a connection from `host`. Once the wait budget is spent, it
    /// evicts handshakes, and gives up if there are none and no session `is_closing`.
    pub(crate) async fn wait(
        &mut self,
        host: IpAddr,
        has_room: impl Fn() -> bool,
        is_closing: impl Fn() -> bool,
    ) {
        let succeeded = self.handshakes.succeeded.swap(0, Relaxed);
        if self.last_eviction.is_none_or(|at| at.elapsed() > MAX_WAIT) {
            self.wait_budget = (self.wait_budget + self.earned.saturating_mul(succeeded)).min(MAX_WAIT);
        }
        while !has_room() {
            if self.wait_budget.is_zero() {
                let victim = self.handshakes.lock().victim(host);
                match victim {
                    Some((host, rank)) if rank.0.elapsed() >= MIN_HANDSHAKE => {
                        self.evict(host, rank).await;
                        continue;
                    }
                    None if !is_closing() => return,
                    Some(_) | None => {}
                }
            }
            self.wait_budget = self.wait_budget.saturating_sub(Self::POLL_INTERVAL);
            sleep(Self::POLL_INTERVAL).await;
        }
    }

    /// Evicts the oldest handshake of a host that has more than its share, compared with `host`. Returns whether
    /// there was one.
    pub(crate) async fn evict_other_host(&mut self, host: IpAddr) -> bool {
        let victim = self.handshakes.lock().victim(host);
        let victim = victim.filter(|(other, rank)| *other != host && rank.0.elapsed() >= MIN_HANDSHAKE);
        let Some((other, rank)) = victim else { return false };
        self.evict(other, rank).await;
        true
    }

    async fn evict(&mut self, host: IpAddr, rank: (Instant, u64)) {
        let Some(signal) = self.handshakes.lock().remove(host, rank) else { return };
        self.last_eviction = Some(Instant::now());
        signal.send_replace(true);
        signal.closed().await;
    }

    /// Spawns the task of a connection from `host`. It is dropped if the connection is evicted.
    pub(crate) fn spawn<F>(&mut self, host: IpAddr, serve: impl FnOnce(Box<Eviction>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tracked += 1;
        let ((signal, mut evicted), rank) = (watch::channel(false), (Instant::now(), self.tracked));
        self.handshakes.lock().insert(host, rank, signal);
        // Boxed, or the task would store it twice.
        let serving =
            Box::pin(serve(Box::new(Eviction { handshakes: Arc::clone(&self.handshakes), host, rank })));
        tokio::spawn(async move {
            // A session frees the channel. An evicted connection keeps it until it has returned its permit.
            tokio::select! {
                biased;
                () = serving => {}
                Some(_evicted) = async move { evicted.changed().await.ok().map(|()| evicted) } => {}
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    /// Offers `connections` with the given handshake time to a queue with a quota of 100. Returns
    /// how many were admitted, and how long the last one waited.
    async fn burst(queue: &mut AdmissionQueue, connections: u32, handshake: Duration) -> (u32, Duration) {
        let counters = Arc::default();
        let (start, mut admitted) = (Instant::now(), 0);
        for _ in 0..connections {
            if let Some(admission) = queue.admit(&counters).await {
                admitted += 1;
                tokio::spawn(async move {
                    sleep(handshake).await;
                    drop(admission);
                });
            }
            assert!(counters.unauthenticated.get() <= 100);
        }
        (admitted, start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn burst_of_real_clients_is_fully_admitted() {
        for handshake in [1, 30, 900] {
            let handshake = Duration::from_millis(handshake);
            let (admitted, took) = burst(&mut AdmissionQueue::new(100), 6_000, handshake).await;
            assert_eq!(admitted, 6_000, "{handshake:?}");
            assert!(took <= 60 * (handshake + Duration::from_millis(1)), "{took:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_server_delays_connections_only_while_handshakes_complete() {
        let mut queue = ReserveQueue::new(4);
        for _ in 0..10 {
            let completed = Instant::now() + MAX_WAIT / 2;
            queue.wait(HOST, || Instant::now() >= completed, || false).await;
            assert!(Instant::now() >= completed);
            queue.handshakes.succeeded.fetch_add(1, Relaxed);
        }
        let start = Instant::now();
        for _ in 0..10 {
            queue.wait(HOST, || false, || false).await;
        }
        assert!(start.elapsed() < 2 * MAX_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn with_tenants_stalled_and_failed_handshakes_give_way_and_displace_no_other_host() {
        // A wrong secret, and a silent connection.
        for failure in [500, 5_500].map(Duration::from_millis) {
            let (mut queue, permits) = (ReserveQueue::new(10), Arc::new(Semaphore::new(10)));
            #[expect(clippy::async_yields_async, reason = "the handshakes run concurrently")]
            let mut connect = async |host, handshake| {
                queue.wait(host, || permits.available_permits() > 0, || false).await;
                let permit = Arc::clone(&permits).try_acquire_owned().unwrap();
                let (sender, completed) = tokio::sync::oneshot::channel();
                queue.spawn(host, |eviction| async move {
                    sleep(handshake).await;
                    let _ = sender.send(handshake != failure && eviction.cancel());
                    drop(permit);
                });
                completed
            };
            let (start, mut clients) = (Instant::now(), Vec::new());
            for _ in 0..4 {
                clients.push(connect(IpAddr::from([10, 0, 0, 1]), MAX_WAIT * 2).await);
                clients.push(connect(HOST, MIN_HANDSHAKE / 2).await);
                for _ in 0..50 {
                    drop(connect(HOST, failure).await);
                }
            }
            assert!(start.elapsed() < 6 * MAX_WAIT, "{failure:?}: {:?}", start.elapsed());
            for completed in clients {
                assert_eq!(completed.await, Ok(true));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_peers_delay_others_only_briefly() {
        let stall = Duration::from_millis(5_500);
        let (admitted, took) = burst(&mut AdmissionQueue::new(100), 3_000, stall).await;
        assert_eq!(admitted, 100);
        assert!(took <= MAX_WAIT + Duration::from_millis(2), "{took:?}");
        // The same holds if they arrive evenly, so that a permit is returned now and then.
        let mut queue = AdmissionQueue::new(100);
        for _ in 0..20 {
            let _ = burst(&mut queue, 5, stall).await;
            sleep(stall / 20).await;
        }
        let (_, took) = burst(&mut queue, 6_000, stall).await;
        assert!(took <= 5 * MAX_WAIT, "{took:?}");
        // The queue recovers once they are gone.
        sleep(stall).await;
        assert_eq!(burst(&mut queue, 6_000, Duration::from_millis(30)).await.0, 6_000);
    }
}
