//! The rules that the bridge applies for every binding, in virtual time: time limits, the end of a block, and
//! garbage collection.

use ticketing::bridge::{AcquireArgs, Client, Ending, ErrorCode, Handle, Request};
use ticketing::{ErrorKind, LossReason};
use ticketing_protocol::Extensions;
use tokio::time::sleep;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::secs;
use crate::common::simulated::{assert_took, builder, timed};
use crate::event_loops::{granted, outcome};

fn start_with(behaviour: Behaviour) -> (LockServer, Client) {
    let server = LockServer::simulated(behaviour);
    let client = Client::simulated(builder().address(&server.address)).unwrap();
    (server, client)
}

fn start() -> (LockServer, Client) {
    start_with(Behaviour::default())
}

fn args(change: impl FnOnce(&mut AcquireArgs)) -> AcquireArgs {
    let mut args = AcquireArgs::default();
    change(&mut args);
    args
}

async fn acquire(client: &Client, args: AcquireArgs) -> Handle {
    granted(&client.acquire("k".into(), args).submit()).await
}

/// The reason for which a request fails, which must be a loss.
async fn loss(request: Request) -> Option<LossReason> {
    let call = request.submit();
    call.completed().await;
    let error = call.claim().err()?;
    assert_eq!(error.code(), ErrorCode::Kind(ErrorKind::NotHeld));
    Some(error.loss_reason().unwrap())
}

#[tokio::test(start_paused = true)]
async fn only_keep_limits_the_renewal_of_a_hold() {
    let time_limit = Some(LossReason::TimeLimit);
    for (lease, keep, expected) in [
        (None, None, None),
        (Some(10.0), None, None),
        (Some(10.0), Some(0.0), time_limit),
        (Some(10.0), Some(500.0), None),
        (None, Some(40.0), time_limit),
    ] {
        let (_server, client) = start();
        let block = acquire(&client, args(|it| (it.hold, it.lease, it.keep) = (true, lease, keep))).await;
        assert!(keep.is_none() || block.keep(500.0).is_err(), "the first time limit stands");
        sleep(secs(100)).await;
        assert_eq!(loss(block.end(Ending::Returned)).await, expected, "{lease:?} {keep:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_within_its_lease_needs_no_renewal() {
    let (server, client) = start_with(Behaviour { extensions: Extensions::FIRST, secret: None });
    for keep in [0.0, 30.0] {
        let block = acquire(&client, args(|it| (it.hold, it.keep) = (true, Some(keep)))).await;
        sleep(secs(20)).await;
        assert_eq!(loss(block.end(Ending::Returned)).await, None);
        assert!(server.is_clean());
    }
    let call = client.acquire("k".into(), args(|it| (it.hold, it.keep) = (true, Some(31.0)))).submit();
    assert_eq!(outcome(&call).await.unwrap_err(), ErrorCode::Kind(ErrorKind::Unsupported));
}

#[tokio::test(start_paused = true)]
async fn a_plain_block_fails_after_a_loss_however_it_ends() {
    for (work, reads_signal, is_lost) in
        [(7, true, false), (9, false, false), (9, true, true), (11, false, true)]
    {
        for early in ["none", "nested", "release", "detach"] {
            let (_server, client) = start();
            let block = acquire(&client, args(|it| it.lease = Some(10.0))).await;
            block.enter().unwrap();
            if early == "nested" {
                block.enter().unwrap();
            }
            sleep(secs(work)).await;
            assert!(!reads_signal || block.should_stop() == is_lost);
            match early {
                "release" => block.release().submit().completed().await,
                "detach" => drop(block.take_grants().unwrap()),
                _ => {}
            }
            let expected = is_lost.then_some(LossReason::LeaseExpiring);
            assert_eq!(loss(block.end(Ending::Returned)).await, expected, "{work} s, {early}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_scope_continues_a_hold_unless_it_is_lost() {
    let (server, client) = start();
    let block = acquire(&client, AcquireArgs::HOLD).await;
    block.request_stop();
    block.enter().unwrap();
    assert_eq!(loss(block.end(Ending::Returned)).await, None);
    assert!(server.is_clean());

    let block = acquire(&client, args(|it| (it.hold, it.keep) = (true, Some(0.0)))).await;
    sleep(secs(29)).await;
    assert_eq!(block.enter().unwrap_err().loss_reason(), Some(LossReason::TimeLimit));
    assert!(!block.is_owned() && !server.is_clean());
}

#[tokio::test(start_paused = true)]
async fn a_replaced_time_limit_keeps_the_token_and_the_signal() {
    let (_server, client) = start();
    let block = acquire(&client, args(|it| (it.hold, it.keep) = (true, Some(10.0)))).await;
    let signal = block.monitor().unwrap();
    sleep(secs(20)).await;
    block.replace_keep(100.0, Some(60.0)).unwrap();
    sleep(secs(1)).await;
    assert!(block.remaining() > 30.0);
    sleep(secs(98)).await;
    assert!(!signal.should_stop());
    sleep(secs(10)).await;
    assert_eq!(signal.loss().unwrap().loss_reason(), Some(LossReason::TimeLimit));
}

#[tokio::test(start_paused = true)]
async fn a_detached_lock_is_renewed_under_its_token() {
    let (server, client) = start();
    let token = acquire(&client, AcquireArgs::default()).await.take_grants().unwrap()[0].token;
    for (lease, pause) in [(10.0, 50), (100.0, 99)] {
        outcome(&client.renew("k".into(), token, lease).submit()).await.unwrap();
        sleep(secs(pause)).await;
        assert_eq!(server.counts().held, 1);
    }
    sleep(secs(2)).await;
    let late = client.renew("k".into(), token, 10.0).submit();
    assert_eq!(outcome(&late).await.unwrap_err(), ErrorCode::Kind(ErrorKind::NotHeld));
}

/// The client is collected too, and its last reference would otherwise close it.
#[tokio::test(start_paused = true)]
async fn a_collected_hold_is_renewed_and_any_other_lease_expires() {
    for (hold, keep, has_scope, held_for) in [
        (true, Some(200.0), false, 200),
        (true, Some(200.0), true, 200),
        (false, None, false, 20),
        (false, None, true, 20),
        (false, Some(200.0), false, 20),
    ] {
        let (server, client) = start();
        let ticket =
            acquire(&client, args(|it| (it.hold, it.lease, it.keep) = (hold, Some(20.0), keep))).await;
        if has_scope {
            ticket.enter().unwrap();
        }
        drop((ticket, client));
        sleep(secs(held_for - 1)).await;
        assert_eq!(server.counts().held, 1, "{hold} {keep:?} {has_scope}");
        sleep(secs(10)).await;
        let counts = server.counts();
        assert_eq!(
            (counts.held, counts.released, counts.connections),
            (0, 0, 0),
            "{hold} {keep:?} {has_scope}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_close_treats_a_collected_ticket_like_any_other() {
    for (args, discards, took, held) in [
        (AcquireArgs::default(), false, 0, 0),
        (AcquireArgs::HOLD, false, 5, 1),
        (AcquireArgs::HOLD, true, 0, 0),
    ] {
        let (server, client) = start();
        drop(acquire(&client, args).await);
        sleep(secs(5)).await;
        if discards {
            client.discard_collected();
        }
        assert_took(timed(client.close().submit().completed()).await.1, secs(took));
        assert_eq!(server.counts().held, held);
    }
}
