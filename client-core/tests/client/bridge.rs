//! The bridge: every call completes exactly once, and an unclaimed result is cleaned up.

use std::sync::{Arc, Barrier, Weak, mpsc};
use std::thread;
use std::time::Instant;

use ticketing::bridge::{
    AcquireArgs, Call, CampaignArgs, Client, Config, Ending, ErrorCode, ErrorInfo, Event, Handle, Output,
    Packet, Queue, Slots, Table, block_on,
};
use ticketing::{ErrorKind, LossReason};
use ticketing_test_support::{Server, free_addr};

use crate::common::lock_server::LockServer;
use crate::common::scripted::{Request, Scripted};
use crate::common::{TIMEOUT, millis};

/// A client with one connection, so that its requests are ordered.
fn open(address: &str) -> Client {
    let mut config = Config::default();
    config.addresses = vec![address.to_owned(), free_addr().to_string()];
    Client::open(config).unwrap()
}

fn start() -> (LockServer, Client) {
    let server = LockServer::start();
    let client = open(&server.address);
    client.wait_ready(TIMEOUT.as_secs_f64()).run().unwrap();
    (server, client)
}

fn acquire(client: &Client, key: &str) -> ticketing::bridge::Request {
    client.acquire(key.into(), AcquireArgs::default())
}

fn handle(result: Result<Output, ErrorInfo>) -> Handle {
    let Ok(Output::Acquired(handle)) = result else { panic!("not acquired: {result:?}") };
    handle
}

fn exit(handle: &Handle) -> ticketing::bridge::Request {
    handle.end(Ending::Returned)
}

fn completed(call: Call) -> Call {
    assert!(call.wait(Some(TIMEOUT)));
    call
}

fn code(result: Result<impl std::fmt::Debug, ErrorInfo>) -> ErrorCode {
    result.unwrap_err().code()
}

#[track_caller]
fn eventually(condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < TIMEOUT);
        thread::sleep(millis(2));
    }
}

fn take(queue: &Queue, count: usize) -> Vec<(u64, Call)> {
    let (mut calls, start) = (Vec::new(), Instant::now());
    while calls.len() < count {
        assert!(start.elapsed() < TIMEOUT, "{} of {count} calls completed", calls.len());
        queue.wait(Some(TIMEOUT));
        for event in queue.drain(count - calls.len()) {
            let Event::Completed { tag, call } = event else { panic!("{event:?}") };
            calls.push((tag, call));
        }
    }
    calls
}

#[test]
fn a_result_is_claimed_once_and_a_lock_is_released_once() {
    let (server, client) = start();
    let call = acquire(&client, "k").submit();
    block_on(call.completed());
    let ticket = handle(call.claim());
    assert_eq!(code(call.claim()), ErrorCode::Kind(ErrorKind::InvalidInput));
    call.cancel();
    assert!(ticket.is_owned() && ticket.remaining() > 0.0);

    let (first, second) = (ticket.release(), ticket.clone().release());
    assert!(!ticket.is_owned() && ticket.remaining() == 0.0);
    assert_eq!(code(second.run()), ErrorCode::Kind(ErrorKind::NotHeld));
    first.run().unwrap();
    assert_eq!((server.counts().released, server.counts().not_held), (1, 0));
}

#[test]
fn an_unclaimed_grant_is_released_despite_its_minimum_hold() {
    let (server, client) = start();
    let args = AcquireArgs::new(30.0, 250.0, 0.0, 250.0);
    let abandon: [fn(Call, &Queue); 3] = [
        |call, queue| drop((call, take(queue, 1))),
        |call, _| {
            call.cancel();
            assert_eq!(code(call.claim()), ErrorCode::Cancelled);
        },
        |_, queue| queue.close(),
    ];
    for abandon in abandon {
        let queue = Queue::new();
        abandon(completed(client.acquire("k".into(), args).submit_to(&queue, 0)), &queue);
        eventually(|| server.is_clean());
    }
    assert_eq!(server.counts().released, 3);
}

#[test]
fn a_claim_rechecks_the_lease() {
    let (server, client) = start();
    let call = completed(client.acquire("k".into(), AcquireArgs::new(30.0, 250.0, 247.0, 0.0)).submit());
    thread::sleep(millis(1800));
    assert_eq!(code(call.claim()), ErrorCode::Kind(ErrorKind::InsufficientLease));
    eventually(|| server.is_clean());
}

