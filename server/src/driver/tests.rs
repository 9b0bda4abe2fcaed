mod outages;

use std::sync::atomic::{AtomicU64, Ordering};

use ticketing_cluster::Cluster;
use ticketing_engine::{Config, SECOND};
use ticketing_protocol::Extensions;
use ticketing_protocol::frame::{Request, Response};
use tokio::task::JoinHandle;
use tokio::time::{Instant, advance, sleep};

use super::*;
use crate::client::requests::Requests;
use crate::testing::{key, paused_clock, response};

/// Checks the engine's invariants after each iteration.
#[derive(Debug)]
struct Checked;

impl Interceptor for Checked {
    fn turn(&mut self, decider: &Decider, _waits: bool) {
        assert_eq!(decider.check(), Ok(()));
    }
}

/// A driver for which the test acts as the sessions.
struct Fixture {
    driver: mpsc::Sender<Message>,
    published: Published,
    clock: Clock,
    task: JoinHandle<()>,
}

impl Fixture {
    fn start() -> Self {
        Self::with(paused_clock())
    }

    fn with(clock: Clock) -> Self {
        Self::spawn(driver::<Cluster>(clock))
    }

    fn spawn<L: Log>((sender, driver): (mpsc::Sender<Message>, Driver<L, Checked>)) -> Self {
        let (published, clock) = (driver.published.clone(), driver.clock);
        let task = tokio::spawn(driver.run());
        Self { driver: sender, published, clock, task }
    }

    /// Submits requests as a session does.
    async fn send(&self, mailbox: &Arc<Mailbox>, frames: &[Request<'_>]) {
        let mut requests = Requests::default();
        frames.iter().for_each(|frame| requests.push(*frame, self.clock.now()));
        mailbox.submit(requests.outstanding());
        self.driver.send(Message::Requests(Arc::clone(mailbox), requests)).await.unwrap();
    }

    /// Waits until the driver is idle, and takes the connection's responses.
    async fn responses(&self, mailbox: &Mailbox) -> Vec<u8> {
        settle().await;
        assert!(!self.task.is_finished(), "the driver has exited");
        let mut frames = Vec::new();
        let state = mailbox.take(&mut frames, Waker::noop());
        assert!(!state.busy);
        frames
    }
}

fn driver<L>(clock: Clock) -> (mpsc::Sender<Message>, Driver<L, Checked>) {
    let (sender, inbox) = mpsc::channel(64);
    let engine = Config::default();
    let mut decider = Decider::new(engine);
    decider.begin_epoch(0, Epoch { term: 0, run: 0 }, Engine::new(engine));
    let driver = Driver {
        decider,
        engine,
        commit: Commit::Memory,
        clock,
        inbox,
        published: Published::default(),
        status: watch::Sender::new(Status {
            domain: Some(Domain([7; 16])),
            node: None,
            leader: Leader::Local,
        }),
        last_epoch: None,
        places: QueueWriter::default(),
        handover: Handover::default(),
        expired: mpsc::channel(1).0,
        recorder: Recorder::default(),
        addresses: Arc::new(ClientAddresses::new(clock)),
        interceptor: Checked,
    };
    (sender, driver)
}

async fn settle() {
    for _ in 0..16 {
        yield_now().await;
    }
}

fn mailbox(id: u64) -> Arc<Mailbox> {
    Arc::new(Mailbox::new(ConnId(id), Extensions::NONE))
}

fn acquire(owner: u64, wait: u8) -> Request<'static> {
    Request::Acquire { wait, lease: 10, owner, key: key("k") }
}

fn release(token: u64) -> Request<'static> {
    Request::Release { token, key: key("k") }
}

fn granted(token: u64, owner: u64) -> Vec<u8> {
    response(Response::Granted { token, owner, key: key("k") })
}

fn released(token: u64) -> Vec<u8> {
    response(Response::Released { token, key: key("k") })
}

