//! Request routing based on leader notices and redirects.

use futures_util::FutureExt as _;
use ticketing::{Domain, TicketBroker};
use ticketing_protocol::frame::Response;
use tokio::time::timeout;

use crate::common::scripted::{Intro, Peer, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, connect, timed};
use crate::common::{millis, secs, soon, wait_until};

fn is_open(broker: &TicketBroker, connection: usize) -> bool {
    broker.connections()[connection].open
}

/// A load balancer in front of a cluster whose leader is `c:1`.
struct Balancer {
    listener: Scripted,
    open: Vec<Peer>,
}

impl Balancer {
    fn start() -> (Self, TicketBroker) {
        let listener = Scripted::listen();
        let broker = connect([&listener.address]);
        (Self { listener, open: Vec::new() }, broker)
    }

    /// Picks the nodes in this order, and checks the client's connection limit.
    async fn pick(&mut self, nodes: impl IntoIterator<Item = &'static str>) {
        for node in nodes {
            let peer = self.listener.accept(&Intro::member(node, "c:1", Domain([1; 16]))).await;
            self.open.retain_mut(|peer| !matches!(peer.next_or_end().now_or_never(), Some(None)));
            self.open.push(peer);
            assert!(self.open.len() <= 2, "more than two connections to one address");
        }
    }
}

fn followers(count: usize) -> impl Iterator<Item = &'static str> {
    ["a:1", "b:1", "d:1", "e:1"].into_iter().cycle().take(count)
}

#[tokio::test(start_paused = true)]
async fn a_try_lock_finds_the_leader_behind_an_unlucky_load_balancer() {
    let (mut balancer, broker) = Balancer::start();
    let acquire = tokio::spawn(broker.try_acquire("k", secs(30)));
    balancer.pick(followers(17).chain(["c:1"])).await;
    let leader = balancer.open.last_mut().unwrap();
    let owner = leader.next_acquire().await;
    leader.grant(owner, 7, 0, "k").await;
    let _ticket = acquire.await.unwrap().unwrap();
    assert!(timeout(secs(5), balancer.listener.accept_raw()).await.is_err(), "the search has ended");
}

#[tokio::test(start_paused = true)]
async fn the_address_of_one_follower_is_redialled_with_backoff() {
    let (mut follower, broker) = Balancer::start();
    let ((), took) = timed(follower.pick(["a:1"; 14])).await;
    assert_took(took, millis(100 + 200 + 400 + 800 + 1600 + 3200));
    tokio::time::sleep(secs(3)).await;
    assert!(is_open(&broker, 0) && is_open(&broker, 1), "sessions stay open during the delay");
}

