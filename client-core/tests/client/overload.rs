//! A key with more callers than it can serve.

use std::time::Duration;

use futures_util::future::join_all;
use ticketing::{ErrorKind, HoldOptions};
use tokio::time::sleep;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::{Intro, Request, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, builder, connect, delayed, timed};
use crate::common::{millis, secs, wait_until};

const KEY: &str = "sale";

/// Offers ten times the key's capacity for 5 s, and returns the number of blocks that ran.
async fn sales(round_trip: Duration, options: HoldOptions, limit: Duration) -> usize {
    let server = LockServer::simulated(Behaviour::default());
    let address = delayed(&server.address, round_trip / 2);
    let broker = builder().address(address).only_configured(true).build().unwrap();
    broker.wait_ready(secs(5)).await.unwrap();
    let work = millis(40).saturating_sub(round_trip);
    let buy = async |number: u64| {
        sleep(millis(4 * number)).await;
        let sell = async |block: ticketing::Block| {
            sleep(work).await;
            block.token()
        };
        let (outcome, took) = timed(broker.try_hold_with(KEY, options, sell)).await;
        let token = outcome.unwrap();
        assert!(token.is_some() || took >= limit, "skipped after {took:?}");
        token
    };
    let tokens: Vec<_> = join_all((0..1250).map(buy)).await.into_iter().flatten().collect();
    assert!(tokens.is_sorted());
    wait_until("no lock or waiter is left", || server.is_clean()).await;
    tokens.len()
}

#[tokio::test(start_paused = true)]
async fn a_deadline_completes_about_as_many_blocks_as_a_wait() {
    let wait = HoldOptions::default().with_wait(secs(1));
    for (round_trip, deadline, options) in
        [(10, 1000, wait), (20, 1000, wait.with_wait(secs(60))), (10, 200, wait)]
    {
        let (round_trip, deadline) = (millis(round_trip), millis(deadline));
        let control = sales(round_trip, wait, secs(1)).await;
        let sold = sales(round_trip, options.with_deadline(deadline), deadline).await;
        assert!(sold * 10 >= control * 8, "{sold} of {control} in {deadline:?}, at {round_trip:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_withdrawn_acquire_accepts_a_grant_until_its_deadline() {
    // In milliseconds: the deadline, the withdrawal, and the timeout. The wait is 2 s.
    for (deadline, withdrawal, timeout) in [(200, 180, 200), (1500, 1400, 1500), (2050, 1950, 2000)] {
        for is_granted in [false, true] {
            let server = Scripted::listen();
            let broker = connect([&server.address, UNREACHABLE]);
            let mut peer = server.accept_leading().await;
            let acquire = broker.acquire(KEY, secs(2), secs(30)).deadline(millis(deadline));
            let acquire = tokio::spawn(timed(acquire));
            let owner = peer.next_acquire().await;
            let (request, took) = timed(peer.next()).await;
            assert_eq!(request, Request::Cancel { owner, key: KEY.into() });
            assert_took(took, millis(withdrawal));
            if is_granted {
                sleep(millis(deadline - withdrawal - 2)).await;
                peer.grant(owner, 7, 30_000, KEY).await;
                assert_eq!(acquire.await.unwrap().0.unwrap().token(), 7);
            } else {
                peer.busy(owner, KEY).await;
                let (outcome, took) = acquire.await.unwrap();
                assert_eq!(outcome.unwrap_err().kind(), ErrorKind::Timeout);
                assert_took(took, millis(timeout));
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn callers_beyond_max_pending_do_not_affect_the_resolution_of_an_admitted_one() {
    let server = Scripted::listen();
    let broker = builder().addresses([&server.address, UNREACHABLE]).max_pending(1).build().unwrap();
    let mut peer = server.accept(&Intro::leader(&server.address)).await;
    let acquire = || tokio::spawn(broker.acquire(KEY, secs(60), secs(30)).resolve());
    let admitted = acquire();
    let owner = peer.next_acquire().await;
    let error = acquire().await.unwrap().unwrap_err();
    drop(peer);
    sleep(millis(10)).await;
    let _later = acquire();
    let mut peer = server.accept_leading().await;
    while peer.next().await != (Request::Verify { owner, key: KEY.into() }) {}
    peer.grant(owner, 7, 0, KEY).await;
    assert_eq!(admitted.await.unwrap().unwrap().token(), 7);
    assert!(error.is_client_capacity() && error.to_string().contains("max_pending"), "{error}");
}