#[test]
fn an_unclaimed_adoption_releases_the_lock() {
    let (server, client) = start();
    let grant = handle(acquire(&client, "k").run()).take_grants().unwrap().remove(0);
    completed(client.adopt(grant, 60.0).submit()).cancel();
    eventually(|| server.is_clean());
}

#[test]
fn racing_cancellations_complete_each_call_once_and_leak_nothing() {
    const CALLS: u64 = 2000;
    let (server, client) = start();
    let queue = Queue::new();
    let (sender, calls) = mpsc::sync_channel::<Call>(8);
    let canceller = thread::spawn(move || calls.into_iter().for_each(|call| call.cancel()));
    for tag in 0..CALLS {
        sender.send(acquire(&client, &format!("k{}", tag % 7)).submit_to(&queue, tag)).unwrap();
    }
    drop(sender);
    canceller.join().unwrap();
    let mut calls = take(&queue, CALLS.try_into().unwrap());
    calls.sort_by_key(|(tag, _)| *tag);
    assert!(calls.iter().map(|(tag, _)| *tag).eq(0..CALLS));
    assert!(calls.iter().all(|(_, call)| code(call.claim()) == ErrorCode::Cancelled));
    // The response shows that the server has processed every earlier request.
    handle(acquire(&client, "last").run()).release().run().unwrap();
    eventually(|| server.is_clean());
    assert!(queue.drain(1).is_empty());
}

/// Otherwise the server would grant the lock to the cancelled waiter, which delays the next grant.
#[tokio::test]
async fn a_cancel_is_sent_before_a_later_release() {
    let server = Scripted::bind().await;
    let client = open(&server.address);
    let holder = acquire(&client, "k").submit();
    let mut peer = server.accept_leading().await;
    let owner = peer.next_acquire().await;
    peer.grant(owner, 7, 60_000, "k").await;
    let held = handle(completed(holder).claim());
    let waiter = acquire(&client, "k").submit();
    let owner = peer.next_acquire().await;

    // Block the client thread, so that it receives the cancel and the release in one batch.
    let ((idle, busy), (entered, is_blocked)) = (mpsc::channel::<()>(), mpsc::channel());
    let block_thread = move |_| {
        entered.send(()).unwrap();
        let _ = busy.recv();
    };
    client.wait_ready(TIMEOUT.as_secs_f64()).submit_with(|_| (), block_thread).unwrap();
    is_blocked.recv_timeout(TIMEOUT).unwrap();
    waiter.cancel();
    let _release = held.release().submit();
    drop(idle);
    assert_eq!(peer.next().await, Request::Cancel { owner, key: "k".to_owned() });
    assert_eq!(peer.next_release().await, 7);
    peer.released(7, "k").await;
}

/// The caller that should wake the client thread may be busy or may have exited.
#[test]
fn a_batched_request_starts_without_an_explicit_wake_up() {
    let (_server, client) = start();
    let queue = Queue::new();
    queue.start_batch();
    for round in 0..50 {
        // Submit to an idle thread, again immediately, and again while the thread is still polling.
        for pause in [0, 0, round % 5] {
            thread::sleep(millis(pause));
            handle(completed(acquire(&client, "k").submit_to(&queue, 0)).claim()).discard();
        }
    }
}

#[test]
fn close_completes_every_call_once() {
    let (_server, client) = start();
    let (_held, queue) = (handle(acquire(&client, "k").run()), Queue::new());
    (0..100).for_each(|tag| drop(acquire(&client, "k").submit_to(&queue, tag)));
    client.close().run().unwrap();
    for (_, call) in take(&queue, 100) {
        let code = code(call.claim());
        assert!(matches!(code, ErrorCode::Kind(ErrorKind::Closed | ErrorKind::Indeterminate)), "{code:?}");
    }
    assert!(queue.drain(1).is_empty());
}

#[test]
fn a_cancelled_release_continues() {
    let (server, client) = start();
    let ticket = handle(acquire(&client, "a").run());
    let grant = handle(acquire(&client, "b").run()).take_grants().unwrap().remove(0);
    let queue = Queue::new();
    let start = |slot, request| [Packet::Start { slot, request }, Packet::Cancel { slot }];
    // Cancelled before the client thread has seen them.
    let packets = [start(0, ticket.release()), start(1, client.release(grant.key, grant.token))];
    Slots::new(&queue).send_all(packets.into_iter().flatten());
    take(&queue, 2);
    eventually(|| server.is_clean());
}