#[tokio::test(start_paused = true)]
async fn responses_reach_their_connections_in_decision_order() {
    let fixture = Fixture::start();
    let (one, two) = (mailbox(1), mailbox(2));
    fixture.send(&one, &[acquire(10, 0), acquire(11, 0), acquire(12, 9)]).await;
    fixture.send(&two, &[release(1), acquire(20, 9), release(1)]).await;
    let timed_out = response(Response::TimedOut { owner: 11, key: key("k") });
    assert_eq!(fixture.responses(&one).await, [granted(1, 10), timed_out, granted(2, 12)].concat());
    let not_held = response(Response::NotHeld { token: 1, key: key("k") });
    assert_eq!(fixture.responses(&two).await, [released(1), not_held].concat());
    let report = fixture.published.read();
    assert_eq!((report.engine.held, report.engine.waiters, report.next_token), (1, 1, 3));
}

#[tokio::test(start_paused = true)]
async fn waits_and_leases_expire_on_time_and_never_early() {
    let fixture = Fixture::start();
    let (one, two) = (mailbox(1), mailbox(2));
    fixture.send(&one, &[acquire(1, 0), acquire(2, 3)]).await;
    fixture.send(&two, &[acquire(3, 60)]).await;
    assert_eq!(fixture.responses(&one).await, granted(1, 1));
    advance(Duration::from_millis(2_999)).await;
    assert_eq!(fixture.responses(&one).await, b"");
    advance(Duration::from_millis(2)).await;
    assert_eq!(fixture.responses(&one).await, response(Response::TimedOut { owner: 2, key: key("k") }));
    advance(Duration::from_millis(6_998)).await;
    assert_eq!(fixture.responses(&two).await, b"");
    advance(Duration::from_millis(2)).await;
    assert_eq!(fixture.responses(&two).await, granted(2, 3));
    assert_eq!(fixture.published.read().engine.expired, 1);
}

#[tokio::test(start_paused = true)]
async fn a_grant_is_timed_from_the_arrival_of_its_acquire() {
    let fixture = Fixture::start();
    let (one, two) = (mailbox(1), mailbox(2));
    let mut late = Requests::default();
    late.push(acquire(1, 0), fixture.clock.now() - SECOND / 2);
    one.submit(late.outstanding());
    fixture.driver.send(Message::Requests(Arc::clone(&one), late)).await.unwrap();
    fixture.send(&two, &[acquire(2, 60), acquire(3, 60)]).await;
    settle().await;
    advance(Duration::from_millis(3_250)).await;
    fixture.send(&one, &[release(1)]).await;
    assert_eq!(fixture.responses(&two).await, granted(2, 2));
    advance(Duration::from_millis(1_000)).await;
    // A later token is sent to another client first.
    fixture.send(&one, &[Request::Acquire { wait: 0, lease: 10, owner: 4, key: key("other") }]).await;
    fixture.send(&two, &[release(2)]).await;
    assert_eq!(fixture.responses(&two).await, [released(2), granted(4, 3)].concat());

    let timings = fixture.published.read().timings;
    assert_eq!((timings.grant.count(), timings.grant.sum()), (2, Duration::from_millis(500)));
    // Each sample adds half a millisecond to compensate for rounding.
    let waited = Duration::from_millis(3_250 + 4_250 + 1);
    assert_eq!((timings.queue.count(), timings.queue.sum()), (2, waited));
    assert_eq!(timings.commit.count(), 0, "nothing was proposed");
}

