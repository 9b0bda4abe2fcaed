//! Leases that are renewed, and locks that are kept: what no script of the conformance table brings about.

use ticketing::{Ticket, TicketBroker};
use ticketing_test_support::Server;

use crate::common::scripted::{Asked, Intro, Scripted};
use crate::common::{millis, secs, soon};

const KEY: &str = "report";

/// A lock that is held for 3 s, and its broker.
async fn held(server: &Server) -> (TicketBroker, Ticket) {
    let broker = TicketBroker::connect([server.addr().to_string()]).unwrap();
    let ticket = broker.acquire(KEY, secs(5), secs(3)).await.unwrap();
    (broker, ticket)
}

#[tokio::test]
async fn a_kept_lock_outlasts_its_lease_and_ends_as_it_was_ended() {
    let server = Server::start(&[]);
    let ends: [fn(Ticket); 3] = [drop, |ticket| drop(ticket.detach()), |ticket| drop(ticket.release())];
    for (end, is_released) in ends.into_iter().zip([true, false, true]) {
        let (broker, ticket) = held(&server).await;
        let kept = ticket.keep(secs(3600)).unwrap();
        tokio::time::sleep(secs(4)).await;
        assert!(!kept.is_lost() && ticket.remaining() > secs(1), "{ticket:?}");
        assert!(broker.try_acquire(KEY, secs(1)).await.unwrap_err().is_timeout());
        end(ticket);
        assert!(!soon("its end", kept.lost()).await);
        if is_released {
            broker.acquire(KEY, secs(5), secs(1)).await.unwrap().release().await.unwrap();
        }
        // What was detached ends with the lease that it had.
        broker.acquire(KEY, secs(5), secs(1)).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn a_lock_is_lost_with_its_lease_whatever_holds_its_keeper_up() {
    let server = Server::start(&[]);
    let (_broker, ticket) = held(&server).await;
    let kept = ticket.keep(secs(3600)).unwrap();
    assert!(!kept.is_lost());
    // Nothing else runs on this runtime meanwhile.
    std::thread::sleep(secs(3));
    assert!(kept.is_lost() && ticket.remaining().is_zero());
}

#[tokio::test]
async fn a_closed_broker_keeps_nothing() {
    let server = Server::start(&[]);
    let (broker, ticket) = held(&server).await;
    let kept = ticket.keep(secs(3600)).unwrap();
    broker.close().await;
    assert!(soon("its end", kept.lost()).await);
    assert!(ticket.renew(secs(3)).await.unwrap_err().is_closed());
    assert!(ticket.keep(secs(3)).unwrap_err().is_closed());
}

#[tokio::test]
async fn a_renewal_may_go_on_while_the_ticket_is_released() {
    let server = Scripted::bind().await;
    let broker = TicketBroker::connect([&server.address]).unwrap();
    let mut peer = server.accept(&Intro::renewer(&server.address)).await;
    let acquire = tokio::spawn(broker.acquire(KEY, secs(5), secs(30)));
    let owner = peer.next_acquire().await;
    peer.grant(owner, 9, 30_000, KEY).await;
    let ticket = soon("a ticket", acquire).await.unwrap().unwrap();
    let renewal = tokio::spawn(ticket.renew(secs(60)));
    assert_eq!(peer.next().await, Asked::Renew { lease: 60, token: 9, key: KEY.into() });
    let release = tokio::spawn(ticket.release());
    assert_eq!(peer.next_release().await, 9);
    peer.renewed(9, 60_000, KEY).await;
    peer.released(9, KEY).await;
    soon("the renewal", renewal).await.unwrap().unwrap();
    soon("the release", release).await.unwrap().unwrap();
}

#[tokio::test]
async fn without_a_server_the_loss_is_told_in_time_however_often() {
    let mut locks = Vec::new();
    for token in 1..=100 {
        let server = Scripted::bind().await;
        let broker = TicketBroker::connect([&server.address]).unwrap();
        let mut peer = server.accept(&Intro::renewer(&server.address)).await;
        // The notice is a fifth of the lease, and must outlast a pause of a busy machine.
        let acquire = tokio::spawn(broker.acquire(KEY, secs(5), secs(6)));
        let owner = peer.next_acquire().await;
        peer.grant(owner, token, 6000, KEY).await;
        locks.push(tokio::spawn(async move {
            let ticket = acquire.await.unwrap().unwrap();
            let kept = ticket.keep(secs(3600)).unwrap();
            // Gone for good: nobody answers, nobody listens.
            drop((peer, server));
            assert!(kept.lost().await);
            ticket.remaining()
        }));
    }
    for lock in locks {
        let left = soon("the loss", lock).await.unwrap();
        assert!(!left.is_zero() && left <= millis(1200), "{left:?}");
    }
}