#[tokio::test]
async fn an_unclaimed_indeterminate_acquire_is_verified() {
    let server = Scripted::bind().await;
    let client = open(&server.address);
    let call = acquire(&client, "k").submit();
    let owner = server.accept_leading().await.next_acquire().await;
    call.completed().await;
    call.cancel();
    let mut peer = server.accept_leading().await;
    assert_eq!(peer.next().await, Request::Verify { owner, key: "k".into() });
    peer.grant(owner, 7, 0, "k").await;
    assert_eq!(peer.next_release().await, 7);
}

#[cfg(unix)]
#[test]
fn the_descriptor_is_readable_until_the_queue_is_empty() {
    use std::os::fd::BorrowedFd;

    let queue = Queue::with_descriptor().unwrap();
    #[allow(unsafe_code, reason = "the queue exposes a raw descriptor")]
    // SAFETY: the queue outlives the borrow.
    let descriptor = unsafe { BorrowedFd::borrow_raw(queue.descriptor().unwrap()) };
    let is_readable = || rustix::io::ioctl_fionread(descriptor).unwrap() > 0;
    assert!(!is_readable());
    for tag in 0..2 {
        ticketing::bridge::Request::from(ErrorInfo::invalid("test")).submit_to(&queue, tag);
    }
    assert!(is_readable() && queue.drain(1).len() == 1);
    assert!(is_readable() && queue.drain(9).len() == 1);
    assert!(!is_readable());
    queue.close();
    assert!(is_readable());
}

#[test]
fn callback_that_retries_an_immediate_failure_does_not_starve_renewals() {
    fn retry(client: Client, is_wanted: Weak<()>) {
        let mut args = AcquireArgs::default();
        args.deadline = Some(0.0);
        if is_wanted.strong_count() > 0 {
            client.acquire("retried".into(), args).submit_with(|_| {}, |_| retry(client, is_wanted)).unwrap();
        }
    }
    let (_server, client) = start();
    let (ticket, is_wanted) = (handle(acquire(&client, "k").run()), Arc::new(()));
    retry(client, Arc::downgrade(&is_wanted));
    completed(ticket.renew(250.0).submit()).claim().unwrap();
}

#[test]
fn requests_complete_after_the_thread_has_exited() {
    let (_server, client) = start();
    let ticket = handle(acquire(&client, "k").run());
    let monitor = ticket.keep(3600.0).unwrap();
    client.join();
    let closed = ErrorCode::Kind(ErrorKind::Closed);
    assert_eq!(code(completed(acquire(&client, "k").submit()).claim()), closed);
    assert_eq!(code(acquire(&client, "k").run()), closed);
    assert_eq!(code(acquire(&client, "k").submit_with(|_| {}, |_| unreachable!())), closed);
    assert!(matches!(completed(client.close().submit()).claim(), Ok(Output::Done)));
    let Ok(Output::Lost(loss)) = completed(monitor.lost().submit()).claim() else { panic!("not lost") };
    assert_eq!((loss.code(), loss.loss_reason()), (closed, Some(LossReason::Closed)));
}

#[test]
fn close_is_visible_at_once_and_a_failed_check_does_not_release_a_running_block() {
    let (server, client) = start();
    let running = handle(acquire(&client, "running").run());
    running.enter().unwrap();
    let (monitor, unclaimed) = (running.monitor().unwrap(), completed(acquire(&client, "k").submit()));
    let (close, closed) = (client.close(), ErrorCode::Kind(ErrorKind::Closed));
    assert_eq!(monitor.loss().map(|loss| loss.code()), Some(closed));
    assert_eq!([code(unclaimed.claim()), code(running.check())], [closed; 2]);
    assert!(running.is_owned());
    let close = close.submit();
    running.end(Ending::Returned).run().unwrap();
    completed(close);
    assert!(server.is_clean());
}

#[test]
fn a_check_that_races_with_close_does_not_report_an_expired_lease() {
    let server = LockServer::start();
    for round in 0..40 {
        let (client, started) = (open(&server.address), &Barrier::new(9));
        let tickets: Vec<_> =
            (0..8).map(|key| handle(acquire(&client, &format!("{round}.{key}")).run())).collect();
        thread::scope(|scope| {
            for ticket in tickets {
                scope.spawn(move || {
                    started.wait();
                    let failure = std::iter::repeat_with(|| ticket.check()).find(Result::is_err).unwrap();
                    assert_eq!(code(failure), ErrorCode::Kind(ErrorKind::Closed), "in round {round}");
                });
            }
            started.wait();
            thread::sleep(millis(round % 10));
            client.close().run().unwrap();
        });
    }
}