#[tokio::test(start_paused = true)]
async fn grant_to_a_just_closed_connection_passes_to_the_next_waiter() {
    let fixture = Fixture::start();
    let (holder, closed, next) = (mailbox(1), mailbox(2), mailbox(3));
    fixture.send(&holder, &[acquire(1, 0)]).await;
    fixture.send(&closed, &[acquire(2, 60), acquire(3, 60)]).await;
    fixture.send(&next, &[acquire(4, 60)]).await;
    settle().await;
    // The session has closed, but the driver has not been notified yet.
    closed.close(&mut Vec::new());
    fixture.send(&holder, &[release(1)]).await;
    assert_eq!(fixture.responses(&next).await, granted(4, 4));
    fixture.driver.send(Message::Closed(closed.id)).await.unwrap();
    settle().await;
    let engine = fixture.published.read().engine;
    assert_eq!((engine.held, engine.waiters, engine.given_back), (1, 0, 2));
}

#[tokio::test(start_paused = true)]
async fn close_removes_waiters_and_undelivered_grants_are_released() {
    let fixture = Fixture::start();
    let (one, two) = (mailbox(1), mailbox(2));
    fixture.send(&one, &[acquire(1, 0), acquire(2, 60)]).await;
    fixture.send(&two, &[acquire(3, 60)]).await;
    assert_eq!(fixture.responses(&one).await, granted(1, 1));
    fixture.driver.send(Message::Closed(one.id)).await.unwrap();
    assert_eq!(fixture.responses(&two).await, b"", "the grant may have arrived: it stays held");
    fixture
        .driver
        .send(Message::Undelivered(vec![UndeliveredGrant { token: 1, key: b"k"[..].into() }]))
        .await
        .unwrap();
    assert_eq!(fixture.responses(&two).await, granted(2, 3));
}

#[tokio::test(start_paused = true)]
async fn lease_expires_during_suspend() {
    static SLEPT: AtomicU64 = AtomicU64::new(0);
    fn clock_with_suspend() -> Nanos {
        paused_clock().now() + SLEPT.load(Ordering::Relaxed)
    }

    let fixture = Fixture::with(Clock::of(clock_with_suspend));
    let (one, two) = (mailbox(1), mailbox(2));
    fixture.send(&one, &[acquire(1, 0)]).await;
    fixture.send(&two, &[acquire(2, 200)]).await;
    settle().await;
    // The runtime's timers have not advanced.
    SLEPT.store(100 * SECOND, Ordering::Relaxed);
    let start = Instant::now();
    while fixture.responses(&two).await.is_empty() {
        sleep(Duration::from_millis(10)).await;
    }
    assert!(start.elapsed() <= Duration::from_millis(1_050), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn draining_rejects_acquires_and_serves_releases() {
    let fixture = Fixture::start();
    let one = mailbox(1);
    fixture.send(&one, &[acquire(1, 0), acquire(2, 60)]).await;
    assert_eq!(fixture.responses(&one).await, granted(1, 1));
    fixture.driver.send(Message::Drain).await.unwrap();
    let busy = |owner| response(Response::Busy { owner, key: key("k") });
    assert_eq!(fixture.responses(&one).await, busy(2));
    fixture.send(&one, &[acquire(3, 60), release(1)]).await;
    assert_eq!(fixture.responses(&one).await, [busy(3), released(1)].concat());
}

#[tokio::test(start_paused = true)]
async fn driver_exits_when_the_last_sender_is_dropped() {
    let fixture = Fixture::start();
    drop(fixture.driver);
    fixture.task.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn follower_rejects_requests_and_redirects_to_the_leader() {
    let (sender, mut driver) = driver::<Cluster>(paused_clock());
    driver.decider.end_epoch(0);
    driver.status.send_modify(|status| status.leader = Leader::Remote("leader:1".into()));
    let published = driver.published.clone();
    let task = tokio::spawn(driver.run());
    let fixture = Fixture { driver: sender, published, clock: paused_clock(), task };
    let one = mailbox(1);
    fixture.send(&one, &[acquire(1, 9), release(7)]).await;
    let busy = response(Response::Busy { owner: 1, key: key("k") });
    let moved = response(Response::Moved { address: "leader:1" });
    assert_eq!(fixture.responses(&one).await, [busy, moved.clone(), moved].concat());
    assert!(!fixture.published.read().is_leader);
}
