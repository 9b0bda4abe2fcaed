//! Holders and waiters during outages, silent connections and server restarts.

use futures_util::FutureExt as _;
use ticketing::{Domain, ErrorKind, LossReason, TicketBroker};
use ticketing_protocol::frame::Response;
use ticketing_protocol::{Extensions, Key};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::proxy::{Mode, Proxy};
use crate::common::scripted::{Intro, Peer, Request, Scripted};
use crate::common::simulated::{UNREACHABLE, connect, timed};
use crate::common::{millis, poll_once, secs};

/// A client with one or two open connections through a proxy.
async fn proxied(connections: usize) -> (LockServer, Proxy, TicketBroker) {
    proxied_with(Extensions::RENEWALS.union(Extensions::REVOCATIONS), connections).await
}

async fn proxied_with(extensions: Extensions, connections: usize) -> (LockServer, Proxy, TicketBroker) {
    let server = LockServer::simulated(Behaviour { extensions, ..Behaviour::default() });
    let proxy = Proxy::to(&server.address);
    let broker = connect([&proxy.address, if connections == 1 { UNREACHABLE } else { &proxy.address }]);
    sleep(secs(2)).await;
    (server, proxy, broker)
}

/// Each fault with each number of connections.
const OUTAGES: [(Mode, usize); 6] = [
    (Mode::Reset, 1),
    (Mode::Reset, 2),
    (Mode::Blackhole, 1),
    (Mode::Blackhole, 2),
    (Mode::Partition, 1),
    (Mode::Partition, 2),
];