#[tokio::test(start_paused = true)]
async fn the_search_backs_off_if_the_load_balancer_never_picks_the_leader() {
    let (mut balancer, _broker) = Balancer::start();
    let ((), took) = timed(balancer.pick(followers(2 * (1 + 16 + 6)))).await;
    assert!(took >= millis(16 * 100 + 100 + 200 + 400 + 800 + 1600 + 3200), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn the_search_closes_a_session_with_a_pending_acquire_unless_its_server_is_reelected() {
    for is_reelected in [false, true] {
        let (mut balancer, broker) = Balancer::start();
        balancer.pick(["c:1"]).await;
        let leader = &mut balancer.open[0];
        let acquire = tokio::spawn(broker.acquire("k", secs(30), secs(30)));
        let owner = leader.next_acquire().await;
        leader.send_raw(b"L\n").await;
        leader.quiet_for(millis(900)).await;
        if is_reelected {
            leader.send_raw(b"Lc:1\n").await;
            leader.quiet_for(millis(500)).await;
            leader.grant(owner, 7, 0, "k").await;
            assert_eq!(acquire.await.unwrap().unwrap().token(), 7);
        } else {
            assert_took(timed(leader.expect_closed()).await.1, millis(100));
            assert!(acquire.await.unwrap().unwrap_err().is_indeterminate());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn requests_rotate_over_sessions_to_the_leader() {
    let server = Scripted::listen();
    let broker = connect([&server.address]);
    let first = server.accept_leading().await;
    wait_until("one is open", || is_open(&broker, 0) || is_open(&broker, 1)).await;
    let is_second = is_open(&broker, 1);
    let mut peers = [first, server.accept_leading().await];
    peers.rotate_left(is_second.into());
    wait_until("both are open", || is_open(&broker, 0) && is_open(&broker, 1)).await;
    // A small batch is sent in order on one connection. A large batch of different keys is split across both.
    for shares in [[1, 0], [0, 1], [6, 0], [0, 6], [32, 32]] {
        let acquires = (0..shares.iter().sum())
            .map(|key| broker.acquire(&format!("k{key}"), secs(5), secs(5)))
            .collect::<Vec<_>>();
        let mut owners =
            acquires.iter().map(ticketing::Acquire::owner).collect::<Vec<_>>().into_iter().enumerate();
        let acquires = acquires.into_iter().map(tokio::spawn).collect::<Vec<_>>();
        for (peer, share) in peers.iter_mut().zip(shares) {
            for (key, owner) in owners.by_ref().take(share) {
                assert_eq!(peer.next_acquire().await, owner, "{shares:?}");
                peer.busy(owner, &format!("k{key}")).await;
            }
        }
        for acquire in acquires {
            assert!(soon("an outcome", acquire).await.unwrap().unwrap_err().is_busy());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn busy_is_returned_to_the_caller_and_the_redirect_hint_is_cached() {
    let (one, two) = (Scripted::listen(), Scripted::listen());
    let broker = connect([&two.address, &one.address]);
    // Base-protocol servers advertise no address, so hints are matched literally.
    let mut second = two.accept(&Intro::base()).await;
    let mut first = one.accept(&Intro::base()).await;
    wait_until("both are open", || is_open(&broker, 0) && is_open(&broker, 1)).await;
    let acquires = [(); 2].map(|()| tokio::spawn(broker.acquire("k", secs(5), secs(5))));
    let owner = first.next_acquire().await;
    first.busy(owner, "k").await;
    first.send(Response::Moved { address: &two.address }).await;
    let owner = second.next_acquire().await;
    second.busy(owner, "k").await;
    for acquire in acquires {
        assert!(soon("an outcome", acquire).await.unwrap().unwrap_err().is_busy());
    }
    wait_until("the hint is applied", || broker.connections()[1].leads == Some(false)).await;
    for _ in 0..4 {
        let acquire = tokio::spawn(broker.acquire("k", secs(5), secs(5)));
        let owner = second.next_acquire().await;
        second.busy(owner, "k").await;
        soon("an outcome", acquire).await.unwrap().unwrap_err();
    }
}

const DOMAIN: Domain = Domain([1; 16]);

#[tokio::test(start_paused = true)]
async fn an_unconfigured_leader_is_discovered_and_later_removed() {
    let (server, unlisted) = (Scripted::listen(), Scripted::listen());
    let broker = connect([&server.address, UNREACHABLE]);
    let (here, there) = (&*server.address, &*unlisted.address);
    let mut known = server.accept(&Intro::member(here, there, DOMAIN)).await;
    let mut found = unlisted.accept(&Intro::member(there, there, DOMAIN)).await;
    let acquire = tokio::spawn(broker.acquire("k", secs(20), secs(5)));
    let owner = found.next_acquire().await;
    found.busy(owner, "k").await;
    assert!(soon("an outcome", acquire).await.unwrap().unwrap_err().is_busy());
    let statuses = broker.connections();
    assert_eq!((statuses.len(), &*statuses[2].address, statuses[2].leads), (3, there, Some(true)));
    // Leadership moves, so no server refers to the discovered address any more.
    known.send(Response::Leader { address: here }).await;
    found.send(Response::Leader { address: here }).await;
    found.expect_closed().await;
    wait_until("the discovered address is removed", || broker.connections().len() == 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_late_greeting_merges_the_discovered_address_with_the_configured_one() {
    let (one, two) = (Scripted::listen(), Scripted::listen());
    let broker = connect([&one.address, &two.address]);
    // The second server's cluster-internal address, which the client cannot reach.
    let internal = UNREACHABLE;
    let _follower = one.accept(&Intro::member(&one.address, internal, DOMAIN)).await;
    let slow = two.accept_raw().await;
    wait_until("the internal address is dialled", || broker.connections().len() == 3).await;
    let mut leader = Peer::greet(slow, &Intro::member(internal, internal, DOMAIN)).await;
    wait_until("the addresses are merged", || broker.connections().len() == 2).await;
    let acquire = tokio::spawn(broker.acquire("k", secs(20), secs(5)));
    let owner = leader.next_acquire().await;
    leader.busy(owner, "k").await;
    assert!(soon("an outcome", acquire).await.unwrap().unwrap_err().is_busy());
}

#[tokio::test(start_paused = true)]
async fn a_redirected_release_is_sent_to_the_leader() {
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
    new.send(Response::Leader { address: "node-2:1" }).await;
    old.send(Response::Moved { address: "node-2:1" }).await;
    assert_eq!(new.next_release().await, 7);
    new.released(7, "k").await;
    soon("the release", release).await.unwrap().unwrap();

    // Nothing is pending, although the server that redirected the release is still connected.
    assert_took(timed(broker.close()).await.1, secs(0));
}

/// The third server has sent no notice, so it remains eligible.
#[tokio::test(start_paused = true)]
async fn a_version_1_server_that_named_a_dead_leader_gets_requests_again() {
    let (second, third) = (Scripted::listen(), Scripted::listen());
    let broker = connect([UNREACHABLE, &second.address, &third.address]);
    let (mut elected, _follower) = (second.accept(&Intro::base()).await, third.accept(&Intro::base()).await);
    broker.wait_ready(secs(60)).await.unwrap();
    elected.send_raw(format!("M{UNREACHABLE}\n").as_bytes()).await;
    wait_until("the redirect", || broker.connections()[1].leads == Some(false)).await;
    tokio::time::sleep(secs(1)).await;
    for _ in 0..2 {
        tokio::spawn(broker.try_acquire("k", secs(30)));
        tokio::time::sleep(millis(10)).await;
    }
    elected.next_acquire().await;
}
