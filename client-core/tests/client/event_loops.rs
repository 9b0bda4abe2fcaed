//! The bridge as an event loop uses it, in virtual time: a loop that blocks, and the signals of a block.

use ticketing::bridge::{
    AcquireArgs, Call, Client, Ending, ErrorCode, Event, Handle, Output, Queue, Request,
};
use ticketing::{ErrorKind, LossReason};
use ticketing_protocol::Extensions;
use tokio::time::sleep;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::simulated::{assert_took, builder, connect, delayed, timed};
use crate::common::{millis, secs, soon, wait_until};

const KEY: &str = "sale";

fn start() -> (LockServer, Client, Queue) {
    let server = LockServer::simulated(Behaviour::default());
    let client = Client::simulated(builder().address(&server.address)).unwrap();
    (server, client, Queue::new())
}

fn hold(client: &Client, wait: f64, lease: f64) -> Request {
    let mut args = AcquireArgs::HOLD;
    (args.wait, args.lease) = (wait, Some(lease));
    client.acquire(KEY.into(), args)
}

pub(crate) async fn outcome(call: &Call) -> Result<Output, ErrorCode> {
    soon("the completion", call.completed()).await;
    call.claim().map_err(|error| error.code())
}

pub(crate) async fn granted(call: &Call) -> Handle {
    let Output::Acquired(handle) = outcome(call).await.unwrap() else { panic!("not acquired") };
    handle
}

#[tokio::test(start_paused = true)]
async fn a_blocked_loop_delays_a_key_once_and_its_calls_queue_again() {
    // The loop blocks before the first grant, or between draining and claiming it.
    for (lease, stall, drains) in [(30.0, 30, false), (30.0, 30, true), (2.0, 6, false)] {
        let (server, client, queue) = start();
        let _unclaimed: Vec<_> = (0..3).map(|_| hold(&client, 40.0, lease).submit_to(&queue, 0)).collect();
        let expired = hold(&client, 40.0, lease).submit_to(&queue, 0);
        let mut calls: Vec<_> = (0..50).map(|_| hold(&client, 60.0, lease).submit_to(&queue, 0)).collect();
        calls.push(client.acquire_all(vec!["a".into(), KEY.into()], AcquireArgs::HOLD).submit_to(&queue, 0));
        let rival = connect([&server.address]);
        let (ticket, took) = timed(async {
            wait_until("the calls wait", || server.counts().waiting == 54).await;
            drop(queue.drain(drains.into()));
            rival.acquire(KEY, secs(250), secs(5)).await
        })
        .await;
        assert_took(took, secs(stall));
        ticket.unwrap().release().await.unwrap();
        sleep(secs(45 - stall)).await;
        assert!(server.is_clean() && !calls.iter().any(Call::is_complete));

        drop(queue.drain(usize::MAX));
        assert_eq!(outcome(&expired).await.unwrap_err(), ErrorCode::Kind(ErrorKind::InsufficientLease));
        for call in &calls {
            let block = granted(call).await;
            block.enter().unwrap();
            outcome(&block.end(Ending::Returned).submit()).await.unwrap();
        }
        assert!(server.is_clean());
    }
}

#[tokio::test(start_paused = true)]
async fn a_blocked_loop_keeps_its_running_blocks_and_its_other_grants() {
    let (server, client, queue) = start();
    let running = client.acquire("running".into(), AcquireArgs::HOLD).submit_to(&queue, 0);
    let block = granted(&running).await;
    block.subscribe(&queue, 0).unwrap();
    let [_unclaimed, cancelled, closed] = [(); 3].map(|()| hold(&client, 250.0, 10.0).submit_to(&queue, 0));
    let plain = client.acquire(KEY.into(), AcquireArgs::default()).submit_to(&queue, 0);
    sleep(secs(60)).await;
    assert_eq!(server.counts().held, 2);
    granted(&plain).await;
    outcome(&block.end(Ending::Returned).submit()).await.unwrap();
    cancelled.cancel();
    assert_eq!(outcome(&cancelled).await.unwrap_err(), ErrorCode::Cancelled);
    outcome(&client.close().submit()).await.unwrap();
    assert_eq!(outcome(&closed).await.unwrap_err(), ErrorCode::Kind(ErrorKind::Closed));
}

