//! Acquires that were sent and not answered: never sent again, told as such,
//! and cleared up on demand.

use ticketing::{ErrorKind, TicketBroker, TicketError, Verdict};
use tokio::time::Instant;

use crate::common::scripted::{Asked, Intro, Peer, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, connect};
use crate::common::{TIMEOUT, millis, secs, soon, wait_until};

const KEY: &str = "seat:12";

/// A broker with two connections to one server that leads.
async fn pair() -> (Scripted, TicketBroker, Peer, Peer) {
    let server = Scripted::listen();
    let broker = connect([&server.address]);
    let (one, two) = (server.accept_leading().await, server.accept_leading().await);
    wait_until("both are open", || broker.connections().iter().all(|connection| connection.open)).await;
    (server, broker, one, two)
}

/// Which of the two got an acquire: (its peer, the other, the owner).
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

/// An acquire whose connection ends under it, and the peer that is left.
async fn lost() -> (Scripted, TicketBroker, Peer, u64, TicketError) {
    let (server, broker, one, two) = pair().await;
    let acquire = tokio::spawn(broker.acquire(KEY, secs(30), secs(30)));
    let (asked, other, owner) = acquired_on(one, two).await;
    drop(asked);
    let error = soon("an outcome", acquire).await.unwrap().unwrap_err();
    assert_eq!(
        (error.kind(), error.owner(), error.key()),
        (ErrorKind::Indeterminate, Some(owner), Some(KEY))
    );
    assert!(std::error::Error::source(&error).is_some(), "why is told");
    (server, broker, other, owner, error)
}

#[tokio::test(start_paused = true)]
async fn no_answer_in_time_is_indeterminate_and_the_session_lives_on() {
    let (_server, broker, one, two) = pair().await;
    let start = Instant::now();
    let acquire = tokio::spawn(broker.try_acquire(KEY, secs(30)));
    let (mut asked, mut other, owner) = acquired_on(one, two).await;
    let error = soon("an outcome", acquire).await.unwrap().unwrap_err();
    assert!(error.is_indeterminate(), "{error:?}");
    assert_took(start.elapsed(), secs(5));
    // Asked to clear it up, the client must not ask on the connection that
    // still owes the answer.
    let verdict = tokio::spawn(async move { (error.verify(secs(10)).await, error) });
    assert_eq!(other.next().await, Asked::Verify { owner, key: KEY.to_owned() });
    other.grant(owner, 7, 0, KEY).await;
    let (verdict, error) = soon("a verdict", verdict).await.unwrap();
    let Verdict::Held(ticket) = verdict.unwrap() else { panic!("it is held") };
    assert_eq!((ticket.token(), ticket.owner()), (7, owner));
    // The grant itself comes late. The ticket is in use: nothing is released.
    asked.grant(owner, 7, 30_000, KEY).await;
    tokio::join!(asked.quiet_for(millis(200)), other.quiet_for(millis(200)));
    // And there is one ticket only.
    assert_eq!(error.verify(secs(10)).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    let _ = ticket.detach();
}

#[tokio::test(start_paused = true)]
async fn while_nobody_can_say_it_stays_indeterminate_and_can_be_asked_again() {
    let (server, _broker, mut other, owner, error) = lost().await;
    let start = Instant::now();
    let asking = tokio::spawn(async move { (error.verify(millis(300)).await, error) });
    assert_eq!(other.next().await, Asked::Verify { owner, key: KEY.to_owned() });
    let (verdict, error) = soon("a verdict", asking).await.unwrap();
    assert_took(start.elapsed(), millis(300));
    let still = verdict.unwrap_err();
    assert_eq!((still.kind(), still.owner()), (ErrorKind::Indeterminate, Some(owner)));
    drop(error);
    // The connection that could not say ends; the next one can.
    drop(other);
    let verdict = tokio::spawn(async move { still.verify(secs(20)).await });
    let mut again = server.accept_leading().await;
    assert_eq!(again.next().await, Asked::Verify { owner, key: KEY.to_owned() });
    again.busy(owner, KEY).await;
    assert!(matches!(soon("a verdict", verdict).await.unwrap(), Ok(Verdict::NotAcquired)));
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_verified_says_why() {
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