#[test]
fn only_the_last_of_several_blocks_releases_the_lock() {
    let (server, client) = start();
    let ticket = handle(acquire(&client, "k").run());
    (0..3).for_each(|_| ticket.enter().unwrap());
    for held in [1, 1, 0] {
        ticket.end(Ending::Returned).run().unwrap();
        assert_eq!((server.counts().held, ticket.has_block()), (held, held == 1));
    }
    assert_eq!(code(ticket.enter()), ErrorCode::Kind(ErrorKind::NotHeld));
}

#[test]
fn a_position_query_follows_its_acquire() {
    let (_server, client) = start();
    let _held = handle(acquire(&client, "k").run());
    for expected in 1..50 {
        let result = acquire(&client, "k").submit().position().run();
        assert!(matches!(result, Ok(Output::Position(it)) if it.place == expected), "{result:?}");
    }
    let result = client.position("k".into()).run();
    assert!(matches!(result, Ok(Output::Position(it)) if (it.place, it.waiters) == (0, 49)), "{result:?}");
}

#[test]
fn a_panic_fails_only_its_own_call() {
    let (_server, client) = start();
    let call = client.inject(async { panic!("injected") }).submit();
    assert_eq!(code(completed(call).claim()), ErrorCode::Panic);
    handle(acquire(&client, "k").run());
}

#[test]
fn table_ids_are_never_reused_or_shared() {
    let (numbers, names) = (Table::new(), Table::new());
    let (number, name) = (numbers.insert(7), names.insert("seven"));
    assert_eq!((numbers.get(name), names.get(number), numbers.get(0)), (None, None, None));
    assert_eq!((numbers.remove(number), numbers.remove(number)), (Some(7), None));
    assert_ne!(numbers.insert(7), number);
}

#[test]
fn a_leadership_that_is_never_claimed_expires() {
    let server = Server::start(&[]);
    let client = open(&server.addr().to_string());
    let mut args = CampaignArgs::default();
    args.lease = 2.0;
    let elector = client.elector("elector".into(), "hung".into(), args).unwrap();
    let campaign = client.campaign("campaign".into(), "hung".into(), args);
    let calls =
        [("elector", elector.next()), ("campaign", campaign)].map(|(key, it)| (key, completed(it.submit())));
    for (key, call) in calls {
        handle(acquire(&client, key).run());
        assert_eq!(code(call.claim()), ErrorCode::Kind(ErrorKind::InsufficientLease));
    }
    assert_eq!(elector.token(), None);
    let term = handle(elector.next().run());
    assert_eq!(elector.token(), Some(term.first().token));
}

#[test]
fn a_cancelled_block_signals_a_stop_and_an_abandoned_one_a_loss() {
    let (_server, client) = start();
    let block = handle(acquire(&client, "k").run());
    block.enter().unwrap();
    let monitor = block.keep(3600.0).unwrap();
    let (stop, loss) = (monitor.lost().submit(), monitor.loss_only().lost().submit());
    block.request_stop();
    assert!(matches!(completed(stop).claim(), Ok(Output::Lost(_))));
    assert!(!monitor.loss_only().should_stop());
    block.let_expire();
    let Ok(Output::Lost(error)) = completed(loss).claim() else { panic!("no loss") };
    assert_eq!(error.loss_reason(), Some(LossReason::LeaseExpiring));
}

/// Enters a `hold` whose renewal and loss are further away than any timeout of the test.
fn long_hold(client: &Client, key: &str) -> Handle {
    let mut args = AcquireArgs::HOLD;
    args.lease = Some(250.0);
    let held = handle(client.acquire(key.into(), args).run());
    held.enter().unwrap();
    held
}

