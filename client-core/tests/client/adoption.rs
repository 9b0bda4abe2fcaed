//! Adoption during an outage, and its round trips.

use ticketing::{PortableGrant, TicketBroker};
use ticketing_protocol::Key;
use ticketing_protocol::frame::Response;
use tokio::time::{sleep, timeout};

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::{Intro, Peer, Request, Scripted};
use crate::common::simulated::{UNREACHABLE, assert_took, builder, connect, delayed, timed};
use crate::common::{millis, secs};

fn grant(key: &str, token: u64, remaining_secs: u64) -> PortableGrant {
    PortableGrant::from_json(&format!(r#"{{"key":"{key}","token":"{token}","remaining":{remaining_secs}}}"#))
        .unwrap()
}

fn start() -> (Scripted, TicketBroker) {
    let server = Scripted::listen();
    let broker = connect([&server.address, UNREACHABLE]);
    (server, broker)
}

/// Receives an adoption, and stops listening without a response. Returns the request.
async fn lose_response(server: Scripted) -> (String, Request) {
    let request = server.accept(&Intro::complete(&server.address)).await.next().await;
    (server.address, request)
}

/// Ends the outage, and responds to the repetition of `request` with the token 8.
async fn recover((address, request): (String, Request), lease: u8) -> Peer {
    let mut peer = Scripted::listen_on(address.clone()).accept(&Intro::complete(&address)).await;
    assert_eq!(peer.next().await, request);
    let Request::Adopt { owner, .. } = request else { panic!("{request:?}") };
    peer.send(Response::Adopted { lease, token: 8, owner, key: Key::new("a").unwrap() }).await;
    peer
}

#[tokio::test(start_paused = true)]
async fn an_adoption_is_repeated_until_its_lease_would_have_ended() {
    // The adopted lease is the longer of the requested one and the rest of the current one.
    for (lease, remaining, expected) in [(30, 10, 30), (30, 100, 100), (1, 0, 5), (30, 9999, 250)] {
        let ((server, broker), grant) = (start(), grant("a", 7, remaining));
        let ((outcome, took), _) =
            tokio::join!(timed(broker.adopt(&grant, secs(lease))), lose_response(server));
        assert!(outcome.unwrap_err().is_not_connected());
        assert_took(took, secs(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_that_outlasts_an_outage_returns_a_renewed_lease() {
    let ((server, broker), grant) = (start(), grant("a", 7, 30));
    let script = async {
        let lost = lose_response(server).await;
        sleep(secs(20)).await;
        let mut peer = recover(lost, 30).await;
        assert!(matches!(peer.next().await, Request::Renew { token: 8, lease: 30, .. }));
        peer.renewed(8, 30_000, "a").await;
        peer
    };
    let (ticket, _peer) = tokio::join!(broker.adopt(&grant, secs(30)), script);
    assert!(ticket.is_ok_and(|ticket| ticket.token() == 8 && ticket.remaining() > secs(29)));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_adoption_releases_the_whole_set_after_an_outage() {
    for (outage, is_closed) in [(12, false), (3, true)] {
        let ((server, broker), grants) = (start(), [grant("a", 7, 30), grant("b", 6, 30)]);
        let (cancelled, lost) =
            tokio::join!(timeout(secs(1), broker.adopt_all(&grants, secs(30))), lose_response(server));
        cancelled.unwrap_err();
        let closing = broker.clone();
        tokio::spawn(async move {
            if is_closed {
                closing.close().await;
            }
        });
        sleep(secs(outage)).await;
        let mut peer = recover(lost, 30).await;
        let Request::Adopt { token: 6, owner } = peer.next().await else { panic!("no second adoption") };
        peer.send(Response::Adopted { lease: 30, token: 9, owner, key: Key::new("b").unwrap() }).await;
        assert_eq!([peer.next_release().await, peer.next_release().await], [8, 9]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_close_fails_an_unanswered_adoption_and_waits_for_it_until_the_drain_timeout() {
    for drain in [1, 5, 20] {
        let server = Scripted::listen();
        let broker = builder().addresses([&server.address, UNREACHABLE]).drain_timeout(secs(drain));
        let (broker, grant) = (broker.build().unwrap(), grant("a", 7, 30));
        let close = async {
            lose_response(server).await;
            timed(broker.close()).await.1
        };
        let ((outcome, waited), took) = tokio::join!(timed(broker.adopt(&grant, secs(60))), close);
        assert!(outcome.unwrap_err().is_closed());
        assert_took(waited, secs(0));
        assert_took(took, secs(drain));
    }
}

#[tokio::test(start_paused = true)]
async fn a_set_takes_two_round_trips_whatever_max_pending_is() {
    let server = LockServer::simulated(Behaviour::default());
    let broker = builder().address(delayed(&server.address, millis(10))).only_configured(true);
    let (broker, keys) =
        (broker.max_pending(1).build().unwrap(), (0..256).map(|number| format!("k{number}")));
    let grants = broker.acquire_all(keys, secs(60), secs(30)).await.unwrap().into_grants();
    let (tickets, took) = timed(broker.adopt_all(&grants, secs(30))).await;
    assert_took(took, millis(40));
    assert!(broker.adopt_all(&grants, secs(30)).await.unwrap_err().is_not_held());
    assert_eq!(server.counts().held, 256);
    let tickets = tickets.unwrap();
    tickets.renew(secs(60)).await.unwrap();
    tickets.release().await.unwrap();
}
