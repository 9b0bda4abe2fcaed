//! The loan of a client to an event loop: its timing in virtual time, and its takeover on real sockets.
#![cfg(target_os = "linux")]

use std::os::fd::RawFd;
use std::thread;
use std::time::Instant;

use ticketing::ErrorKind;
use ticketing::bridge::{
    AcquireArgs, Call, Client, Config, Ending, ErrorCode, Handle, Output, Queue, Request, TlsConfig,
};
use ticketing_test_support::{Authority, Cluster, Server};
use tokio::task::yield_now;
use tokio::time::sleep;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::simulated::builder;
use crate::common::{TIMEOUT, millis, secs};
use crate::event_loops::granted;

const MAX_BURST: usize = 100;

struct EventLoop {
    client: Client,
    queue: Queue,
}

impl EventLoop {
    fn new(client: &Client) -> Self {
        let queue = Queue::with_descriptor().unwrap();
        queue.enable_loans(MAX_BURST);
        Self { client: client.clone(), queue }
    }

    async fn simulated() -> (LockServer, Self) {
        let server = LockServer::simulated(Behaviour::default());
        let client = Client::simulated(builder().address(&server.address)).unwrap();
        sleep(millis(100)).await;
        (server, Self::new(&client))
    }

    fn hold(&self, key: &str, lease: f64) -> Request {
        let mut args = AcquireArgs::HOLD;
        args.lease = Some(lease);
        self.client.acquire(key.into(), args)
    }

    fn submit(&self, request: Request) -> Call {
        request.submit_to(&self.queue, 0)
    }

    /// Submits a call that needs no server.
    fn tick(&self) {
        self.submit(self.client.wait_ready(0.0));
    }

    fn drain(&self) {
        drop(self.queue.drain(usize::MAX));
    }

    /// Becomes busy, without advancing the virtual clock.
    async fn try_borrow(&self) -> bool {
        for _ in 0..200 {
            self.tick();
            self.drain();
            yield_now().await;
        }
        self.queue.has_loan()
    }

    /// Takes turns until the condition holds.
    #[track_caller]
    fn run_until(&self, condition: impl Fn() -> bool) {
        let start = Instant::now();
        while !condition() {
            assert!(start.elapsed() < TIMEOUT);
            // A yield can interrupt the streak of submissions that starts a loan.
            for _ in 0..64 {
                self.tick();
                self.drain();
            }
            thread::yield_now();
        }
    }

    #[track_caller]
    fn borrow(&self) {
        self.run_until(|| self.queue.has_loan());
    }

    #[track_caller]
    fn run(&self, request: Request) -> Output {
        let call = self.submit(request);
        self.run_until(|| call.is_complete());
        call.join().unwrap()
    }

    fn enter(&self, key: &str) -> Handle {
        let Output::Acquired(block) = self.run(self.hold(key, 60.0)) else { panic!("not acquired") };
        block.enter().unwrap();
        block
    }
}

