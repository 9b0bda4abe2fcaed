//! Manual and automatic lease renewal, in cases that a conformance scenario cannot produce.

use ticketing::{ErrorKind, LossReason, RenewalPlan, Ticket, TicketBroker};
use ticketing_protocol::handshake::announce_max_hold;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::{Intro, Peer, Request, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, connect, timed};
use crate::common::{millis, poll_once, secs, soon};

const KEY: &str = "report";

/// Returns a client and a lock with a 3 s lease.
async fn held(server: &LockServer) -> (TicketBroker, Ticket) {
    let broker = connect([&server.address]);
    let ticket = broker.acquire(KEY, secs(5), secs(3)).await.unwrap();
    (broker, ticket)
}

/// Returns the only connection of a client, and a lock with the token 7.
async fn granted(server: &Scripted, intro: &Intro, lease_secs: u32) -> (Peer, Ticket) {
    let broker = connect([&server.address, UNREACHABLE]);
    let mut peer = server.accept(intro).await;
    let acquire = tokio::spawn(broker.acquire(KEY, secs(5), secs(lease_secs.into())));
    let owner = peer.next_acquire().await;
    peer.grant(owner, 7, lease_secs * 1000, KEY).await;
    (peer, acquire.await.unwrap().unwrap())
}

#[tokio::test(start_paused = true)]
async fn auto_renewal_continues_until_drop_detach_or_release() {
    let server = LockServer::simulated(Behaviour::default());
    let ends: [fn(Ticket); 3] = [drop, |ticket| drop(ticket.detach()), |ticket| drop(ticket.release())];
    for (end, is_released) in ends.into_iter().zip([true, false, true]) {
        let (broker, ticket) = held(&server).await;
        let kept = ticket.keep(secs(3600)).unwrap();
        tokio::time::sleep(secs(4)).await;
        assert!(!kept.is_lost() && ticket.remaining() > secs(1), "{ticket:?}");
        assert!(broker.try_acquire(KEY, secs(1)).await.unwrap_err().is_timeout());
        end(ticket);
        assert!(!soon("renewal stops", kept.lost()).await);
        assert_eq!(kept.loss_reason(), None);
        tokio::time::sleep(millis(1)).await;
        assert_eq!(server.is_clean(), is_released);
        // A detached lock is no longer renewed, so it expires within one lease.
        broker.acquire(KEY, secs(3), secs(1)).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_lock_is_lost_even_if_the_renewal_task_is_stalled() {
    let server = LockServer::simulated(Behaviour::default());
    let (_broker, ticket) = held(&server).await;
    let kept = ticket.keep(secs(3600)).unwrap();
    assert!(!kept.is_lost());
    // A single poll advances the clock without letting the renewal task run.
    let _ = poll_once(&mut Box::pin(tokio::time::advance(secs(3))));
    assert!(kept.is_lost() && ticket.remaining().is_zero());
    assert_eq!(kept.loss_reason(), Some(LossReason::RenewalUnconfirmed));
}

#[tokio::test(start_paused = true)]
async fn close_stops_renewal() {
    let server = LockServer::simulated(Behaviour::default());
    let (broker, ticket) = held(&server).await;
    let kept = ticket.keep(secs(3600)).unwrap();
    broker.close().await;
    assert!(soon("renewal stops", kept.lost()).await);
    assert_eq!(kept.loss_reason(), Some(LossReason::Closed));
    assert!(ticket.renew(secs(3)).await.unwrap_err().is_closed());
    assert!(ticket.keep(secs(3)).unwrap_err().is_closed());
}

#[tokio::test(start_paused = true)]
async fn a_ticket_can_be_released_while_a_renewal_is_in_flight() {
    let server = Scripted::listen();
    let broker = connect([&server.address]);
    let mut peer = server.accept(&Intro::with_renewals(&server.address)).await;
    let acquire = tokio::spawn(broker.acquire(KEY, secs(5), secs(30)));
    let owner = peer.next_acquire().await;
    peer.grant(owner, 9, 30_000, KEY).await;
    let ticket = soon("a ticket", acquire).await.unwrap().unwrap();
    let renewal = tokio::spawn(ticket.renew(secs(60)));
    assert_eq!(peer.next().await, Request::Renew { lease: 60, token: 9, key: KEY.into() });
    let release = tokio::spawn(ticket.release());
    assert_eq!(peer.next_release().await, 9);
    peer.renewed(9, 60_000, KEY).await;
    peer.released(9, KEY).await;
    soon("the renewal", renewal).await.unwrap().unwrap();
    soon("the release", release).await.unwrap().unwrap();
}

/// The notice period is a fifth of the lease, up to 2 s.
#[tokio::test(start_paused = true)]
async fn the_loss_of_a_lock_is_reported_before_its_lease_expires() {
    for (lease, notice) in [(1, millis(200)), (5, secs(1)), (60, secs(2))] {
        for (failure, reason) in [
            ("crashes", LossReason::RenewalUnconfirmed),
            ("does not respond", LossReason::RenewalUnconfirmed),
            ("declines", LossReason::RenewalRejected),
        ] {
            let server = Scripted::listen();
            let broker = connect([&server.address, UNREACHABLE]);
            let mut peer = server.accept(&Intro::with_renewals(&server.address)).await;
            let acquire = tokio::spawn(broker.acquire(KEY, secs(5), secs(lease.into())));
            let owner = peer.next_acquire().await;
            peer.grant(owner, 7, lease * 1000, KEY).await;
            let ticket = acquire.await.unwrap().unwrap();
            let kept = ticket.keep(secs(3600)).unwrap();
            tokio::spawn(async move {
                while failure != "crashes" && peer.next_or_end().await.is_some() {
                    if failure == "declines" {
                        peer.renewed(7, 0, KEY).await;
                    }
                }
                drop(server);
            });
            assert!(timed(kept.lost()).await.0);
            let left = ticket.remaining();
            assert!((notice - millis(5)..=notice).contains(&left), "the server {failure}: {left:?}");
            assert_eq!(kept.loss_reason(), Some(reason), "the server {failure}");
        }
    }
}

/// Near its maximum hold time, a server shortens renewals to whole seconds before it declines them.
#[tokio::test(start_paused = true)]
async fn shortened_renewals_are_reported_as_rejected() {
    for (lease, max_hold) in [(3, 7), (5, 14), (10, 14), (12, 14), (14, 14), (60, 100), (250, 300)] {
        let server = Scripted::listen();
        let broker = connect([&server.address]);
        let mut peer = server.accept(&Intro::with_renewals(&server.address)).await;
        let acquire = tokio::spawn(broker.acquire(KEY, secs(5), secs(lease.into())));
        let owner = peer.next_acquire().await;
        let limit = tokio::time::Instant::now() + secs(max_hold);
        peer.grant(owner, 7, lease * 1000, KEY).await;
        let ticket = acquire.await.unwrap().unwrap();
        let kept = ticket.keep(secs(3600)).unwrap();
        tokio::spawn(async move {
            while peer.next_or_end().await.is_some() {
                let left = u32::try_from((limit - tokio::time::Instant::now()).as_secs()).unwrap();
                peer.renewed(7, left.min(lease) * 1000, KEY).await;
            }
        });
        assert!(timed(kept.lost()).await.0);
        assert_eq!(kept.loss_reason(), Some(LossReason::RenewalRejected), "lease {lease}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_later_lease_of_any_length_keeps_the_lock() {
    for (first, later) in [(12, 1), (12, 3), (250, 2), (2, 250), (5, 5)] {
        let server = LockServer::simulated(Behaviour::default());
        let ticket = connect([&server.address]).acquire(KEY, secs(5), secs(first)).await.unwrap();
        let plan = RenewalPlan { later_lease: Some((secs(4), later)), ..secs(3600).into() };
        let kept = ticket.keep_with(plan).unwrap();
        tokio::time::sleep(secs(300)).await;
        assert_eq!(kept.loss_reason(), None, "{first} then {later}");
        assert!(ticket.remaining() > secs(first.max(later.into())) / 2, "{first} then {later}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_time_limit_is_reported_within_a_second_after_up_to() {
    for (lease, up_to) in
        [(1, 1000), (3, 10_000), (6, 6000), (6, 7000), (6, 7500), (60, 61_000), (250, 500_000)]
    {
        let server = LockServer::simulated(Behaviour::default());
        let ticket = connect([&server.address]).acquire(KEY, secs(5), secs(lease)).await.unwrap();
        let kept = ticket.keep(millis(up_to)).unwrap();
        let (_, took) = timed(kept.lost()).await;
        assert!((millis(up_to)..=millis(up_to + 1000)).contains(&took), "{lease} s, {up_to} ms: {took:?}");
        assert_eq!(kept.loss_reason(), Some(LossReason::TimeLimit));
        tokio::time::sleep(secs(4)).await;
        assert!(server.is_clean());
    }
}

#[tokio::test(start_paused = true)]
async fn a_declined_renewal_succeeds_only_if_the_lease_is_long_enough() {
    for (left_ms, lease, is_ok) in [(180, 1, false), (990, 1, false), (1010, 1, true), (9000, 10, false)] {
        let server = Scripted::listen();
        let broker = connect([&server.address, UNREACHABLE]);
        let mut peer = server.accept(&Intro::with_renewals(&server.address)).await;
        let acquire = tokio::spawn(broker.acquire(KEY, secs(5), secs(30)));
        let owner = peer.next_acquire().await;
        peer.grant(owner, 7, left_ms, KEY).await;
        let ticket = acquire.await.unwrap().unwrap();
        let renewal = tokio::spawn(ticket.renew(secs(lease)));
        peer.next().await;
        peer.renewed(7, 0, KEY).await;
        let result = renewal.await.unwrap().map_err(|error| error.kind());
        assert_eq!(result, if is_ok { Ok(()) } else { Err(ErrorKind::Busy) }, "{left_ms} ms, {lease} s");
    }
}

/// Both connections stall, as behind a stuck proxy, and only new ones work.
#[tokio::test(start_paused = true)]
async fn auto_renewal_moves_to_a_new_connection() {
    let server = Scripted::listen();
    let (broker, intro) = (connect([&server.address]), Intro::with_renewals(&server.address));
    let mut stalled = vec![server.accept(&intro).await];
    let acquire = tokio::spawn(broker.acquire(KEY, secs(5), secs(20)));
    let owner = stalled[0].next_acquire().await;
    stalled[0].grant(owner, 7, 20_000, KEY).await;
    stalled.push(server.accept(&intro).await);
    for peer in &mut stalled {
        // The client times out only a server that is known to send keep-alives.
        peer.send_raw(b"\n").await;
    }
    let ticket = acquire.await.unwrap().unwrap();
    let kept = ticket.keep(secs(3600)).unwrap();
    tokio::spawn(async move {
        for _ in 0..2 {
            let mut peer = server.accept(&intro).await;
            tokio::spawn(async move {
                while peer.next_or_end().await.is_some() {
                    peer.renewed(7, 20_000, KEY).await;
                }
            });
        }
    });
    tokio::time::sleep(secs(25)).await;
    assert_eq!(kept.loss_reason(), None);
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_another_client_releases_is_lost_as_not_held() {
    let server = LockServer::simulated(Behaviour::default());
    let (_broker, ticket) = held(&server).await;
    let kept = ticket.keep(secs(3600)).unwrap();
    connect([&server.address]).release(KEY, ticket.token()).await.unwrap();
    assert!(timed(kept.lost()).await.0);
    assert_eq!(kept.loss_reason(), Some(LossReason::NotHeld));
}

#[tokio::test(start_paused = true)]
async fn a_late_keep_renews_before_it_reports_a_loss() {
    let server = LockServer::simulated(Behaviour::default());
    let (_broker, ticket) = held(&server).await;
    tokio::time::sleep(millis(2700)).await;
    let kept = ticket.keep(secs(3600)).unwrap();
    assert!(!kept.is_lost());
    tokio::time::sleep(secs(10)).await;
    assert!(!kept.is_lost() && ticket.remaining() > secs(1), "{ticket:?}");
}

#[tokio::test(start_paused = true)]
async fn keep_warns_only_of_a_time_limit_above_the_maximum_hold_time() {
    for (up_to, warns) in [(99, false), (100, false), (101, true)] {
        let server = Scripted::listen();
        let intro = Intro::with_renewals(&server.address);
        let mut greeting = intro.greeting.into_bytes();
        announce_max_hold(&mut greeting, 100);
        let intro = Intro { greeting: String::from_utf8(greeting).unwrap(), ..intro };
        let (_peer, ticket) = granted(&server, &intro, 10).await;
        let kept = ticket.keep(secs(up_to)).unwrap();
        assert_eq!(
            kept.warning().map(|text| text.contains("--max-hold")),
            warns.then_some(true),
            "{up_to} s"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_declined_renewal_is_retried_after_a_tenth_of_the_lease_or_a_second() {
    for (lease, delay) in [(5, millis(500)), (60, secs(1))] {
        let server = Scripted::listen();
        let (mut peer, ticket) = granted(&server, &Intro::with_renewals(&server.address), lease).await;
        ticket.keep(secs(3600)).unwrap();
        peer.next_alive().await;
        for _ in 0..2 {
            peer.renewed(7, 0, KEY).await;
            assert_took(timed(peer.next()).await.1, delay);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_renewal_that_falls_short_by_more_than_the_drift_margin_is_repeated_once() {
    for (ends_ms, requests) in [(30_000, 1), (29_000, 1), (28_000, 2)] {
        let server = Scripted::listen();
        let (mut peer, ticket) = granted(&server, &Intro::with_renewals(&server.address), 10).await;
        let renewal = tokio::spawn(ticket.renew(secs(30)));
        for _ in 0..requests {
            assert_eq!(peer.next().await, Request::Renew { lease: 30, token: 7, key: KEY.into() });
            peer.renewed(7, ends_ms, KEY).await;
        }
        peer.quiet_for(secs(1)).await;
        renewal.await.unwrap().unwrap();
    }
}
