//! Acquires that were sent but got no response. They are never retried, fail as indeterminate, and can be
//! resolved with `verify`.

use ticketing::{ErrorKind, TicketBroker, TicketError, Verdict};
use tokio::time::Instant;

use crate::common::scripted::{Intro, Peer, Request, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, connect};
use crate::common::{TIMEOUT, millis, secs, soon, wait_until};

const KEY: &str = "seat:12";

/// A client with two connections to the leader.
async fn pair() -> (Scripted, TicketBroker, Peer, Peer) {
    let server = Scripted::listen();
    let broker = connect([&server.address]);
    let (one, two) = (server.accept_leading().await, server.accept_leading().await);
    wait_until("both are open", || broker.connections().iter().all(|connection| connection.open)).await;
    (server, broker, one, two)
}

/// Waits for an acquire on either peer. Returns that peer, the other peer and the owner.
async fn acquired_on(mut one: Peer, mut two: Peer) -> (Peer, Peer, u64) {
    enum Got {
        One(u64),
        Two(u64),
    }
    let got = tokio::select! {
        owner = one.next_acquire() => Got::One(owner),
        owner = two.next_acquire() => Got::Two(owner),
    };
    match got {
        Got::One(owner) => (one, two, owner),
        Got::Two(owner) => (two, one, owner),
    }
}

/// Closes the connection of an in-flight acquire. The returned peer is the remaining connection.
async fn lost() -> (Scripted, TicketBroker, Peer, u64, TicketError) {
    let (server, broker, one, two) = pair().await;
    let acquire = tokio::spawn(broker.acquire(KEY, secs(30), secs(30)));
    let (target, other, owner) = acquired_on(one, two).await;
    drop(target);
    let error = soon("an outcome", acquire).await.unwrap().unwrap_err();
    assert_eq!(
        (error.kind(), error.owner(), error.key()),
        (ErrorKind::Indeterminate, Some(owner), Some(KEY))
    );
    assert!(std::error::Error::source(&error).is_some(), "the error must have a cause");
    (server, broker, other, owner, error)
}

#[tokio::test(start_paused = true)]
async fn a_response_timeout_is_indeterminate_and_leaves_the_session_open() {
    let (_server, broker, one, two) = pair().await;
    let start = Instant::now();
    let acquire = tokio::spawn(broker.try_acquire(KEY, secs(30)));
    let (mut target, mut other, owner) = acquired_on(one, two).await;
    let error = soon("an outcome", acquire).await.unwrap().unwrap_err();
    assert!(error.is_indeterminate(), "{error:?}");
    assert_took(start.elapsed(), secs(5));
    // The client must not verify on the connection where the response is still outstanding.
    let verdict = tokio::spawn(async move { (error.verify(secs(10)).await, error) });
    assert_eq!(other.next().await, Request::Verify { owner, key: KEY.to_owned() });
    other.grant(owner, 7, 0, KEY).await;
    let (verdict, error) = soon("a verdict", verdict).await.unwrap();
    let Verdict::Held(ticket) = verdict.unwrap() else { panic!("expected the lock to be held") };
    assert_eq!((ticket.token(), ticket.owner()), (7, owner));
    // The original grant arrives late. The ticket is in use, so the client must not release the lock.
    target.grant(owner, 7, 30_000, KEY).await;
    tokio::join!(target.quiet_for(millis(200)), other.quiet_for(millis(200)));
    // A second verify must not create a second ticket.
    assert_eq!(error.verify(secs(10)).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    let _ = ticket.detach();
}

#[tokio::test(start_paused = true)]
async fn a_verify_that_times_out_stays_indeterminate_and_can_be_retried() {
    let (server, _broker, mut other, owner, error) = lost().await;
    let start = Instant::now();
    let verifying = tokio::spawn(async move { (error.verify(millis(300)).await, error) });
    assert_eq!(other.next().await, Request::Verify { owner, key: KEY.to_owned() });
    let (verdict, error) = soon("a verdict", verifying).await.unwrap();
    assert_took(start.elapsed(), millis(300));
    let still = verdict.unwrap_err();
    assert_eq!((still.kind(), still.owner()), (ErrorKind::Indeterminate, Some(owner)));
    drop(error);
    // Close the unresponsive connection. The next one responds.
    drop(other);
    let verdict = tokio::spawn(async move { still.verify(secs(20)).await });
    let mut again = server.accept_leading().await;
    assert_eq!(again.next().await, Request::Verify { owner, key: KEY.to_owned() });
    again.busy(owner, KEY).await;
    assert!(matches!(soon("a verdict", verdict).await.unwrap(), Ok(Verdict::NotAcquired)));
}

#[tokio::test(start_paused = true)]
async fn verify_reports_why_it_is_not_possible() {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let mut peer = server.accept(&Intro { leader: Some(server.address.clone()), ..Intro::base() }).await;
    broker.wait_ready(TIMEOUT).await.unwrap();
    let acquire = tokio::spawn(broker.acquire(KEY, secs(30), secs(30)));
    peer.next_acquire().await;
    drop(peer);
    let error = soon("an outcome", acquire).await.unwrap().unwrap_err();
    let _again = server.accept(&Intro { leader: Some(server.address.clone()), ..Intro::base() }).await;
    assert_eq!(error.verify(TIMEOUT).await.unwrap_err().kind(), ErrorKind::Unsupported);
    broker.close().await;
    assert_eq!(error.verify(TIMEOUT).await.unwrap_err().kind(), ErrorKind::Closed);
    drop(broker);
    assert_eq!(error.verify(TIMEOUT).await.unwrap_err().kind(), ErrorKind::Closed);
    let other = connect([UNREACHABLE]).acquire("", secs(1), secs(1)).await.unwrap_err();
    assert_eq!(other.verify(TIMEOUT).await.unwrap_err().kind(), ErrorKind::InvalidInput);
}