#[tokio::test(start_paused = true)]
async fn a_loan_lapses_within_10_ms_of_the_last_turn_and_leaves_no_task() {
    let (server, it) = EventLoop::simulated().await;
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    for busy_millis in 0..10 {
        let ticket = granted(&it.client.acquire("k".into(), AcquireArgs::default()).submit()).await;
        sleep(secs(2)).await;
        let idle_tasks = tasks();
        assert!(it.try_borrow().await);
        for _ in 0..busy_millis * 7 {
            sleep(millis(1)).await;
            assert!(it.queue.has_loan());
            it.tick();
            it.drain();
        }
        it.queue.start_batch();
        it.submit(ticket.release());
        sleep(millis(2)).await;
        assert!(it.queue.has_loan() && !server.is_clean());
        sleep(millis(8)).await;
        assert!(!it.queue.has_loan() && server.is_clean());
        assert_eq!(tasks(), idle_tasks);
        it.queue.end_batch();
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_must_both_submit_and_read_to_keep_its_loan() {
    let (_server, it) = EventLoop::simulated().await;
    for turn in [EventLoop::tick, EventLoop::drain] {
        assert!(it.try_borrow().await);
        for _ in 0..10 {
            turn(&it);
            sleep(millis(1)).await;
        }
        assert!(!it.queue.has_loan());
    }
}

#[tokio::test(start_paused = true)]
async fn occasional_calls_never_start_a_loan() {
    let (_server, it) = EventLoop::simulated().await;
    for _ in 0..200 {
        let block = granted(&it.submit(it.hold("k", 10.0))).await;
        it.submit(block.release()).completed().await;
        it.drain();
        assert!(!it.queue.has_loan());
        sleep(millis(50)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_turn_runs_the_calls_of_its_batch_and_the_client_thread_does_not() {
    let (_server, it) = EventLoop::simulated().await;
    assert!(it.try_borrow().await);
    it.queue.start_batch();
    let calls = [(); 31].map(|()| it.submit(it.client.wait_ready(0.0)));
    sleep(millis(2)).await;
    assert!(!calls.iter().any(Call::is_complete));
    it.queue.end_batch();
    assert!(calls.iter().all(Call::is_complete));
}

#[tokio::test(start_paused = true)]
async fn a_burst_ends_the_loan_and_starts_none() {
    let (_server, it) = EventLoop::simulated().await;
    assert!(it.try_borrow().await);
    for calls in 1..1000 {
        it.tick();
        yield_now().await;
        assert_eq!(it.queue.has_loan(), calls < MAX_BURST);
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_blocks_during_a_loan_keeps_only_the_locks_that_it_has_claimed() {
    let (server, it) = EventLoop::simulated().await;
    let running = granted(&it.submit(it.hold("running", 2.0))).await;
    running.enter().unwrap();
    assert!(it.try_borrow().await);
    it.queue.start_batch();
    let _unclaimed = it.submit(it.hold("unclaimed", 2.0));
    sleep(millis(10)).await;
    assert_eq!(server.counts().held, 2);
    sleep(secs(60)).await;
    assert_eq!(server.counts().held, 1);
    assert!(running.loss(false).is_none());
}

#[tokio::test(start_paused = true)]
async fn any_other_caller_ends_the_loan_at_once() {
    let (_server, it) = EventLoop::simulated().await;
    let second_loop = EventLoop::new(&it.client);
    let callers: [&dyn Fn(Request); 4] = [
        &|request| drop(second_loop.submit(request)),
        &|request| drop(request.submit()),
        &|request| drop(request.run()),
        &|request| request.submit_with(|_| (), drop).unwrap(),
    ];
    for call in callers {
        assert!(it.try_borrow().await);
        call(it.client.wait_ready(0.0));
        assert!(!it.queue.has_loan());
    }
    // A callback must never run in a turn.
    assert!(!it.try_borrow().await);
}

/// Runs the test against a server without TLS, and one with it.
fn with_and_without_tls(test: impl Fn(&ticketing_test_support::ServerBuilder, &dyn Fn(&str) -> Client)) {
    let authority = Authority::new();
    let identity = authority.issue("server", &["127.0.0.1"]);
    for has_tls in [false, true] {
        let open = |addresses: &str| {
            let (mut config, mut tls) = (Config::default(), TlsConfig::default());
            tls.ca_file = Some(authority.root_file());
            (config.addresses, config.tls) = (vec![addresses.into()], has_tls.then_some(tls));
            Client::open(config).unwrap()
        };
        test(&if has_tls { Server::builder().tls(&identity) } else { Server::builder() }, &open);
    }
}

/// Waits until the key has no holder and no waiter.
#[track_caller]
fn await_free(observer: &Client, key: &str) {
    ticketing_test_support::wait_until(
        "the key is free",
        TIMEOUT,
        || matches!(observer.status(key.into()).run(), Ok(Output::Status(it)) if it.holders + it.waiters == 0),
    );
}

/// The number of descriptors that an epoll instance watches.
fn watched(poller: RawFd) -> usize {
    std::fs::read_to_string(format!("/proc/self/fdinfo/{poller}")).unwrap().matches("tfd:").count()
}

#[test]
fn the_client_thread_takes_the_sockets_back_from_a_loop_that_blocks() {
    with_and_without_tls(|builder, open| {
        let server = builder.start();
        let [client, observer] = [(); 2].map(|()| open(&server.addr().to_string()));
        let it = EventLoop::new(&client);
        let poller = it.queue.descriptor().unwrap();
        for cancels in [false, true] {
            let block = it.enter("k");
            let waiter = cancels.then(|| it.submit(it.hold("k", 60.0)));
            // The queue's own descriptor, and both sessions.
            it.run_until(|| watched(poller) == 3);
            it.queue.start_batch();
            waiter.inspect(Call::cancel);
            let end = it.submit(block.end(Ending::Returned));
            await_free(&observer, "k");
            assert!(end.wait(Some(TIMEOUT)) && end.claim().is_ok());
            ticketing_test_support::wait_until("the poller has no socket", TIMEOUT, || watched(poller) == 1);
            it.queue.end_batch();
        }
    });
}

#[test]
fn other_threads_outlive_a_borrower_that_exits() {
    with_and_without_tls(|builder, open| {
        let server = builder.start();
        let client = open(&server.addr().to_string());
        let it = EventLoop::new(&client);
        let block = it.enter("k");
        let waiter = it.hold("k", 60.0).submit();
        let borrower = thread::spawn(move || {
            it.borrow();
            it.queue.start_batch();
            it.submit(block.end(Ending::Returned));
            it.queue.close();
        });
        borrower.join().unwrap();
        assert!(waiter.wait(Some(TIMEOUT)));
        assert!(matches!(waiter.join(), Ok(Output::Acquired(_))));
    });
}

#[test]
fn a_close_during_a_loan_completes_with_or_without_turns() {
    with_and_without_tls(|builder, open| {
        let server = builder.start();
        let observer = open(&server.addr().to_string());
        for takes_turns in [false, true] {
            let it = EventLoop::new(&open(&server.addr().to_string()));
            let _idle = it.run(it.client.acquire("k".into(), AcquireArgs::new(60.0, 60.0, 0.0, 0.0)));
            let waiter = it.submit(it.hold("k", 60.0));
            it.borrow();
            let close = it.submit(it.client.close());
            it.run_until(|| !takes_turns || close.is_complete());
            assert!(close.wait(Some(TIMEOUT)) && close.claim().is_ok());
            assert_eq!(waiter.join().unwrap_err().code(), ErrorCode::Kind(ErrorKind::Closed));
            it.client.join();
            assert!(!it.queue.has_loan());
            await_free(&observer, "k");
        }
    });
}

#[test]
fn a_block_survives_a_crash_of_the_leader_whose_session_is_lent() {
    with_and_without_tls(|builder, open| {
        let mut cluster = Cluster::start_with(builder, 3, true);
        let it = EventLoop::new(&open(&cluster.clients()));
        for takes_turns in [false, true] {
            let (block, leader) = (it.enter("k"), cluster.leader());
            it.borrow();
            cluster.kill(leader);
            let end = it.submit(block.end(Ending::Returned));
            it.run_until(|| !takes_turns || end.is_complete());
            assert!(end.wait(Some(TIMEOUT)));
            end.claim().unwrap();
            cluster.restart(leader);
            it.borrow();
        }
    });
}