#[tokio::test(start_paused = true)]
async fn a_loop_that_polls_is_not_stalled_by_an_unclaimed_grant() {
    let (server, client, queue) = start();
    let [_unclaimed, next] = [(); 2].map(|()| hold(&client, 60.0, 10.0).submit_to(&queue, 0));
    sleep(secs(6)).await;
    drop(queue.drain(usize::MAX));
    let _held = granted(&next).await;
    assert_eq!(server.counts().acquires, 2);
}

#[tokio::test(start_paused = true)]
async fn a_block_reports_a_stop_and_a_loss_under_its_tag_but_no_release() {
    let (_server, client, queue) = start();
    let signals = async |pause| {
        sleep(pause).await;
        let events = queue.drain(usize::MAX);
        assert!(events.iter().all(|event| matches!(event, Event::Signal { tag: 7 })));
        events.len()
    };
    for work in [0, 100] {
        let block = granted(&hold(&client, 5.0, 30.0).submit()).await;
        block.subscribe(&queue, 7).unwrap();
        sleep(secs(work)).await;
        outcome(&block.end(Ending::Returned).submit()).await.unwrap();
        assert_eq!(signals(secs(1)).await, 0);
    }
    let block = granted(&hold(&client, 5.0, 30.0).submit()).await;
    block.keep(0.0).unwrap();
    block.subscribe(&queue, 7).unwrap();
    assert_eq!(block.take_grants().unwrap_err().code(), ErrorCode::Kind(ErrorKind::InvalidInput));
    block.request_stop();
    assert_eq!(
        [signals(millis(1)).await, signals(millis(27_800)).await, signals(millis(60)).await],
        [1, 0, 1]
    );
    assert_eq!(block.loss(true).unwrap().loss_reason(), Some(LossReason::TimeLimit));
    assert_eq!(
        outcome(&block.end(Ending::Returned).submit()).await.unwrap_err(),
        ErrorCode::Kind(ErrorKind::NotHeld)
    );
}