#[test]
fn a_parked_wait_completes_on_every_event() {
    type Trigger = fn(&Client, &Handle, &Call);
    let events: [(Trigger, _); 7] = [
        (|_, held, _| drop(held.end(Ending::Returned).run()), Ok(None)),
        (|_, held, _| held.discard(), Ok(None)),
        (|_, held, _| held.request_stop(), Ok(Some(LossReason::Closed))),
        (|_, held, _| held.let_expire(), Ok(Some(LossReason::LeaseExpiring))),
        (|client, _, _| drop(client.close().submit()), Ok(Some(LossReason::Closed))),
        (|_, _, call| call.cancel(), Err(ErrorCode::Cancelled)),
        (
            |client, held, _| {
                client.release("k".into(), held.first().token).run().unwrap();
                held.renew(250.0).run().unwrap_err();
            },
            Ok(Some(LossReason::NotHeld)),
        ),
    ];
    for (event, expected) in events {
        let (_server, client) = start();
        let held = long_hold(&client, "k");
        let monitor = held.monitor().unwrap();
        // More than a lease defers.
        for call in (0..5).map(|_| monitor.lost().submit()).collect::<Vec<_>>() {
            if expected.is_err() || held.is_owned() && !monitor.should_stop() {
                event(&client, &held, &call);
            }
            let reason = |output| if let Output::Lost(loss) = output { loss.loss_reason() } else { None };
            assert_eq!(completed(call).claim().map(reason).map_err(|error| error.code()), expected);
        }
    }
}

#[test]
fn a_wait_that_is_cancelled_during_its_submission_completes() {
    let ((_server, client), (sender, calls)) = (start(), mpsc::channel());
    let held = long_hold(&client, "k");
    held.monitor().unwrap().lost().submit_with(Call::cancel, move |call| drop(sender.send(call))).unwrap();
    assert_eq!(code(calls.recv_timeout(TIMEOUT).unwrap().claim()), ErrorCode::Cancelled);
}

#[test]
fn only_a_wait_without_a_signal_can_be_withdrawn() {
    let ((_server, client), queue) = (start(), Queue::new());
    for (tag, is_signalled) in [(1, false), (2, true)] {
        let held = long_hold(&client, "k");
        let call = held.monitor().unwrap().lost().submit_to(&queue, tag);
        if is_signalled {
            held.request_stop();
        }
        assert_eq!(call.withdraw(), !is_signalled);
        held.end(Ending::Returned).run().unwrap();
    }
    assert_eq!(take(&queue, 1)[0].0, 2);
}

#[test]
fn a_hold_reports_its_loss_however_it_ends() {
    let (_server, client) = start();
    for (key, end) in [("exit", exit as fn(&Handle) -> _), ("release", Handle::release)] {
        let held = long_hold(&client, key);
        client.release(key.into(), held.first().token).run().unwrap();
        assert_eq!(end(&held).run().unwrap_err().loss_reason(), Some(LossReason::NotHeld));

        let held = long_hold(&client, key);
        held.let_expire();
        assert_eq!(end(&held).run().unwrap_err().loss_reason(), Some(LossReason::LeaseExpiring));
    }
    let held = long_hold(&client, "nested");
    held.enter().unwrap();
    client.release("nested".into(), held.first().token).run().unwrap();
    assert_eq!(held.end(Ending::Returned).run().unwrap_err().loss_reason(), Some(LossReason::NotHeld));
}

#[test]
fn an_exit_that_races_with_an_expiry_has_its_reason() {
    let (_server, client) = start();
    for round in 0..100 {
        let held = long_hold(&client, &round.to_string());
        let (lost, started) = (held.monitor().unwrap().lost(), Barrier::new(2));
        thread::scope(|scope| {
            scope.spawn(|| {
                started.wait();
                held.let_expire();
            });
            started.wait();
            lost.run().unwrap();
            assert_eq!(
                held.end(Ending::Returned).run().unwrap_err().loss_reason(),
                Some(LossReason::LeaseExpiring)
            );
        });
    }
}

#[test]
fn a_hold_that_outlasts_the_drain_timeout_is_lost() {
    let (server, mut config) = (LockServer::start(), Config::default());
    (config.addresses, config.drain_timeout) = (vec![server.address.clone()], Some(0.0));
    let client = Client::open(config).unwrap();
    let [run, submit, callback] = ["run", "submit", "callback"].map(|key| long_hold(&client, key));
    client.join();
    let errors = [Handle::outcome, exit].map(|end| {
        [
            end(&callback).submit_with(|_| (), drop).unwrap_err(),
            end(&run).run().unwrap_err(),
            completed(end(&submit).submit()).claim().unwrap_err(),
        ]
    });
    for error in errors.into_iter().flatten() {
        assert_eq!(error.code(), ErrorCode::Kind(ErrorKind::NotHeld));
        assert_eq!(error.loss_reason(), Some(LossReason::Closed));
    }
}