#[tokio::test(start_paused = true)]
async fn a_holder_survives_an_outage_that_ends_a_second_before_its_loss() {
    for (fault, connections) in OUTAGES {
        for lease in (1..=12).chain([20, 21, 30]) {
            let (_server, proxy, broker) = proxied(connections).await;
            let ticket = broker.acquire("k", secs(1), secs(lease)).await.unwrap();
            let kept = ticket.keep(secs(3600)).unwrap();
            let until_loss = ticket.remaining() - (secs(lease) / 5).min(secs(2));
            proxy.inject(fault, until_loss.saturating_sub(secs(1)).max(millis(1))).await;
            sleep(secs(3)).await;
            assert_eq!(kept.loss_reason(), None, "{fault:?}, {connections} connections, lease {lease}");
            broker.close().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_survives_an_outage_that_ends_a_second_before_its_deadline() {
    for (fault, connections) in OUTAGES {
        for outage in [millis(1), secs(2), secs(4)] {
            let (_server, proxy, broker) = proxied(connections).await;
            let ticket = broker.acquire("k", secs(1), secs(60)).await.unwrap();
            let ((), released) = tokio::join!(proxy.inject(fault, outage), ticket.release());
            assert!(released.is_ok(), "{fault:?} for {outage:?}, {connections} connections: {released:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_does_not_hide_a_lease_that_expired_before_its_release() {
    for (fault, connections) in OUTAGES {
        // A lease that expires during the release has covered the work.
        for (work, is_expired) in [(secs(247), false), (secs(251), true)] {
            for form in ["ticket", "set", "minimum hold", "block"] {
                let extensions = Extensions::RENEWALS.union(Extensions::DEFERRALS);
                let (_server, proxy, broker) = proxied_with(extensions, connections).await;
                let release = if form == "set" {
                    let tickets = broker.acquire_all(["a", "b"], secs(1), secs(250)).await.unwrap();
                    tickets.release().boxed_local()
                } else {
                    let ticket = broker.acquire("k", secs(1), secs(250)).await.unwrap();
                    match form {
                        "minimum hold" => ticket.hold_at_least(secs(600)).await.unwrap(),
                        "block" => drop(ticket.enter().unwrap()),
                        _ => {}
                    }
                    ticket.release().boxed_local()
                };
                sleep(work).await;
                let ((), released) = tokio::join!(proxy.inject(fault, secs(60)), release);
                let expected = if is_expired { ErrorKind::NotHeld } else { ErrorKind::ReleaseUnconfirmed };
                let error = released.unwrap_err();
                assert_eq!(error.others().len(), usize::from(form == "set"));
                for error in std::iter::once(&error).chain(error.others()) {
                    assert_eq!(error.kind(), expected, "{form}, {fault:?}, {connections}");
                    assert_eq!(error.loss_reason(), is_expired.then_some(LossReason::LeaseExpiring));
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_needs_only_one_second_in_which_the_leader_is_reachable() {
    for (fault, connections) in OUTAGES {
        for outage in (1..4000).step_by(130).map(millis) {
            let (_server, proxy, broker) = proxied(connections).await;
            let ticket = broker.acquire("k", secs(1), secs(60)).await.unwrap();
            let ((), (released, took)) = tokio::join!(proxy.inject(fault, outage), timed(ticket.release()));
            assert!(
                released.is_ok() && took < outage + secs(1),
                "{fault:?} for {outage:?}, {connections} connections: {released:?} after {took:?}"
            );
        }
    }
}

/// Responds to probes for a second, and returns their number.
async fn count_probes(peer: &mut Peer) -> usize {
    let (mut probes, until) = (0, Instant::now() + secs(1));
    while let Ok(request) = timeout_at(until, peer.next()).await {
        if let Request::Place { owner, key } = request {
            peer.send(Response::Place { owner, place: 0, waiters: 0, key: Key::new(&key).unwrap() }).await;
            probes += 1;
        }
    }
    probes
}

#[tokio::test(start_paused = true)]
async fn probing_stops_on_cancellation_and_on_shutdown() {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let mut peer = server.accept(&Intro::complete(&server.address)).await;
    let ticket = tokio::join!(broker.acquire("k", secs(5), secs(60)), grant(&mut peer, 7)).0.unwrap();
    for is_cancelled in [true, false] {
        let mut renewal = Box::pin(ticket.renew(secs(60)));
        for _ in 0..2 {
            tokio::select! {
                renewed = &mut renewal => panic!("{renewed:?} without a response"),
                probes = count_probes(&mut peer) => assert!(probes > 2, "{probes} probes"),
            }
        }
        if is_cancelled {
            drop(renewal);
            assert!(count_probes(&mut peer).await <= 1, "one probe may be in flight");
        } else {
            // The renewal is neither polled nor dropped.
            broker.close().await;
            sleep(secs(1)).await;
            assert_eq!(Handle::current().metrics().num_alive_tasks(), 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn close_replaces_connections_to_release_its_locks() {
    for (fault, connections) in OUTAGES {
        let (server, proxy, broker) = proxied(connections).await;
        let _ticket = broker.acquire("k", secs(1), secs(60)).await.unwrap();
        proxy.inject(fault, millis(1)).await;
        broker.close().await;
        assert!(server.is_clean(), "{fault:?}, {connections} connections");
    }
}

#[tokio::test(start_paused = true)]
async fn close_replaces_connections_to_release_a_grant_that_it_never_received() {
    for is_cancelled in [true, false] {
        let server = Scripted::listen();
        let (broker, intro) = (connect([&server.address, UNREACHABLE]), Intro::complete(&server.address));
        let mut silent = server.accept(&intro).await;
        let acquire = tokio::spawn(broker.acquire("k", secs(60), secs(60)));
        let owner = silent.next_acquire().await;
        if is_cancelled {
            acquire.abort();
        }
        tokio::spawn(async move { broker.close().await });
        let mut peer = timeout(secs(5), server.accept(&intro)).await.expect("no replacement");
        assert!(matches!(peer.next().await, Request::Verify { owner: verified, .. } if verified == owner));
        peer.grant(owner, 7, 0, "k").await;
        assert_eq!(peer.next_release().await, 7);
    }
}

#[tokio::test(start_paused = true)]
async fn close_follows_the_leader_to_an_unconfigured_address() {
    let (old, new, domain) = (Scripted::listen(), Scripted::listen(), Domain([1; 16]));
    let broker = connect([&old.address, UNREACHABLE]);
    let acquire = tokio::spawn(broker.acquire("k", secs(5), secs(60)));
    let mut peer = old.accept(&Intro::member(&old.address, &old.address, domain)).await;
    let owner = peer.next_acquire().await;
    peer.grant(owner, 7, 0, "k").await;
    let _ticket = acquire.await.unwrap().unwrap();
    tokio::spawn(async move { broker.close().await });
    peer.next_release().await;
    peer.send(Response::Moved { address: &new.address }).await;
    let mut peer = new.accept(&Intro::member(&new.address, &new.address, domain)).await;
    assert_eq!(peer.next_release().await, 7);
}

#[tokio::test(start_paused = true)]
async fn a_try_lock_replaces_connections_that_died_while_idle() {
    let (_server, proxy, broker) = proxied(2).await;
    proxy.inject(Mode::Blackhole, secs(60)).await;
    broker.try_acquire("k", secs(5)).await.unwrap().release().await.unwrap();
}

/// Without extension 2, closing a session would make the acquire indeterminate.
#[tokio::test(start_paused = true)]
async fn a_paused_server_keeps_its_sessions() {
    for pause in (300..5000).step_by(300) {
        let (server, proxy, broker) = proxied(1).await;
        let ticket = broker.acquire("held", secs(1), secs(2)).await.unwrap();
        let _kept = ticket.keep(secs(60)).unwrap();
        let ((), acquired) =
            tokio::join!(proxy.inject(Mode::Pause, millis(pause)), broker.try_acquire("k", secs(60)));
        assert!(acquired.is_ok(), "{pause} ms: {acquired:?}");
        sleep(millis(10)).await;
        assert_eq!(server.counts().connections, 1, "the unused replacement is closed");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_commit_causes_no_reconnect() {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    let mut peer = server.accept(&Intro::complete(&server.address)).await;
    let release = tokio::spawn(async move { broker.release("k", 7).await });
    peer.next_release().await;
    let respond_to_probes = async {
        while let Request::Place { owner, key } = peer.next().await {
            peer.send(Response::Place { owner, place: 0, waiters: 0, key: Key::new(&key).unwrap() }).await;
        }
    };
    tokio::select! {
        () = respond_to_probes => panic!("expected only probes"),
        dialled = timeout(millis(4500), server.accept_raw()) => assert!(dialled.is_err()),
    }
    peer.released(7, "k").await;
    release.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_waiter_on_a_silent_connection_reattaches_within_the_grace_period() {
    let server = Scripted::listen();
    let (broker, intro) = (connect([&server.address, UNREACHABLE]), Intro::complete(&server.address));
    let mut silent = server.accept(&intro).await;
    let _acquire = tokio::spawn(broker.acquire("k", secs(60), secs(5)));
    let owner = silent.next_acquire().await;
    let (attached, took) = timed(async { server.accept(&intro).await.next_attach().await }).await;
    assert!(attached == owner && took < secs(3), "{took:?}");

    // That connection has closed, and the next attempt hangs.
    let _hung = server.accept_raw().await;
    let (attached, took) = timed(async { server.accept(&intro).await.next_attach().await }).await;
    assert!(attached == owner && took < secs(1), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_watch_finds_the_next_leader_behind_a_silent_idle_connection() {
    for is_announced in [true, false] {
        let (old, new) = (Scripted::listen(), Scripted::listen());
        let broker = connect([&old.address, &new.address]);
        let mut leader = old.accept(&Intro::complete(&old.address)).await;
        let intro = Intro::complete(&new.address);
        let _silent = new.accept(&Intro { leader: Some(old.address.clone()), ..intro.clone() }).await;
        let mut watch = broker.watch("k");
        tokio::spawn(async move { watch.next().await });
        leader.next().await;
        if is_announced {
            leader.send(Response::Leader { address: &new.address }).await;
        } else {
            drop((old, leader));
        }
        let (request, took) = timed(async { new.accept(&intro).await.next().await }).await;
        assert!(matches!(request, Request::Observe { .. }) && took < secs(1), "{request:?} after {took:?}");
    }
}

async fn grant(peer: &mut Peer, token: u64) {
    let owner = peer.next_acquire().await;
    peer.grant(owner, token, 0, "k").await;
}

#[tokio::test(start_paused = true)]
async fn only_an_in_memory_restart_or_a_new_domain_ends_the_grants() {
    let (in_memory, durable) = (Domain::default(), Domain([1; 16]));
    for (domain, next_domain, run, is_lost) in [
        (in_memory, in_memory, 2, true),
        (in_memory, in_memory, 1, false),
        (durable, durable, 2, false),
        (durable, Domain([2; 16]), 2, true),
        (durable, in_memory, 2, true),
    ] {
        let server = Scripted::listen();
        let (address, broker) = (server.address.clone(), connect([&server.address, UNREACHABLE]));
        let acquire = || broker.acquire("k", secs(5), secs(60));
        let mut peer = server.accept(&Intro::standalone(&address, domain, 1)).await;
        let ticket = tokio::join!(acquire(), grant(&mut peer, 7)).0.unwrap();
        let kept = ticket.keep(secs(30)).unwrap();
        let mut unclaimed = acquire();
        assert!(poll_once(&mut unclaimed).is_pending());
        grant(&mut peer, 8).await;

        drop(peer);
        let mut peer = server.accept(&Intro::standalone(&address, next_domain, run)).await;
        let fresh = tokio::join!(acquire(), grant(&mut peer, 9)).0.unwrap();
        assert!(!fresh.remaining().is_zero());
        assert_eq!(kept.loss_reason(), is_lost.then_some(LossReason::NotHeld));
        assert_eq!((ticket.remaining().is_zero(), unclaimed.await.is_err()), (is_lost, is_lost));
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_holder_reconnects_promptly() {
    let (_server, proxy, broker) = proxied(1).await;
    let _ticket = broker.acquire("k", secs(1), secs(60)).await.unwrap();
    proxy.inject(Mode::Reset, secs(7)).await;
    broker.wait_ready(millis(500)).await.unwrap();
}

/// Like [`proxied`], with a server that keeps queue positions.
async fn reattaching(connections: usize) -> (LockServer, Proxy, TicketBroker) {
    let extensions = Extensions::RENEWALS.union(Extensions::REVOCATIONS).union(Extensions::PLACES);
    proxied_with(extensions, connections).await
}

#[tokio::test(start_paused = true)]
async fn packet_loss_that_tcp_recovers_from_changes_no_outcome() {
    for (loss, connections, is_renewing) in
        (300..6300).step_by(500).flat_map(|loss| [(loss, 1, false), (loss, 2, false), (loss, 2, true)])
    {
        let (server, proxy, broker) = reattaching(connections).await;
        let other = connect([&server.address]);
        let held = other.acquire("held", secs(1), secs(60)).await.unwrap();
        let released = other.acquire("released", secs(1), secs(60)).await.unwrap();
        let own = broker.acquire("own", secs(1), secs(60)).await.unwrap();
        let ((), free, queued, tried, (), ()) = tokio::join!(
            proxy.inject(Mode::Loss, millis(loss)),
            broker.acquire("free", secs(30), secs(60)),
            broker.acquire("released", secs(30), secs(60)),
            broker.try_acquire("held", secs(60)),
            async {
                sleep(secs(12)).await;
                released.release().await.unwrap();
            },
            // An overdue renewal makes the client replace its connections sooner.
            async {
                if is_renewing {
                    let _ = own.renew(secs(60)).await;
                }
            },
        );
        let case = format!("{loss} ms, {connections} connections, renewing: {is_renewing}");
        for ticket in [free, queued] {
            ticket.expect(&case).release().await.expect(&case);
        }
        // A try-lock waits for its response for 5 s, which the retransmission at 6.2 s misses.
        let error = tried.expect_err(&case);
        assert!(error.is_timeout() || loss > 3000, "{case}: {error}");
        held.release().await.unwrap();
        sleep(secs(2)).await;
        assert_eq!(server.counts().connections, 2 + connections, "{case}: the old sockets are closed");
    }
}

#[tokio::test(start_paused = true)]
async fn an_acquire_that_arrives_after_the_close_is_not_granted() {
    let (server, proxy, broker) = reattaching(1).await;
    // A new connection works after 3.5 s, and the old one after 6.2 s.
    let ((), acquired, ()) = tokio::join!(
        proxy.inject(Mode::Loss, millis(3500)),
        broker.acquire("k", secs(30), secs(60)),
        async {
            sleep(millis(5050)).await;
            broker.close().await;
        },
    );
    assert!(acquired.is_err());
    sleep(secs(2)).await;
    let counts = server.counts();
    assert_eq!((counts.acquires, counts.granted), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn packet_loss_does_not_close_a_session_whose_acquires_cannot_reattach() {
    let (_server, proxy, broker) = proxied(1).await;
    let acquire = broker.acquire("k", secs(30), secs(60));
    tokio::join!(proxy.inject(Mode::Loss, millis(1800)), acquire).1.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_acquire_that_never_arrives_is_resolved_promptly_or_else_indeterminate() {
    let (_server, proxy, broker) = reattaching(1).await;
    let acquire = |key| broker.acquire(key, secs(60), secs(60));
    let ((), (resolved, took), (unresolved, waited)) = tokio::join!(
        proxy.inject(Mode::Blackhole, millis(1)),
        timed(acquire("a").resolve()),
        timed(acquire("b"))
    );
    assert!(resolved.is_ok() && took < millis(3100), "{resolved:?} after {took:?}");
    assert!(unresolved.unwrap_err().is_indeterminate() && waited < secs(11), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_new_client_dials_again_while_a_balancer_picks_dead_backends() {
    for (dead_picks, wait) in [(2, 0), (5, 0), (9, 2)] {
        let balancer = Scripted::listen();
        let broker = connect([&balancer.address]);
        let serve = async {
            let mut dead = Vec::new();
            for _ in 0..dead_picks {
                dead.push(balancer.accept_raw().await);
            }
            let mut peer = balancer.accept_leading().await;
            grant(&mut peer, 7).await;
            (dead, peer)
        };
        let acquire = async { broker.acquire("k", secs(wait), secs(60)).await.unwrap() };
        drop(tokio::join!(acquire, serve));
    }
}

#[tokio::test(start_paused = true)]
async fn an_acquire_is_not_sent_to_a_standalone_server_that_is_stopping() {
    let server = Scripted::listen();
    let (address, broker) = (server.address.clone(), connect([&server.address, UNREACHABLE]));
    let mut peer = server.accept(&Intro::standalone(&address, Domain([1; 16]), 1)).await;
    peer.send(Response::Leader { address: "" }).await;
    sleep(millis(10)).await;
    let restart = async {
        peer.quiet_for(millis(200)).await;
        drop(peer);
        let mut peer = server.accept(&Intro::standalone(&address, Domain([1; 16]), 2)).await;
        grant(&mut peer, 7).await;
        peer
    };
    assert_eq!(tokio::join!(broker.acquire("k", secs(5), secs(60)), restart).0.unwrap().token(), 7);
}