#[tokio::test(start_paused = true)]
async fn a_hold_reports_the_outcome_of_its_early_release() {
    for (is_lost, is_closed) in [(false, false), (true, false), (false, true), (true, true)] {
        let (_server, client, _) = start();
        let block = granted(&hold(&client, 5.0, 30.0).submit()).await;
        block.enter().unwrap();
        if is_lost {
            outcome(&client.release(KEY.into(), block.first().token).submit()).await.unwrap();
        }
        let release = block.release().submit();
        if is_closed {
            release.completed().await;
            outcome(&client.close().submit()).await.unwrap();
        }
        let error = outcome(&block.end(Ending::Returned).submit()).await.err();
        assert_eq!(error, is_lost.then_some(ErrorCode::Kind(ErrorKind::NotHeld)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_hold_reports_its_loss_or_else_the_stop_request() {
    for reason in [LossReason::Closed, LossReason::NotHeld, LossReason::TimeLimit] {
        for releases_early in [false, true] {
            let (server, client, _) = start();
            let block = granted(&hold(&client, 5.0, 30.0).submit()).await;
            block.keep(0.0).unwrap();
            block.request_stop();
            if reason == LossReason::NotHeld {
                outcome(&client.release(KEY.into(), block.first().token).submit()).await.unwrap();
            } else if reason == LossReason::TimeLimit {
                sleep(secs(29)).await;
            }
            let _release = releases_early.then(|| block.release().submit());
            let end = block.end(Ending::Cancelled).submit();
            end.completed().await;
            let error = end.claim().unwrap_err();
            assert_eq!(
                (error.code(), error.loss_reason()),
                (ErrorCode::Kind(ErrorKind::NotHeld), Some(reason))
            );
            assert_eq!(
                server.counts().held == 1,
                reason == LossReason::TimeLimit,
                "a lost lease is left to expire"
            );
        }
    }
}

/// The loop stalls for any part of a 1 s lease, at a round trip of 300 ms. The loss notice is 200 ms.
#[tokio::test(start_paused = true)]
async fn a_hold_starts_with_twice_its_notice_or_not_at_all() {
    for stall in (0..800).step_by(50) {
        let server = LockServer::simulated(Behaviour::default());
        let distant = builder().address(delayed(&server.address, millis(150))).only_configured(true);
        let (client, queue) = (Client::simulated(distant).unwrap(), Queue::new());
        let call = hold(&client, 5.0, 1.0).submit_to(&queue, 7);
        call.completed().await;
        drop(queue.drain(usize::MAX));
        sleep(millis(stall)).await;
        let block = match outcome(&call).await {
            Ok(Output::Acquired(handle)) if stall < 290 => handle,
            Ok(Output::Pending) if stall > 290 => {
                assert!(!call.is_complete());
                let block = granted(&call).await;
                assert!(matches!(queue.drain(usize::MAX)[..], [Event::Completed { tag: 7, .. }]));
                block
            }
            other => {
                assert!(stall > 690, "{stall} ms: {other:?}");
                assert_eq!(other.unwrap_err(), ErrorCode::Kind(ErrorKind::InsufficientLease));
                continue;
            }
        };
        assert!(block.remaining() >= 0.4, "{stall} ms");
        sleep(secs(3)).await;
        // With less than the notice and a round trip left, the first auto-renewal is too late.
        assert_eq!(block.should_stop(), (190..290).contains(&stall), "{stall} ms");
    }
}

/// The delay is known only after the work, so the call cannot fail first on a server without deferrals.
#[tokio::test(start_paused = true)]
async fn a_delayed_exit_outlasts_the_lease_or_leaves_it_to_expire() {
    for (extensions, held_secs) in [(Extensions::RENEWALS, 10), (Behaviour::default().extensions, 100)] {
        let server = LockServer::simulated(Behaviour { extensions, secret: None });
        let client = Client::simulated(builder().address(&server.address)).unwrap();
        let block = granted(&hold(&client, 0.0, 10.0).submit()).await;
        block.enter().unwrap();
        block.exit_after(100.0).unwrap();
        sleep(secs(held_secs - 1)).await;
        assert_eq!(server.counts().held, 1, "{extensions:?}");
        sleep(secs(2)).await;
        assert_eq!(server.counts().held, 0, "{extensions:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_grant_that_starts_no_block_is_released_despite_its_minimum_hold() {
    for case in ["dropped", "cancelled", "lost"] {
        let (server, client, _) = start();
        let (mut args, events) = (AcquireArgs::HOLD, client.subscribe().unwrap());
        args.hold_at_least = 30.0;
        let call = client.acquire(KEY.into(), args).submit();
        sleep(secs(28)).await;
        if case == "lost" {
            let token = events.drain().iter().find(|record| record.kind == "acquire").unwrap().token;
            outcome(&client.release(KEY.into(), token).submit()).await.unwrap();
        }
        assert!(matches!(outcome(&call).await, Ok(Output::Pending)));
        match case {
            "cancelled" => {
                call.cancel();
                assert_eq!(outcome(&call).await.unwrap_err(), ErrorCode::Cancelled);
            }
            "lost" => {
                assert_eq!(outcome(&call).await.unwrap_err(), ErrorCode::Kind(ErrorKind::InsufficientLease));
            }
            _ => {}
        }
        drop(call);
        sleep(millis(100)).await;
        assert!(server.is_clean(), "{case}");
    }
}
