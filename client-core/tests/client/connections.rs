//! Address lists, server selection and connection errors.

use ticketing::{ErrorKind, TicketBroker};
use tokio::io::AsyncWriteExt as _;

use crate::common::lock_server::{Behaviour, LockServer};
use crate::common::scripted::{Intro, Scripted};
use crate::common::simulated::{builder, connect};
use crate::common::{secs, soon, wait_until};

fn is_open(broker: &TicketBroker, connection: usize) -> bool {
    broker.connections()[connection].open
}

/// A configuration setting usually holds all addresses in one string.
#[tokio::test(start_paused = true)]
async fn one_string_may_list_all_servers() {
    let (one, two) = (Scripted::listen(), Scripted::listen());
    let broker = connect([&format!("{}, {}", one.address, two.address)]);
    let _peers = (one.accept_leading().await, two.accept_leading().await);
    wait_until("both are open", || is_open(&broker, 0) && is_open(&broker, 1)).await;
    let error = TicketBroker::connect([format!("{},b:x", one.address)]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput);
    assert!(error.to_string().starts_with("the address \"b:x\" is not host:port"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_working_address_masks_a_misconfigured_one() {
    let right = LockServer::simulated(Behaviour::default());
    let wrong = LockServer::simulated(Behaviour {
        secret: Some("another-secret-that-is-long-enough"),
        ..Behaviour::default()
    });
    let broker = connect([&wrong.address, &right.address]);
    broker.acquire("k", secs(60), secs(5)).await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_timeout_reports_the_stalled_handshake_step() {
    let server = Scripted::listen();
    let broker = connect([&server.address]);
    let (_one, _two) = (server.accept_raw().await, server.accept_raw().await);
    for wait in [0, 1] {
        let error = soon("an outcome", broker.acquire("k", secs(wait), secs(5))).await.unwrap_err();
        assert!(error.is_not_connected());
        let message = format!("{error:?}");
        assert!(
            message.contains("no greeting yet (check the port and whether it requires TLS)"),
            "{message}"
        );
    }
    // A connection that is closed before the greeting has another likely cause.
    drop((_one, _two));
    wait_until("the next attempt", || {
        let message = broker.connections()[0].last_error.clone().unwrap_or_default();
        message.contains("closed the connection before its greeting (a load balancer may have no ready node")
    })
    .await;
}

/// A server rejects a late handshake response like a wrong one, but only the latter is a configuration error.
#[tokio::test(start_paused = true)]
async fn a_pause_during_the_handshake_is_not_an_authentication_failure() {
    for secret in ["", "secret"] {
        let server = Scripted::listen();
        let broker = builder().addresses([&server.address]).secret(secret).build().unwrap();
        let acquire = tokio::spawn(broker.acquire("k", secs(60), secs(60)));
        let mut streams = [server.accept_raw().await, server.accept_raw().await];
        let rejection = Intro::leader("me:1").greeting + "Eauth_failed\n";
        for stream in &mut streams {
            stream.write_all(rejection.as_bytes()).await.unwrap();
        }
        tokio::time::advance(secs(6)).await;
        tokio::time::sleep(secs(1)).await;
        assert!(!acquire.is_finished(), "{:?}", acquire.await);
        let mut peer = server.accept_leading().await;
        let owner = peer.next_acquire().await;
        peer.grant(owner, 7, 60_000, "k").await;
        assert_eq!(soon("the grant", acquire).await.unwrap().unwrap().token(), 7);
    }
}
