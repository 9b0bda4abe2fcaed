//! Which session a request goes to: what the servers say about who leads.

use ticketing::{Domain, TicketBroker};
use ticketing_protocol::ServerFrame;

use crate::common::scripted::{Intro, Peer, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, connect, timed};
use crate::common::{secs, soon, wait_until};

fn is_open(broker: &TicketBroker, connection: usize) -> bool {
    broker.connections()[connection].open
}

#[tokio::test(start_paused = true)]
async fn requests_take_turns_over_sessions_that_lead() {
    let server = Scripted::listen();
    let broker = connect([&server.address]);
    let first = server.accept_leading().await;
    wait_until("one is open", || is_open(&broker, 0) || is_open(&broker, 1)).await;
    let is_second = is_open(&broker, 1);
    let mut peers = [first, server.accept_leading().await];
    peers.rotate_left(is_second.into());
    wait_until("both are open", || is_open(&broker, 0) && is_open(&broker, 1)).await;
    // What is asked for together leaves together, and in its order; a crowd is spread over both.
    for shares in [[1, 0], [0, 1], [6, 0], [0, 6], [32, 32]] {
        let acquires =
            (0..shares.iter().sum()).map(|_| broker.acquire("k", secs(5), secs(5))).collect::<Vec<_>>();
        let mut owners = acquires.iter().map(ticketing::Acquire::owner).collect::<Vec<_>>().into_iter();
        let acquires = acquires.into_iter().map(tokio::spawn).collect::<Vec<_>>();
        for (peer, share) in peers.iter_mut().zip(shares) {
            for owner in owners.by_ref().take(share) {
                assert_eq!(peer.next_acquire().await, owner, "{shares:?}");
                peer.busy(owner, "k").await;
            }
        }
        for acquire in acquires {
            assert!(soon("an outcome", acquire).await.unwrap().unwrap_err().is_busy());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn busy_and_moved_go_back_to_the_caller_and_the_hint_is_remembered() {
    let (one, two) = (Scripted::listen(), Scripted::listen());
    let broker = connect([&two.address, &one.address]);
    // Base servers, which introduce nobody: hints are matched literally.
    let mut second = two.accept(&Intro::base()).await;
    let mut first = one.accept(&Intro::base()).await;
    wait_until("both are open", || is_open(&broker, 0) && is_open(&broker, 1)).await;
    let acquires = [(); 2].map(|()| tokio::spawn(broker.acquire("k", secs(5), secs(5))));
    let owner = first.next_acquire().await;
    first.busy(owner, "k").await;
    first.send(ServerFrame::Moved { address: &two.address }).await;
    let owner = second.next_acquire().await;
    second.busy(owner, "k").await;
    for acquire in acquires {
        assert!(soon("an outcome", acquire).await.unwrap().unwrap_err().is_busy());
    }
    wait_until("the hint is taken", || broker.connections()[1].leads == Some(false)).await;
    for _ in 0..4 {
        let acquire = tokio::spawn(broker.acquire("k", secs(5), secs(5)));
        let owner = second.next_acquire().await;
        second.busy(owner, "k").await;
        soon("an outcome", acquire).await.unwrap().unwrap_err();
    }
}

const HERE: Domain = Domain([1; 16]);

#[tokio::test(start_paused = true)]
async fn a_leader_that_nobody_configured_is_found_and_forgotten() {
    let (server, stranger) = (Scripted::listen(), Scripted::listen());
    let broker = connect([&server.address, UNREACHABLE]);
    let (here, there) = (&*server.address, &*stranger.address);
    let mut known = server.accept(&Intro::member(here, there, HERE)).await;
    let mut found = stranger.accept(&Intro::member(there, there, HERE)).await;
    let acquire = tokio::spawn(broker.acquire("k", secs(20), secs(5)));
    let owner = found.next_acquire().await;
    found.busy(owner, "k").await;
    assert!(soon("an outcome", acquire).await.unwrap().unwrap_err().is_busy());
    let statuses = broker.connections();
    assert_eq!((statuses.len(), &*statuses[2].address, statuses[2].leads), (3, there, Some(true)));
    // Another one leads, and nobody names the stranger any more.
    known.send(ServerFrame::Leader { address: here }).await;
    found.send(ServerFrame::Leader { address: here }).await;
    found.ended().await;
    wait_until("it is forgotten", || broker.connections().len() == 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_server_that_introduces_itself_late_is_no_stranger() {
    let (one, two) = (Scripted::listen(), Scripted::listen());
    let broker = connect([&one.address, &two.address]);
    // The name of the second one inside the cluster; out here nobody listens there.
    let inside = UNREACHABLE;
    let _follower = one.accept(&Intro::member(&one.address, inside, HERE)).await;
    let slow = two.accept_raw().await;
    wait_until("the name is tried", || broker.connections().len() == 3).await;
    let mut leader = Peer::greet(slow, &Intro::member(inside, inside, HERE)).await;
    wait_until("it is known", || broker.connections().len() == 2).await;
    let acquire = tokio::spawn(broker.acquire("k", secs(20), secs(5)));
    let owner = leader.next_acquire().await;
    leader.busy(owner, "k").await;
    assert!(soon("an outcome", acquire).await.unwrap().unwrap_err().is_busy());
}

#[tokio::test(start_paused = true)]
async fn a_release_turned_away_goes_to_the_leader() {
    let (one, two) = (Scripted::listen(), Scripted::listen());
    let broker = connect([&one.address, &two.address]);
    let mut old = one.accept(&Intro::follower("node-1:1", "node-1:1")).await;
    let mut new = two.accept(&Intro::follower("node-2:1", "node-1:1")).await;
    wait_until("both are open", || is_open(&broker, 0) && is_open(&broker, 1)).await;
    let release = {
        let broker = broker.clone();
        tokio::spawn(async move { broker.release("k", 7).await })
    };
    assert_eq!(old.next_release().await, 7);
    new.send(ServerFrame::Leader { address: "node-2:1" }).await;
    old.send(ServerFrame::Moved { address: "node-2:1" }).await;
    assert_eq!(new.next_release().await, 7);
    new.released(7, "k").await;
    soon("the release", release).await.unwrap().unwrap();

    // Nothing is left to wait for, though the one that turned it away is still there.
    assert_took(timed(broker.close()).await.1, secs(0));
}
